//! Grants: the election of the replica that forms a generation, among replicas without a log to elect in.

use std::{collections::BTreeSet, time::Duration};

use super::{
    Effects, Forming, FormingPhase, LongWork, WaitingFor,
    held::ClusterRank,
    record::{Confirmed, DiskState, Grant},
    status::{Denied, FormingStatus, Offer, OfferAnswer, OfferRound, OfferVerdict, StatusRefused},
    visible::ranks_before,
};
use crate::identity::{ClusterId, Generation, ReplicaName};

/// The replicas that are willing to grant. They are enough.
struct Electorate<'a> {
    willing: Vec<&'a FormingStatus>,
    /// Grants needed, this replica's included.
    needed: usize,
    /// Whether every declared replica is among them.
    complete: bool,
    declared: u16,
}

impl Forming {
    /// Asks for grants, if this replica should form.
    pub(super) fn ask_for_grants(
        &mut self,
        now: Duration,
        effects: &mut Effects,
    ) -> Result<(), WaitingFor> {
        let limits = self.settings.limits;
        let since = self.enough_since.take().unwrap_or(now);
        let electorate = self.electorate(now, &mut effects.refused)?;
        let (needed, declared) = (electorate.needed, electorate.declared);
        let wait = match (&self.record.standing, electorate.complete) {
            (DiskState::Empty, true) => Duration::ZERO,
            (DiskState::Empty, false) => limits.absent,
            (DiskState::Inside(_) | DiskState::Left(_), _) => limits.settle,
        };
        let voters: Vec<_> = electorate.willing.iter().map(|status| status.name.clone()).collect();
        let us = (&self.settings.name, self.position);
        let ours = self.record.seat().map(|seat| seat.cluster);
        // Positions of different clusters' logs say nothing about each other.
        let is_better = |status: &&&FormingStatus| {
            status.cluster() == ours && ranks_before((&status.name, status.position()), us)
        };
        let better = electorate.willing.iter().find(is_better).map(|status| status.name.clone());
        let waited = now.saturating_sub(since);
        self.enough_since = Some(since);
        if waited < wait {
            return Err(WaitingFor::Settling(wait.saturating_sub(waited)));
        }
        // A replica that ranks higher may see fewer replicas. After a while this one forms without its state, which
        // that replica proposes again when it joins.
        if let Some(better) = better
            && waited < wait + limits.settle * 4
        {
            return Err(WaitingFor::Better(better));
        }
        if now < self.retry_at {
            return Err(WaitingFor::Retry);
        }
        let offer = self.offer(declared);
        effects.ask = voters.into_iter().map(|name| (name, offer.clone())).collect();
        let until = now + limits.answers;
        self.record = self.record.with_requested(offer.grant.generation.number);
        effects.persist = Some(self.record.clone());
        let (granted, confirmed) = (BTreeSet::new(), self.record.confirmed);
        self.phase = FormingPhase::Asking { offer, needed, granted, confirmed, until };
        self.go_on_if_granted(effects);
        Ok(())
    }

