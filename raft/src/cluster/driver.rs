//! The driver: makes all decisions of a replica.
//!
//! Owns: the cores, the logs and machines, the timers, and all longer work as futures.
//! Receives: rounds of probes, commands of the handle, responses, and the ends of longer work.
//! Publishes: the state that the handle reports and serves.
//! Restarts: from the data directory.

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture};
use tokio::time::{MissedTickBehavior, interval};

use super::{
    DriverCommand, DriverError, ReplicaDriver, SilentAddress, Storage, leader_link,
    state::{PeerReport, ProbeOutcome},
};
use crate::{
    forming::{DiskState, Effects, FormingEvent, LongWork, Offer, OfferAnswer, StatusRefused},
    identity::ReplicaName,
    peers::Address,
    transport::wire::{self, Hello, WireQuestion},
};

/// Between two rounds of probes, for up to [`FAST_PROBES_MAX`](super::state::FAST_PROBES_MAX).
const FAST_PROBE_INTERVAL: Duration = Duration::from_millis(50);

impl<S: Storage> ReplicaDriver<S> {
    /// Runs until it is stopped, or fails.
    pub(super) async fn run(mut self) -> Result<(), DriverError> {
        let ended = self.decide().await;
        self.close().await;
        ended
    }

    async fn decide(&mut self) -> Result<(), DriverError> {
        if let DiskState::Left(seat) = self.forming.record().standing.clone() {
            self.hold(&seat).await?;
        }
        self.step(FormingEvent::Started).await?;
        let Some(proposed) = self.proposed.take() else { return Ok(()) };
        let mut forwarding =
            leader_link::forward(Arc::clone(&self.shared), proposed).boxed().fuse();
        let mut rounds = interval(self.config.timing.round);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut round: Option<BoxFuture<'static, ProbeOutcome>> = None;
        loop {
            tokio::select! {
                // In a fixed order, so that a simulation can be repeated. None of these is ready again at once.
                biased;
                () = &mut forwarding => {}
                _ = rounds.tick(), if round.is_none() => {
                    self.probed_since = self.now();
                    round = Some(self.probe_peers());
                }
                outcome = some(&mut round) => {
                    round = None;
                    self.on_probed(outcome).await?;
                    if self.probes_fast() {
                        rounds.reset_after(FAST_PROBE_INTERVAL.min(self.config.timing.round));
                    }
                }
                command = self.commands.recv() => match command {
                    None | Some(DriverCommand::Stop) => return Ok(()),
                    Some(DriverCommand::Leave) => {
                        self.leaving_since.get_or_insert(self.now());
                        self.step(FormingEvent::Leaving).await?;
                        self.update_hello();
                        // The others learn of it at once.
                        rounds.reset_immediately();
                    }
                    Some(command) => self.on_command(command).await?,
                },
                Some((from, answer)) = self.offers.next(), if !self.offers.is_empty() => {
                    if let Some(answer) = answer {
                        self.step(FormingEvent::Answered { from, answer }).await?;
                    }
                }
                done = some(&mut self.work) => {
                    self.work = None;
                    self.tail = done.tail;
                    if let Some(why) = done.join_failure.as_ref().filter(|_| self.join_failure != done.join_failure) {
                        tracing::info!(why, "not joined yet");
                    }
                    self.join_failure = done.join_failure;
                    self.step(done.event).await?;
                }
                () = some(&mut self.change) => self.change = None,
                Some(()) = self.admissions.next(), if !self.admissions.is_empty() => {}
            }
        }
    }

    /// The cluster waits for a replica that has just started, and for a leader.
    fn probes_fast(&self) -> bool {
        let waited_for = !*self.shared.ready.borrow() || !self.shared.view.load().led;
        waited_for && self.now() < self.fast_probes_until
    }

    async fn on_probed(&mut self, outcome: ProbeOutcome) -> Result<(), DriverError> {
        let (now, disk) = (self.now(), self.disk());
        let since = self.probed_since;
        self.forget_silent(since);
        self.silent = outcome.silent;
        for (address, hello, held) in outcome.responses {
            if hello.status.disk == disk {
                self.is_listed_as(&address).await?;
                self.shared.book().heard_self(now, address);
                continue;
            }
            let name = hello.status.name.clone();
            if let Some(why) = self.is_known_elsewhere(&hello, &address) {
                self.silent.push(SilentAddress { address: address.clone(), why });
            }
            self.shared.book().heard(now, name.clone(), address.clone());
            let report = PeerReport { hello, at: now, address: Some(address), held };
            self.peers.insert(name, report);
        }
        self.report_log().await?;
        self.replace_gone_leader(&outcome.vacant).await?;
        let statuses = self.peers.values().map(|peer| peer.hello.status.clone()).collect();
        self.refusals.clear();
        let declared = self.config.declared;
        let is_agreed = self.peers.values().all(|peer| peer.hello.configured == declared);
        self.step(FormingEvent::Configured(is_agreed.then_some(declared))).await?;
        let others = self.peers.values().filter_map(|peer| peer.held).collect();
        self.step(FormingEvent::Held { own: self.shared.held_state(), others }).await?;
        self.step(FormingEvent::Seen(statuses)).await?;
        self.check_age_of_disk().await?;
        if self.work.is_none() {
            self.work = self.audit_work();
        }
        self.lead();
        self.publish().await;
        Ok(())
    }

