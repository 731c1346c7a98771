//! The driver: makes all decisions of a replica.
//!
//! Owns: the cores, the logs and machines, the timers, and all longer work as futures.
//! Receives: rounds of probes, commands of the handle, responses, and the ends of longer work.
//! Publishes: the state that the handle reports and serves.
//! Restarts: from the data directory.

mod status;

mod logs;

mod generations;

mod leader;

mod failover;

mod older_disks;

mod audit;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::pending,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use openraft::Raft;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};

use super::{
    Config, DriverCommand, DriverError, Proposal, SharedCluster, SilentAddress, Storage,
    data_directory::DataDirectory, leader_link,
};
use crate::{
    batch::Batch,
    forming::{
        DiskState, Effects, Forming, FormingEvent, HeldState, LongWork, Offer, OfferAnswer,
        StatusRefused,
    },
    identity::{DiskId, ReplicaName, Seat},
    machine::{Applier, PublishedMachine, StateMachine, audit::Audit},
    membership::{Contacts, NotAdmitted},
    network::unexpected,
    peers::{Address, Aliases, Peers, SizeSource},
    transport::{
        Destination, LinkError,
        wire::{Hello, WireAnswer, WireQuestion},
    },
    types::Types,
};

/// Between two rounds of probes, for up to [`FAST_PROBES_MAX`].
const FAST_PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// A replica that has just started, or just lost its leader, probes the others more often for this time.
const FAST_PROBES_MAX: Duration = Duration::from_secs(15);

/// Makes the decisions of a replica.
pub(super) struct ReplicaDriver<S: Storage> {
    config: Config,
    storage: S,
    shared: Arc<SharedCluster>,
    forming: Forming,
    home: DataDirectory,
    engine: Arc<openraft::Config>,
    commands: mpsc::Receiver<DriverCommand>,
    started: Instant,
    /// The log of the current seat.
    current: Option<OpenSeat<S::Log>>,
    /// An older log, whose machine picks read until the newer one has its state.
    previous: Option<OpenSeat<S::Log>>,
    /// Replicas that responded in the last round, or sent a probe since.
    peers: BTreeMap<ReplicaName, PeerReport>,
    leadership: Option<Leadership>,
    /// Lasts while no replica leads.
    election: Option<tracing::Span>,
    /// Batches that this replica had not applied of the old log when it formed the new generation.
    tail: Vec<Batch>,
    /// The index that has to be applied for this replica to be ready.
    ready_at: Option<u64>,
    offers: FuturesUnordered<BoxFuture<'static, (ReplicaName, Option<OfferAnswer>)>>,
    work: Option<BoxFuture<'static, WorkDone>>,
    /// A change of the membership, or of the log's facts, in progress.
    change: Option<BoxFuture<'static, ()>>,
    admissions: FuturesUnordered<BoxFuture<'static, ()>>,
    pending: VecDeque<FormingEvent>,
    logged_refusals: BTreeMap<ReplicaName, StatusRefused>,
    /// Those of the last round.
    refusals: Vec<StatusRefused>,
    /// Replicas that left and have not come back. They are not missed.
    departed: BTreeSet<ReplicaName>,
    /// Configured addresses that led to no other replica in the last round.
    silent: Vec<SilentAddress>,
    aliases: Aliases,
    /// Why this replica failed to join the last time.
    join_failure: Option<String>,
    audit: Audit,
    /// This replica leads, and its machine differs from the others'.
    diverged: bool,
    /// The log is the one that was found at the start, and no other voter would notice if that is an older copy.
    may_be_outdated: bool,
    /// The last term whose leader was found to be gone.
    gone_leader_term: Option<u64>,
    fast_probes_until: Duration,
    probed_since: Duration,
    /// When this replica was asked to leave.
    leaving_since: Option<Duration>,
}

#[derive(Clone, Debug)]
struct PeerReport {
    hello: Hello,
    at: Duration,
    /// The address where it responded; `None` if it sent the probe.
    address: Option<Address>,
    /// Its state, if it is of another cluster.
    held: Option<HeldState>,
}

/// The outcome of a round of probes.
#[derive(Debug, Default)]
struct ProbeOutcome {
    /// The replicas that responded, their addresses, and the state of those that are of other clusters.
    responses: Vec<(Address, Hello, Option<HeldState>)>,
    /// Addresses where no process listens.
    vacant: BTreeSet<Address>,
    /// Configured addresses without a response.
    silent: Vec<SilentAddress>,
}

/// The outcome of longer work.
struct WorkDone {
    event: FormingEvent,
    tail: Vec<Batch>,
    /// Why a replica has not joined. It retries at once, and logs each reason once.
    join_failure: Option<String>,
    /// The disk has failed. That ends the driver, as when it fails under the log.
    fault: Option<DriverError>,
}

