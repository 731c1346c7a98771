//! Forming a cluster, joining it, and forming it again when its quorum is lost for good.
//!
//! A pure core: events in, work out. The driver probes the other replicas in rounds ([`FormingEvent::Seen`]), reports
//! the state of its log ([`FormingEvent::Log`]), and carries out [`Effects`]. Time and randomness are arguments.
//!
//! **One rule for the first forming and for all later ones.** A replica forms a generation, that is, starts a log, when
//! - no visible replica follows a leader;
//! - the visible replicas that are willing are a majority of the declared replicas, itself included (of two that hold
//!   state: either alone), and have been for a while, so that an election could have come first;
//! - it ranks first among them: by the most advanced state, then by name;
//! - a majority grants it that generation's number, and each persists its grant before it responds. A first forming
//!   needs one more round, in which they agree on the cluster's id ([`OfferRound`]).
//!
//! A replica with an empty disk is willing at once. One that holds state waits for its leader for a limit first, since
//! a majority that returns has more state than one that starts afresh. While any state is visible, a replica with an
//! empty disk forms nothing. So a wiped first replica joins, and does not form a second cluster.
//!
//! **Granting leaves the older generation.** The grant is in the [`FormingRecord`] before the response is sent, and the
//! replica's part in its log ends before that. So no two replicas that form one generation number have grants from
//! majorities that overlap, and an older generation that keeps a majority of its voters prevents grants from a majority
//! of the replicas, where those are the same. They need not be: with two, four, or more than five replicas, the voters
//! are fewer than the replicas, and **a partition can leave two generations serving side by side until it heals**.
//! Picks work in both.
//!
//! **The higher generation wins.** A replica that sees its leader joins it, and first proposes to it again what its own
//! log was given since the fork ([`LongWork::Join`]). A replica joins a lower generation only if it has seen no leader
//! of its own or a higher one for the limit.
//!
//! **A log that may have two continuations** is replaced without grants: see [`FormingEvent::Doubted`].
//!
//! **Two clusters of one pool become one**: see `forming::merging`.

mod events;
mod grants;
mod held;
mod merging;
mod record;
mod status;
mod visible;

use std::{collections::BTreeSet, time::Duration};

pub use self::{
    events::{Effects, FormingEvent, FormingTimeouts, LongWork, Settings, WaitingFor},
    held::HeldState,
    record::{Confirmed, DiskState, FormingRecord, Grant},
    status::{
        Denied, FormingStatus, Led, Offer, OfferAnswer, OfferRound, OfferVerdict, ReportedState,
        StatusRefused,
    },
};
use self::{
    held::HeldStates,
    visible::{PeerFilter, VisiblePeers},
};
use crate::identity::{DiskId, Generation, LastPosition, ReplicaName, Seat};

/// The phase of a replica, beside its [`DiskState`].
#[derive(Debug)]
enum FormingPhase {
    Watching,
    /// Wants to form, and counts grants. Its own comes last.
    Asking {
        offer: Offer,
        needed: usize,
        granted: BTreeSet<ReplicaName>,
        /// The latest confirmed id of the cluster.
        confirmed: Option<Confirmed>,
        until: Duration,
    },
    /// Granted another replica to form.
    Promised {
        former: ReplicaName,
        number: u64,
        until: Duration,
    },
    Founding {
        number: u64,
    },
    Joining {
        stopped: bool,
    },
}

/// The core. `now` is the time since the replica started.
#[derive(Debug)]
pub struct Forming {
    settings: Settings,
    random: fastrand::Rng,
    record: FormingRecord,
    phase: FormingPhase,
    visible: VisiblePeers,
    held: HeldStates,
    /// The number of replicas that all visible ones are started with.
    configured: Option<u16>,
    /// The last position of this disk's state.
    position: Option<LastPosition>,
    /// The leader of this disk's log, if it has a quorum.
    led: Option<ReplicaName>,
    /// When there last was one.
    led_last: Duration,
    /// Since when enough replicas are visible to form.
    enough_since: Option<Duration>,
    retry_at: Duration,
    waiting: Option<WaitingFor>,
    leaving: bool,
}

impl Forming {
    pub fn new(settings: Settings, record: FormingRecord, random: fastrand::Rng) -> Self {
        Self {
            settings,
            random,
            record,
            phase: FormingPhase::Watching,
            visible: VisiblePeers::default(),
            held: HeldStates::default(),
            configured: None,
            position: None,
            led: None,
            led_last: Duration::ZERO,
            enough_since: None,
            retry_at: Duration::ZERO,
            waiting: None,
            leaving: false,
        }
    }