    fn electorate(
        &self,
        now: Duration,
        refused: &mut Vec<StatusRefused>,
    ) -> Result<Electorate<'_>, WaitingFor> {
        if let Some(led) = self.visible.led() {
            // Either the leader of this replica's log, which it will soon hear from, or one to join soon.
            return Err(WaitingFor::Better(led.leader.clone()));
        }
        let empty = self.record.standing == DiskState::Empty;
        let holder = self.visible.iter().find(|status| status.cluster().is_some());
        if let (true, Some(holder)) = (empty, holder) {
            return Err(WaitingFor::State(holder.name.clone()));
        }
        if !self.is_willing(now) {
            let unled = now.saturating_sub(self.led_last);
            return Err(WaitingFor::Leader(self.settings.limits.unled.saturating_sub(unled)));
        }
        let ours = self.declared();
        let agrees = |status: &&FormingStatus| !empty || status.declared == ours;
        let differing: Vec<_> = self.visible.iter().filter(|status| !agrees(status)).collect();
        refused.extend(differing.iter().map(|status| StatusRefused::OtherSize {
            name: status.name.clone(),
            theirs: status.declared,
            ours,
        }));
        // Most form without the rest, which joins. So two groups of different sizes cannot both form.
        let agreeing = self.visible.iter().filter(agrees).count() + 1;
        if agreeing <= differing.len() {
            return Err(WaitingFor::Sizes);
        }
        let willing = self.visible.iter().filter(agrees).filter(|status| status.willing);
        // They give way to this replica's state, whether they have a leader or not.
        let gives_way = |status: &&FormingStatus| {
            let clusters = self.record.seat().map(|seat| seat.cluster).zip(status.cluster());
            let rank = clusters.and_then(|(ours, theirs)| self.held.compare(ours, theirs));
            !status.leaving && rank == Some(ClusterRank::Kept)
        };
        let willing: Vec<_> = willing.chain(self.visible.elsewhere().filter(gives_way)).collect();
        // Only replicas that hold state know the number that the log declares.
        let cluster = self.record.seat().map(|seat| seat.cluster);
        let informed = willing.iter().filter(|status| !empty && status.cluster() == cluster);
        let logged = informed.map(|status| status.declared).fold(ours, u16::max);
        // Without a leader the log cannot take over a number that has changed since.
        let declared = self.configured.filter(|_| !empty).unwrap_or(logged);
        let needed = match declared {
            2 if !empty => 1,
            declared => usize::from(declared) / 2 + 1,
        };
        if willing.len() + 1 < needed {
            return Err(WaitingFor::Majority { willing: willing.len() + 1, needed });
        }
        let complete = differing.is_empty() && usize::from(declared) <= willing.len() + 1;
        Ok(Electorate { willing, needed, complete, declared })
    }

    fn offer(&mut self, declared: u16) -> Offer {
        let number = self.record.number_max().max(self.visible.number_max()) + 1;
        let generation = Generation { number, random: self.random.u64(..) };
        let cluster = match self.record.seat() {
            Some(seat) => seat.cluster,
            None => ClusterId(self.random.u128(..)),
        };
        let former = self.settings.name.clone();
        Offer {
            grant: Grant { cluster, generation, former },
            round: OfferRound::Grant,
            pool: self.settings.pool.clone(),
            declared,
            position: self.position,
        }
    }

    pub(super) fn on_doubted(&mut self, doubted: Generation, effects: &mut Effects) {
        let seat = self.record.inside().filter(|seat| seat.generation == doubted);
        let (Some(seat), FormingPhase::Watching) = (seat.cloned(), &self.phase) else { return };
        // Two copies of one disk must not draw the same, and there has to be room for many more steps.
        let Some(random) = doubted.random.checked_add(self.random.u32(1..).into()) else { return };
        let generation = Generation { random, ..doubted };
        let former = self.settings.name.clone();
        effects.act = Some(LongWork::Found(Offer {
            grant: Grant { cluster: seat.cluster, generation, former },
            round: OfferRound::Grant,
            pool: self.settings.pool.clone(),
            declared: seat.declared,
            position: self.position,
        }));
        self.record.standing = DiskState::Left(seat);
        (effects.stop, effects.persist) = (true, Some(self.record.clone()));
        (self.phase, self.led) = (FormingPhase::Founding { number: generation.number }, None);
    }

    pub(super) fn on_offer(&mut self, now: Duration, offer: &Offer, effects: &mut Effects) {
        let verdict = match self.denies(now, offer) {
            Some(denied) => OfferVerdict::Denied(denied),
            None => OfferVerdict::Granted,
        };
        let (generation, round) = (offer.grant.generation, offer.round);
        let confirmed = self.record.confirmed;
        if verdict == OfferVerdict::Granted {
            let (former, number) = (offer.grant.former.clone(), generation.number);
            let until = now + self.settings.limits.promise;
            self.grant(offer, effects);
            self.phase = FormingPhase::Promised { former, number, until };
            self.enough_since = None;
        }
        effects.answer = Some(OfferAnswer { generation, round, verdict, confirmed });
    }

    /// Why `offer` is denied, if it is.
    fn denies(&self, now: Duration, offer: &Offer) -> Option<Denied> {
        let Grant { cluster, generation, former } = &offer.grant;
        let ours = self.record.seat().map(|seat| seat.cluster);
        if offer.pool != self.settings.pool || *former == self.settings.name {
            return Some(Denied::Other);
        }
        let gives_way = self.gives_way_to(offer);
        if ours.is_some_and(|ours| ours != *cluster) && offer.position.is_some() && !gives_way {
            return Some(Denied::Other);
        }
        if !gives_way && let Some(leader) = &self.led {
            return Some(Denied::Led(leader.clone()));
        }
        if !gives_way && let Some(led) = self.visible.led() {
            return Some(Denied::Led(led.leader.clone()));
        }
        let is_older = offer.position < self.position;
        if !gives_way && (is_older || (ours.is_some() && offer.position.is_none())) {
            return Some(Denied::MoreAdvanced);
        }
        if offer.position.is_none() && self.visible.holds_state() {
            return Some(Denied::ClusterInSight);
        }
        let granted = self.record.grant.as_ref();
        let first = match offer.round {
            OfferRound::Grant => self.record.may_grant(former, *generation),
            OfferRound::Confirm => granted.is_some_and(|grant| grant.is_of(former, *generation)),
        };
        if !first {
            return Some(Denied::Stale(self.record.number_max()));
        }
        match &self.phase {
            FormingPhase::Promised { former: other, until, .. }
                if other != former && now < *until =>
            {
                return Some(Denied::Promised(other.clone()));
            }
            FormingPhase::Asking { .. } if !gives_way => {
                let us = (&self.settings.name, self.position);
                if ranks_before(us, (former, offer.position)) {
                    return Some(Denied::Promised(self.settings.name.clone()));
                }
            }
            FormingPhase::Founding { .. } | FormingPhase::Joining { .. } => {
                return Some(Denied::Busy);
            }
            FormingPhase::Asking { .. }
            | FormingPhase::Promised { .. }
            | FormingPhase::Watching => {}
        }
        if self.leaving {
            return Some(Denied::Busy);
        }
        let waits = !gives_way && self.record.inside().is_some() && !self.is_ripe(now);
        waits.then_some(Denied::NotYet)
    }

    pub(super) fn on_answered(
        &mut self,
        from: ReplicaName,
        answer: &OfferAnswer,
        effects: &mut Effects,
    ) {
        let FormingPhase::Asking { offer, granted, confirmed, .. } = &mut self.phase else {
            return;
        };
        let is_current = answer.generation == offer.grant.generation && answer.round == offer.round;
        if is_current && answer.verdict == OfferVerdict::Granted {
            granted.insert(from);
            let number =
                |confirmed: &Option<Confirmed>| confirmed.map(|confirmed| confirmed.number);
            if offer.round == OfferRound::Grant && number(confirmed) < number(&answer.confirmed) {
                *confirmed = answer.confirmed;
            }
            self.go_on_if_granted(effects);
        }
    }

    /// With enough grants of others, asks them to confirm, or grants itself and forms.
    fn go_on_if_granted(&mut self, effects: &mut Effects) {
        let FormingPhase::Asking { offer, needed, granted, confirmed, .. } = &mut self.phase else {
            return;
        };
        if granted.len() + 1 < *needed || self.led.is_some() {
            return;
        }
        let first_forming = offer.position.is_none();
        if first_forming && offer.round == OfferRound::Grant {
            offer.round = OfferRound::Confirm;
            if let Some(confirmed) = confirmed {
                offer.grant.cluster = confirmed.cluster;
            }
            let granters = std::mem::take(granted).into_iter();
            effects.ask = granters.map(|name| (name, offer.clone())).collect();
            if 1 < *needed {
                return;
            }
        }
        let offer = offer.clone();
        self.grant(&offer, effects);
        self.phase = FormingPhase::Founding { number: offer.grant.generation.number };
        effects.act = Some(LongWork::Found(offer));
    }

    /// Leaves the older generation, and grants `offer`.
    fn grant(&mut self, offer: &Offer, effects: &mut Effects) {
        effects.stop = self.record.inside().is_some();
        self.record = match offer.round {
            OfferRound::Grant => self.record.with_grant(offer.grant.clone()),
            OfferRound::Confirm => self.record.with_confirmed(&offer.grant),
        };
        self.led = None;
        effects.persist = Some(self.record.clone());
    }
}