impl From<FormingEvent> for WorkDone {
    fn from(event: FormingEvent) -> Self {
        Self { event, tail: Vec::new(), join_failure: None, fault: None }
    }
}

/// A seat's log and machine.
struct OpenSeat<L> {
    seat: Seat,
    directory: PathBuf,
    log: L,
    applier: Applier,
    /// `None` while this replica takes no part.
    raft: Option<Raft<Types, StateMachine>>,
}

impl<L> OpenSeat<L> {
    fn published(&self) -> Arc<PublishedMachine> {
        self.applier.reading().load_full()
    }
}

/// What a leader knows beside the log, during one term.
#[derive(Debug)]
struct Leadership {
    term: u64,
    contacts: Contacts,
    /// The replica that was refused a seat last, and why.
    refused: Option<(ReplicaName, NotAdmitted)>,
}

impl<S: Storage> ReplicaDriver<S> {
    pub(super) fn new(
        config: Config,
        storage: S,
        shared: Arc<SharedCluster>,
        forming: Forming,
        home: DataDirectory,
        engine: Arc<openraft::Config>,
        commands: mpsc::Receiver<DriverCommand>,
    ) -> Self {
        let started = (config.clock)();
        Self {
            config,
            storage,
            shared,
            forming,
            home,
            engine,
            commands,
            started,
            current: None,
            previous: None,
            peers: BTreeMap::new(),
            leadership: None,
            election: None,
            tail: Vec::new(),
            ready_at: None,
            offers: FuturesUnordered::new(),
            work: None,
            change: None,
            admissions: FuturesUnordered::new(),
            pending: VecDeque::new(),
            logged_refusals: BTreeMap::new(),
            refusals: Vec::new(),
            departed: BTreeSet::new(),
            silent: Vec::new(),
            aliases: Aliases::default(),
            join_failure: None,
            audit: Audit::default(),
            diverged: false,
            may_be_outdated: true,
            gone_leader_term: None,
            fast_probes_until: FAST_PROBES_MAX,
            probed_since: Duration::ZERO,
            leaving_since: None,
        }
    }

    /// The time since the start.
    fn now(&self) -> Duration {
        (self.config.clock)().saturating_duration_since(self.started)
    }

    fn disk(&self) -> DiskId {
        self.forming.record().disk
    }

    /// Runs until it is stopped, or fails.
    pub(super) async fn run(
        mut self,
        proposed: mpsc::Receiver<Proposal>,
    ) -> Result<(), DriverError> {
        let ended = self.decide(proposed).await;
        self.close().await;
        ended
    }