    /// Handles one event, and returns the work that follows from it.
    pub fn step(&mut self, now: Duration, event: FormingEvent) -> Effects {
        let mut effects = Effects::default();
        match event {
            FormingEvent::Started => effects.act = self.record.inside().cloned().map(LongWork::Run),
            FormingEvent::Seen(statuses) => self.on_seen(now, statuses, &mut effects),
            FormingEvent::Log { position, led } => self.on_log(now, position, led),
            FormingEvent::Offered(offer) => self.on_offer(now, &offer, &mut effects),
            FormingEvent::Answered { from, answer } => {
                self.on_answered(from, &answer, &mut effects);
            }
            FormingEvent::Founded(seat) | FormingEvent::Seated(seat) => {
                self.on_seat(now, seat, &mut effects);
            }
            FormingEvent::Failed => self.on_failed(now, &mut effects),
            FormingEvent::Declared(declared) => self.on_declared(declared, &mut effects),
            FormingEvent::Counted(declared) => self.settings.declared = declared,
            FormingEvent::Configured(configured) => self.configured = configured,
            FormingEvent::Held { own, others } => self.held = HeldStates::new(own, others),
            FormingEvent::Spoiled => self.on_spoiled(&mut effects),
            FormingEvent::Doubted(generation) => self.on_doubted(generation, &mut effects),
            FormingEvent::Leaving => self.leaving = true,
        }
        effects
    }

    /// The status to send to other replicas.
    pub fn status(&self, now: Duration) -> FormingStatus {
        FormingStatus {
            name: self.settings.name.clone(),
            disk: self.record.disk,
            pool: self.settings.pool.clone(),
            declared: self.declared(),
            state: self.reported_state(),
            willing: self.is_willing(now),
            number_max: self.record.number_max(),
            founding: match self.phase {
                FormingPhase::Founding { number } => Some(number),
                FormingPhase::Watching
                | FormingPhase::Asking { .. }
                | FormingPhase::Promised { .. }
                | FormingPhase::Joining { .. } => None,
            },
            sees_cluster: self.visible.holds_state(),
            leaving: self.leaving,
        }
    }

    pub fn record(&self) -> &FormingRecord {
        &self.record
    }

    /// What this replica waits for while its log has no leader.
    pub fn waiting(&self) -> Option<&WaitingFor> {
        self.waiting.as_ref()
    }

    pub fn declared(&self) -> u16 {
        self.record.seat().map_or(self.settings.declared, |seat| seat.declared)
    }

    fn reported_state(&self) -> ReportedState {
        let unknown = |seat: &Seat| LastPosition { generation: seat.generation, term: 0, index: 0 };
        match &self.record.standing {
            DiskState::Empty => ReportedState::Empty,
            DiskState::Inside(seat) => ReportedState::Inside {
                cluster: seat.cluster,
                id: seat.id,
                position: self.position.unwrap_or_else(|| unknown(seat)),
                led: self.led.clone(),
            },
            DiskState::Left(seat) => ReportedState::Left {
                cluster: seat.cluster,
                position: self.position.unwrap_or_else(|| unknown(seat)),
            },
        }
    }

    fn is_willing(&self, now: Duration) -> bool {
        let free = match self.phase {
            FormingPhase::Watching | FormingPhase::Asking { .. } => true,
            FormingPhase::Promised { until, .. } => until <= now,
            FormingPhase::Founding { .. } | FormingPhase::Joining { .. } => false,
        };
        let ripe = match self.record.standing {
            DiskState::Empty | DiskState::Left(_) => true,
            DiskState::Inside(_) => self.is_ripe(now),
        };
        free && ripe && !self.leaving
    }

    /// Whether a member of a log has been without a leader for the limit.
    fn is_ripe(&self, now: Duration) -> bool {
        self.led.is_none() && self.settings.limits.unled <= now.saturating_sub(self.led_last)
    }

    fn on_log(&mut self, now: Duration, position: LastPosition, led: Option<ReplicaName>) {
        let Some(seat) = self.record.seat() else { return };
        if position.generation != seat.generation {
            return;
        }
        self.position = Some(position);
        self.led = led.filter(|_| self.record.inside().is_some());
        if self.led.is_some() {
            self.led_last = now;
        }
    }

    fn on_seen(&mut self, now: Duration, statuses: Vec<FormingStatus>, effects: &mut Effects) {
        let filter = PeerFilter {
            name: &self.settings.name,
            disk: self.record.disk,
            pool: &self.settings.pool,
            cluster: self.record.seat().map(|seat| seat.cluster),
            held: &self.held,
        };
        self.visible = VisiblePeers::new(filter, statuses, &mut effects.refused);
        match &mut self.phase {
            FormingPhase::Founding { .. } | FormingPhase::Joining { .. } => return,
            FormingPhase::Watching => {}
            FormingPhase::Asking { until, .. } => {
                if *until <= now || self.led.is_some() || self.visible.led().is_some() {
                    self.give_up(now);
                }
            }
            FormingPhase::Promised { former, number, until } => {
                let founding = self.visible.get(former).and_then(|status| status.founding);
                if founding == Some(*number) {
                    *until = now + self.settings.limits.promise;
                }
                if *until <= now {
                    self.phase = FormingPhase::Watching;
                }
            }
        }
        self.waiting = self.choose(now, effects).err();
    }