    /// This replica was reached at `address`. If it was not recognised in the list of peers, it is there after all.
    async fn is_listed_as(&mut self, address: &Address) -> Result<(), DriverError> {
        if !self.config.adds_own || !self.shared.book().is_named(address) {
            return Ok(());
        }
        (self.config.adds_own, self.config.declared) = (false, self.config.declared - 1);
        let replicas = self.config.declared;
        tracing::info!(%address, replicas, "this replica is in the list of peers as well");
        self.step(FormingEvent::Counted(replicas)).await?;
        Ok(())
    }

    /// Why a configured address leads to no other replica than another one does, if so.
    fn is_known_elsewhere(&self, hello: &Hello, address: &Address) -> Option<String> {
        let name = &hello.status.name;
        let known = self.peers.get(name)?;
        let other = known.address.as_ref()?;
        let book = self.shared.book();
        let is_same = known.hello.status.disk == hello.status.disk;
        (is_same && book.is_named(address) && book.is_named(other))
            .then(|| format!("{name} answers there, and at {other}"))
    }

    async fn on_command(&mut self, command: DriverCommand) -> Result<(), DriverError> {
        match command {
            DriverCommand::Probed(hello) => {
                let (now, name) = (self.now(), hello.status.name.clone());
                if hello.status.disk != self.disk() {
                    self.shared.book().reported(now, name.clone(), hello.advertised.clone());
                    let held = self.peers.get(&name).and_then(|peer| peer.held);
                    let report = PeerReport { hello: *hello, at: now, address: None, held };
                    self.peers.insert(name, report);
                    self.lead();
                }
            }
            DriverCommand::Offered(offer, answer) => {
                let response = self.step(FormingEvent::Offered(*offer)).await?;
                if let Some(response) = response {
                    // A replica that is gone does not form.
                    let _gone = answer.send(response);
                }
            }
            DriverCommand::Apply(application, answer) => self.admit(application, answer),
            DriverCommand::Forked(generation) => {
                tracing::warn!(%generation, "the leader lacks committed entries, since disks are older copies");
                self.step(FormingEvent::Doubted(generation)).await?;
            }
            DriverCommand::Leave | DriverCommand::Stop => {}
        }
        Ok(())
    }

    /// Passes an event to the core, and carries out its effects.
    pub(super) async fn step(
        &mut self,
        event: FormingEvent,
    ) -> Result<Option<OfferAnswer>, DriverError> {
        let effects = self.forming.step(self.now(), event);
        let answer = self.carry_out(effects).await?;
        while let Some(event) = self.pending.pop_front() {
            let effects = self.forming.step(self.now(), event);
            self.carry_out(effects).await?;
        }
        Ok(answer)
    }

    async fn carry_out(&mut self, effects: Effects) -> Result<Option<OfferAnswer>, DriverError> {
        let Effects { stop, persist, answer, ask, act, refused } = effects;
        if stop {
            self.stop_log().await;
        }
        if let (Some(_), Some(LongWork::Run(seat))) = (&persist, &act)
            && !self.holds(seat)
        {
            self.make_log(seat).await?;
            self.may_be_outdated = false;
        }
        if let Some(record) = persist {
            let home = self.home.clone();
            let saved = self.config.threads.run(move || home.save(&record)).await;
            saved.map_err(DriverError::Lost)??;
            self.update_hello();
        }
        for (name, offer) in ask {
            self.offers.push(self.send_offer(name, offer));
        }
        match act {
            Some(LongWork::Run(seat)) => self.run_log(seat).await?,
            Some(LongWork::Found(offer)) => self.work = Some(self.found(&offer)),
            Some(LongWork::Join { leader, cluster, generation, id }) => {
                if self.join_failure.is_none() {
                    tracing::info!(%leader, %generation, "joining");
                }
                self.work = Some(self.join(leader, cluster, generation, id));
            }
            None => {}
        }
        self.log_refusals(refused);
        Ok(answer)
    }

    fn send_offer(
        &self,
        name: ReplicaName,
        offer: Offer,
    ) -> BoxFuture<'static, (ReplicaName, Option<OfferAnswer>)> {
        let shared = Arc::clone(&self.shared);
        let timeout = self.config.forming.answers;
        async move {
            let question = WireQuestion::Offer(Box::new(offer));
            let response = match shared.links.destination(&name) {
                Ok(to) => shared.links.ask(to, &question, timeout).await,
                Err(fault) => Err(fault),
            };
            let answer = match response {
                Ok(wire::WireAnswer::Offer(answer)) => Some(answer),
                Ok(_) => None,
                Err(fault) => {
                    tracing::debug!(%name, %fault, "no response to an offer");
                    None
                }
            };
            (name, answer)
        }
        .boxed()
    }

    /// Each refusal is logged once.
    fn log_refusals(&mut self, refused: Vec<StatusRefused>) {
        for why in refused {
            self.refusals.push(why.clone());
            if self.logged_refusals.get(why.name()) != Some(&why) {
                tracing::warn!(%why, "ignoring the status of a replica");
                if self.logged_refusals.len() < crate::peers::ADDRESSES_MAX {
                    self.logged_refusals.insert(why.name().clone(), why);
                }
            }
        }
    }
}

/// Waits for a future if there is one.
async fn some<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}