    async fn decide(&mut self, proposed: mpsc::Receiver<Proposal>) -> Result<(), DriverError> {
        if let DiskState::Left(seat) = self.forming.record().standing.clone() {
            self.hold(&seat).await?;
        }
        self.step(FormingEvent::Started).await?;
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
                    if let Some(fault) = done.fault {
                        return Err(fault);
                    }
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
        self.count_listed(&outcome.responses).await?;
        for (address, hello, held) in outcome.responses {
            if hello.status.disk == disk {
                self.shared.links.book().heard_self(now, address);
                continue;
            }
            let name = hello.status.name.clone();
            if let Some(why) = self.is_known_elsewhere(&hello, &address) {
                self.silent.push(SilentAddress { address: address.clone(), why });
            }
            self.shared.links.book().heard(now, name.clone(), address.clone());
            let report = PeerReport { hello, at: now, address: Some(address), held };
            self.peers.insert(name, report);
        }
        self.report_log().await?;
        self.replace_gone_leader(&outcome.vacant).await?;
        let statuses = self.peers.values().map(|peer| peer.hello.status.clone()).collect();
        self.refusals.clear();
        self.step(FormingEvent::Configured(self.agreed_size())).await?;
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

    /// The number of replicas that this one and all visible ones are started with, if it is the same.
    fn agreed_size(&self) -> Option<u16> {
        let ours = self.config.declared;
        self.peers.values().all(|peer| peer.hello.configured == ours).then_some(ours)
    }

    /// Counts each replica once, if their number comes from the list of peers.
    async fn count_listed(
        &mut self,
        responses: &[(Address, Hello, Option<HeldState>)],
    ) -> Result<(), DriverError> {
        if self.config.size_source == SizeSource::Given {
            return Ok(());
        }
        let listed: BTreeMap<_, _> = responses
            .iter()
            .filter(|(address, ..)| self.shared.links.book().is_named(address))
            .map(|(address, hello, _)| (address, (&hello.status.name, hello.status.disk)))
            .collect();
        let mut addresses = self.config.declared + self.aliases.count();
        let is_listed = listed.values().any(|&(_, disk)| disk == self.disk());
        if is_listed && self.config.size_source == SizeSource::ListedAndOwn {
            (self.config.size_source, addresses) = (SizeSource::Listed, addresses - 1);
        }
        self.aliases.observe(&listed);
        let replicas = addresses - self.aliases.count();
        if std::mem::replace(&mut self.config.declared, replicas) != replicas {
            tracing::info!(
                replicas,
                "the list of peers names a replica in another way, or twice; each counts once"
            );
            self.step(FormingEvent::Counted(replicas)).await?;
        }
        Ok(())
    }

    /// Says so if `address` leads to the same replica as another configured address.
    fn is_known_elsewhere(&self, hello: &Hello, address: &Address) -> Option<String> {
        let name = &hello.status.name;
        let known = self.peers.get(name)?;
        let other = known.address.as_ref()?;
        let book = self.shared.links.book();
        let is_same = known.hello.status.disk == hello.status.disk;
        (is_same && book.is_named(address) && book.is_named(other))
            .then(|| format!("{name} answers there, and at {other}"))
    }

    async fn on_command(&mut self, command: DriverCommand) -> Result<(), DriverError> {
        match command {
            DriverCommand::Probed(hello) => {
                let (now, name) = (self.now(), hello.status.name.clone());
                if hello.status.disk != self.disk() {
                    self.shared.links.book().reported(now, name.clone(), hello.advertised.clone());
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
    async fn step(&mut self, event: FormingEvent) -> Result<Option<OfferAnswer>, DriverError> {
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
            let asking = async {
                shared.links.ask(shared.links.destination(&name)?, &question, timeout).await
            };
            let answer = match asking.await {
                Ok(WireAnswer::Offer(answer)) => Some(answer),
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

    /// A round of probes: every known address, all at once.
    fn probe_peers(&self) -> BoxFuture<'static, ProbeOutcome> {
        let (shared, now) = (Arc::clone(&self.shared), self.now());
        let resolve = Arc::clone(&self.config.resolve);
        let name = match &self.config.peers {
            Some(Peers::Named(name)) => Some(name.clone()),
            Some(Peers::Listed(_)) | None => None,
        };
        async move {
            let timeout = shared.timing.answer;
            if let Some(name) = name {
                let resolved = tokio::time::timeout(timeout, resolve.resolve(&name)).await;
                match resolved {
                    Ok(Ok(addresses)) => shared.links.book().resolved(addresses),
                    Ok(Err(fault)) => tracing::debug!(%name, %fault, "cannot resolve the peers"),
                    Err(_) => tracing::debug!(%name, "cannot resolve the peers in time"),
                }
            }
            let addresses = shared.links.book().to_probe(now);
            let probes = addresses.into_iter().map(|address| shared.probe(address, timeout));
            let mut outcome = ProbeOutcome::default();
            for (address, answer) in join_all(probes).await {
                let fault = match answer {
                    Ok((hello, held)) => {
                        outcome.responses.push((address, hello, held));
                        continue;
                    }
                    Err(fault) => fault,
                };
                tracing::trace!(%address, %fault, "no response to a probe");
                if shared.links.book().is_named(&address) {
                    let (address, why) = (address.clone(), fault.reason());
                    outcome.silent.push(SilentAddress { address, why });
                }
                if let LinkError::Vacant { .. } = fault {
                    outcome.vacant.insert(address);
                }
            }
            outcome
        }
        .boxed()
    }
}

impl SharedCluster {
    /// Asks the replica at `address` for its status, and for its state if it is of another cluster.
    async fn probe(
        &self,
        address: Address,
        timeout: Duration,
    ) -> (Address, Result<(Hello, Option<HeldState>), LinkError>) {
        let question = WireQuestion::Hello(Box::new(Hello::clone(&self.hello.load())));
        let to = Destination { address: address.clone(), name: None };
        let hello = match self.links.ask(to.clone(), &question, timeout).await {
            Ok(WireAnswer::Hello(hello)) => *hello,
            Ok(_) => return (address, Err(unexpected("hello"))),
            Err(fault) => return (address, Err(fault)),
        };
        let clusters = self.hello.load().status.cluster().zip(hello.status.cluster());
        let is_elsewhere = clusters.is_some_and(|(ours, theirs)| ours != theirs);
        let held = if is_elsewhere { self.ask_for_state(to, timeout).await } else { None };
        (address, Ok((hello, held)))
    }

    /// `None` from a replica without state, or of a version that does not know the question.
    async fn ask_for_state(&self, to: Destination, timeout: Duration) -> Option<HeldState> {
        match self.links.ask(to, &WireQuestion::Held, timeout).await {
            Ok(WireAnswer::Held(held)) => held,
            Ok(_) => None,
            Err(fault) => {
                tracing::debug!(%fault, "cannot compare the state of another cluster");
                None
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