    /// Joins, or asks to form, or waits.
    fn choose(&mut self, now: Duration, effects: &mut Effects) -> Result<(), WaitingFor> {
        if self.leaving {
            return Err(WaitingFor::Leaving);
        }
        if let Some((act, generation)) = self.join(now)? {
            effects.stop = self.record.inside().is_some_and(|seat| seat.generation != generation);
            if let LongWork::Join { cluster, .. } = act
                && self.record.seat().is_some_and(|seat| seat.cluster != cluster)
            {
                // That cluster may have given this disk an id before, and its votes there are forgotten.
                self.record.disk = DiskId(self.random.u128(..));
                effects.persist = Some(self.record.clone());
            }
            effects.act = Some(act);
            self.phase = FormingPhase::Joining { stopped: effects.stop };
            self.enough_since = None;
            return Ok(());
        }
        if self.led.is_some() {
            self.enough_since = None;
            return Ok(());
        }
        match self.phase {
            FormingPhase::Watching => self.ask_for_grants(now, effects),
            FormingPhase::Asking { .. }
            | FormingPhase::Promised { .. }
            | FormingPhase::Founding { .. }
            | FormingPhase::Joining { .. } => Ok(()),
        }
    }

    /// The log to join, if a visible one has a leader and is better than this replica's.
    fn join(&self, now: Duration) -> Result<Option<(LongWork, Generation)>, WaitingFor> {
        if let Some(other) = self.join_other_cluster(now)? {
            return Ok(Some(other));
        }
        let Some(led) = self.visible.led() else { return Ok(None) };
        let clusters = self.visible.led_clusters().len();
        if 1 < clusters {
            return Err(WaitingFor::Clusters(clusters));
        }
        let better = match (&self.record.standing, &self.phase) {
            // The replica that was granted to form may be about to have a leader.
            (DiskState::Empty | DiskState::Left(_), FormingPhase::Promised { number, .. }) => {
                *number <= led.generation.number
            }
            (DiskState::Empty | DiskState::Left(_), _) => true,
            (DiskState::Inside(seat), _) => {
                let unled = now.saturating_sub(self.led_last);
                match led.generation.cmp(&seat.generation) {
                    std::cmp::Ordering::Greater => true,
                    // Its leader does not contact this replica: it was removed while it was away.
                    std::cmp::Ordering::Equal => {
                        self.led.is_none() && self.settings.limits.settle <= unled
                    }
                    std::cmp::Ordering::Less => self.is_ripe(now),
                }
            }
        };
        if !better {
            return Ok(None);
        }
        if *led.leader == self.settings.name {
            return Err(WaitingFor::Predecessor);
        }
        let here = self.record.inside().filter(|seat| seat.generation == led.generation);
        let (leader, id) = (led.leader.clone(), here.map(|seat| seat.id));
        let (cluster, generation) = (led.cluster, led.generation);
        Ok(Some((LongWork::Join { leader, cluster, generation, id }, generation)))
    }

    fn on_seat(&mut self, now: Duration, seat: Seat, effects: &mut Effects) {
        self.phase = FormingPhase::Watching;
        self.led_last = now;
        if self.record.inside() == Some(&seat) {
            return;
        }
        // A new log has as long to open as it had to form, or a slow disk would have one formed after the other.
        let FormingTimeouts { promise, unled, .. } = self.settings.limits;
        self.led_last += promise.saturating_sub(unled);
        self.position = None;
        self.led = None;
        self.record = self.record.with_seat(seat.clone());
        effects.persist = Some(self.record.clone());
        effects.act = Some(LongWork::Run(seat));
    }

    fn on_failed(&mut self, now: Duration, effects: &mut Effects) {
        if let FormingPhase::Joining { stopped: true } = self.phase {
            effects.act = self.record.inside().cloned().map(LongWork::Run);
        }
        self.give_up(now);
    }

    fn on_declared(&mut self, declared: u16, effects: &mut Effects) {
        if let DiskState::Inside(seat) = &mut self.record.standing
            && seat.declared != declared
        {
            seat.declared = declared;
            effects.persist = Some(self.record.clone());
        }
    }

    fn on_spoiled(&mut self, effects: &mut Effects) {
        effects.stop = true;
        self.phase = FormingPhase::Watching;
        self.position = None;
        self.led = None;
        self.record.standing = DiskState::Empty;
        // The log gives each disk one id, and this disk's must not be used any more.
        self.record.disk = DiskId(self.random.u128(..));
        effects.persist = Some(self.record.clone());
    }

    fn give_up(&mut self, now: Duration) {
        self.phase = FormingPhase::Watching;
        self.enough_since = None;
        let wait = self.settings.limits.retry.mul_f64(self.random.f64());
        self.retry_at = now + wait;
    }
}
