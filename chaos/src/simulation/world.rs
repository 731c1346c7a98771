//! The state of a simulation run, and the loop that advances time, sends requests and checks the
//! invariants.
//!
//! A side is a group of replicas that reach each other, and a load is an endpoint's scraped
//! metrics. A replica lists an endpoint if its discovery reports it. `memberships` counts the
//! (block, endpoint) pairs in a prefix index, and `declared` is the configured cluster size. Ids
//! such as C6 refer to `crate::invariants::ALL`.

use std::{collections::BTreeMap, net::SocketAddr, ops::Range, pin::pin, time::Duration};

use convoy_picking::endpoints::DiscoveredEndpoint;
use convoy_raft::state_machine::ClusterInfo;
use convoy_simulation::{DiskFaults, are_one_cluster, describe, last_applied};
use futures_util::future;
use tokio::time::Instant;

use super::{
    engines::Engine,
    gateway::Gateway,
    replica::{HANDOVER_TIMEOUT, SimulatedEnv, SimulatedReplica},
    scenario::Scenario,
    traffic::{ClientRequest, ClientTraffic},
};
use crate::invariants::{
    AppliedState, Checker, ClusterObservation, EndpointObservation, Limits, ReplicaObservation,
    Reply, ReplyOutcome, SideObservation, Verdict,
};

/// How long convergence may take. It covers waiting for a leader, retrying a disk, and rejoining.
pub(super) const CONVERGE_TIMEOUT: Duration = Duration::from_secs(150);

/// The time between two steps of the loop.
const STEP: Duration = Duration::from_millis(20);

/// The step during overload. It is short, so that dispatched requests proceed at once.
const OVERLOAD_STEP: Duration = Duration::from_millis(2);

/// The number of steps between two observations.
const STEPS_PER_OBSERVATION: u32 = 5;

/// A replica serves once it has caught up, or after this time at the latest.
const READY_AFTER: Duration = Duration::from_secs(5);

pub(super) struct ClusterSimulation {
    pub(super) env: SimulatedEnv,
    pub(super) replicas: Vec<SimulatedReplica>,
    pub(super) random: fastrand::Rng,
    pub(super) traffic: ClientTraffic,
    checker: Checker,
    /// The run's events, with their times since the start.
    pub(super) journal: Vec<(Duration, String)>,
    pub(super) faults: u64,
    pub(super) disks_lost: usize,
    pub(super) began_at: Instant,
    /// The unreachable model servers, and since when they are.
    pub(super) unreachable: BTreeMap<SocketAddr, Instant>,
    /// Whether the overload phase is running. It replaces the background traffic.
    pub(super) is_overloaded: bool,
    /// Whether traffic continues during a replica's handover.
    pub(super) serves_while_stopping: bool,
    pub(super) scenario: Scenario,
    /// The replica whose host is frozen.
    pub(super) frozen: Option<usize>,
    /// The sides of the partition during overload. Empty until the replicas have had time to notice
    /// a change.
    pub(super) sides: Vec<Vec<usize>>,
    /// Dispatched requests by tenant.
    pub(super) served: BTreeMap<&'static str, u32>,
    steps: u32,
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub id: &'static str,
    pub detail: String,
    pub at: Duration,
}

impl ClusterSimulation {
    pub(super) fn new(
        env: SimulatedEnv,
        replicas: Vec<SimulatedReplica>,
        limits: &Limits,
        scenario: Scenario,
        random: fastrand::Rng,
    ) -> Self {
        Self {
            env,
            replicas,
            random,
            traffic: ClientTraffic::default(),
            checker: Checker::new(*limits),
            journal: Vec::new(),
            faults: 0,
            disks_lost: 0,
            began_at: Instant::now(),
            unreachable: BTreeMap::new(),
            is_overloaded: false,
            serves_while_stopping: false,
            scenario,
            frozen: None,
            sides: Vec::new(),
            served: BTreeMap::new(),
            steps: 0,
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.began_at.elapsed()
    }

    /// Adds an event to the journal and the log.
    pub(super) fn note(&mut self, event: String) {
        let now = self.now();
        tracing::info!(at_s = now.as_secs_f64(), "{event}");
        self.journal.push((now, event));
    }

    /// Adds the current time to a violation.
    pub(super) fn check(&self, verdict: Verdict) -> Result<(), Violation> {
        verdict.map_err(|(id, detail)| Violation { id, detail, at: self.now() })
    }

    /// Advances simulated time under traffic, and checks the invariants along the way.
    pub(super) async fn advance(&mut self, time: Duration) -> Result<(), Violation> {
        let deadline = Instant::now() + time;
        while Instant::now() < deadline {
            tokio::time::sleep(if self.is_overloaded { OVERLOAD_STEP } else { STEP }).await;
            self.end_responses()?;
            self.poll_queues()?;
            if !self.is_overloaded && self.random.u8(..4) == 0 {
                let request = self.traffic.request(&mut self.random);
                self.send(&request)?;
            }
            self.steps += 1;
            if self.steps.is_multiple_of(STEPS_PER_OBSERVATION) {
                if self.disks_lost > 0 && self.has_converged() {
                    self.disks_lost = 0;
                }
                self.excuse_unindexed_endpoints();
                let observation = self.observe().await;
                let verdict = self.checker.on_observation(&observation);
                self.check(verdict)?;
            }
        }
        Ok(())
    }

    /// Advances time until `condition` holds. Returns how long that took, or `None` after
    /// `timeout`.
    pub(super) async fn advance_until(
        &mut self,
        timeout: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<Option<Duration>, Violation> {
        let since = Instant::now();
        while !condition(self) {
            if since.elapsed() > timeout {
                return Ok(None);
            }
            self.advance(STEPS_PER_OBSERVATION * STEP).await?;
        }
        Ok(Some(since.elapsed()))
    }

    /// Advances time until the replicas have converged.
    pub(super) async fn converge(&mut self) -> Result<(), Violation> {
        match self.advance_until(CONVERGE_TIMEOUT, Self::has_converged).await? {
            Some(_) => Ok(()),
            None => Err(Violation { id: "C6", detail: self.describe_replicas(), at: self.now() }),
        }
    }

    fn end_responses(&mut self) -> Result<(), Violation> {
        let (at, mut all) = (self.now(), Vec::new());
        for (index, replica) in self.replicas.iter_mut().enumerate() {
            let Some(running) = &mut replica.running else { continue };
            if self.frozen == Some(index) {
                continue;
            }
            let ended = running.gateway.finish_due_responses();
            let ended = ended.map_err(|detail| Violation { id: "A3", detail, at })?;
            all.extend(ended);
        }
        self.finish_requests(all);
        Ok(())
    }

    /// Sends a request through a random replica that serves.
    pub(super) fn send(&mut self, request: &ClientRequest) -> Result<(), Violation> {
        let serving: Vec<_> =
            (0..self.replicas.len()).filter(|&index| self.serves(index)).collect();
        match self.random.choice(serving) {
            Some(index) => self.send_through(index, request),
            None => Ok(()),
        }
    }

    /// Sends a request through the given replica, if it is running.
    pub(super) fn send_through(
        &mut self,
        index: usize,
        request: &ClientRequest,
    ) -> Result<(), Violation> {
        let Some(running) = &mut self.replicas[index].running else { return Ok(()) };
        match running.gateway.send(request) {
            Some(outcome) => self.on_reply(index, request, outcome),
            None => Ok(()),
        }
    }

    /// Handles the requests that have left a replica's queue.
    fn poll_queues(&mut self) -> Result<(), Violation> {
        let mut all = Vec::new();
        for (index, replica) in self.replicas.iter_mut().enumerate() {
            let Some(running) = &mut replica.running else { continue };
            let ended = running.gateway.poll_queues();
            all.extend(ended.into_iter().map(|(request, outcome)| (index, request, outcome)));
        }
        // Check them only after polling all replicas, so that whatever is still queued really has
        // no reply yet.
        all.into_iter()
            .try_for_each(|(index, request, outcome)| self.on_reply(index, &request, outcome))
    }

    fn on_reply(
        &mut self,
        index: usize,
        request: &ClientRequest,
        outcome: ReplyOutcome,
    ) -> Result<(), Violation> {
        let (at, replica) = (self.now(), &self.replicas[index]);
        let Some(running) = &replica.running else { return Ok(()) };
        let candidates = replica.pool.candidates().unwrap_or_else(|| {
            let view = running.service.view.load();
            let ready = view.members.iter().filter(|member| member.ready);
            ready.map(|member| member.endpoint.key.address).collect()
        });
        if let ReplyOutcome::Picked(endpoint) = outcome {
            self.env.engines.change(endpoint, |engine| engine.running += 1);
            self.traffic.sighted(request.prompt.clone(), endpoint, (index, running.started_at), at);
            *self.served.entry(request.tenant).or_default() += 1;
        }
        self.traffic.count(&outcome);
        let replica = replica.name.clone();
        let (pool_had_capacity, unreachable_for) =
            (self.had_capacity(index), self.unreachable_for(index, &outcome));
        let reply = Reply { replica, outcome, candidates, pool_had_capacity, unreachable_for };
        if !request.is_urgent && matches!(reply.outcome, ReplyOutcome::Picked(_)) {
            self.mark_overtaken(index);
        }
        self.check(self.checker.on_reply(&reply))
    }

    /// Marks the urgent requests queued on this replica's side of the partition as overtaken.
    fn mark_overtaken(&mut self, index: usize) {
        for side in self.sides.iter().filter(|side| side.contains(&index)) {
            for &other in side {
                if let Some(running) = &mut self.replicas[other].running {
                    running.gateway.overtake();
                }
            }
        }
    }

    /// An endpoint enters the index only once the leader lists it, so earlier sightings of it may
    /// be dropped.
    fn excuse_unindexed_endpoints(&mut self) {
        let now = self.now();
        for leader in self.replicas.iter().filter(|replica| replica.leads()) {
            let Some(state) = leader.running.as_ref().and_then(|it| it.log.published()) else {
                continue;
            };
            let listed = leader.pool.get();
            for Engine { address, .. } in &*self.env.engines.lock() {
                let is_listed = listed.iter().any(|it| it.key.address == *address);
                if !is_listed && !state.endpoints.contains_key(address) {
                    self.traffic.disturbed(*address, now);
                }
            }
        }
    }

    fn serves(&self, index: usize) -> bool {
        let running = self.replicas[index].running.as_ref();
        let is_ready = running.is_some_and(|running| {
            running.log.is_ready() || running.started_at.elapsed() >= READY_AFTER
        });
        is_ready && self.frozen != Some(index)
    }

    async fn observe(&self) -> ClusterObservation {
        let mut replicas = Vec::new();
        for replica in &self.replicas {
            let Some(running) = &replica.running else { continue };
            let mut observation = ReplicaObservation {
                name: replica.name.clone(),
                has_exited: running.has_ended(),
                longest_wait: running.gateway.longest_wait(),
                overtaken_for: running.gateway.overtaken_for(),
                uptime: running.started_at.elapsed(),
                has_leader: running.log.view().has_leader,
                is_standalone: !replica.has_peers
                    && running.log.location().problem().is_none()
                    && self.env.disks.faults(&replica.directory) == DiskFaults::default(),
                ..ReplicaObservation::default()
            };
            if let Some(applier) = running.log.applier()
                && let Ok((Some(position), digest)) = applier.digest().await
            {
                let published = applier.reader().load();
                let cluster = published.metadata.cluster.as_ref();
                observation.generation = cluster.map(|cluster| cluster.generation.to_string());
                observation.resumes = cluster.and_then(resumed);
                let entry = (position.term, position.leader);
                let (index, digest) = (position.index, digest.0);
                observation.applied = Some(AppliedState { index, entry, digest });
                observation.memberships = published.reader.statistics().memberships;
            }
            let (view, now) = (running.service.view.load(), convoy_runtime::clock::now());
            let endpoint = |member: &convoy_picking::endpoints::Member| {
                let address = member.endpoint.key.address;
                let unreachable_for =
                    self.unreachable.get(&address).map_or(Duration::ZERO, Instant::elapsed);
                let has_load = member.load(now, self.checker.limits.load_age_max).is_some();
                EndpointObservation { address, has_load, unreachable_for }
            };
            observation.endpoints = view.members.iter().map(endpoint).collect();
            replicas.push(observation);
        }
        let lost_majority = self.replicas.len() <= 2 * self.disks_lost;
        let sides = self.sides.iter().map(|side| self.observe_side(side)).collect();
        let lost_any = self.disks_lost > 0;
        ClusterObservation { at: self.now(), replicas, lost_any, lost_majority, sides }
    }

    /// How long the picked endpoint has been unreachable. Zero if the replica had no alternative
    /// with a known load, if it has seen the endpoint respond, or if flow control is on.
    fn unreachable_for(&self, index: usize, outcome: &ReplyOutcome) -> Duration {
        let (ReplyOutcome::Picked(picked), Some(running)) =
            (outcome, &self.replicas[index].running)
        else {
            return Duration::ZERO;
        };
        let (view, now) = (running.service.view.load(), convoy_runtime::clock::now());
        let mut others = view.members.iter().filter(|other| other.ready);
        // An alternative does not count if it has just become unreachable, which the replica may
        // already know, if it has requests, or if its circuit breaker is still open.
        let knows_another = others.any(|other| {
            let address = other.endpoint.key.address;
            address != *picked
                && other.load(now, self.checker.limits.load_age_max).is_some()
                && other.endpoint.state.load.in_flight().requests == 0
                && !self.unreachable.contains_key(&address)
                && other.endpoint.state.breaker.allows(now)
        });
        let unreachable_for = self.unreachable.get(picked).map_or(Duration::ZERO, Instant::elapsed);
        // With flow control, the picked endpoint may be the only one with capacity.
        let is_free_to_choose = knows_another && self.env.capacity_per_server.is_none();
        // The simulated gateway sends responses even for an endpoint that cannot be scraped.
        let has_responded = view.members.iter().any(|member| {
            let endpoint = &member.endpoint;
            endpoint.key.address == *picked && endpoint.state.latency.silence_s(now).is_some()
        });
        if is_free_to_choose && !has_responded { unreachable_for } else { Duration::ZERO }
    }

    /// Whether the pool clearly has capacity for a request through this replica. With flow control
    /// that is known only while `sides` is set.
    fn had_capacity(&self, index: usize) -> bool {
        let mut sides = self.sides.iter().filter(|side| side.contains(&index));
        self.env.capacity_per_server.is_none()
            || sides.any(|side| self.observe_side(side).is_mostly_free())
    }

    /// How much of the pool's capacity one side of a partition uses.
    fn observe_side(&self, side: &[usize]) -> SideObservation {
        let running = side.iter().filter_map(|&index| self.replicas[index].running.as_ref());
        let gateways = running.map(|running| &running.gateway);
        let servers = self.env.engines.lock().len();
        SideObservation {
            replicas: side.len(),
            running: gateways.clone().count(),
            cluster_size: self.replicas.len(),
            queued: gateways.clone().map(Gateway::queued).sum(),
            in_flight: gateways.map(Gateway::in_flight).sum(),
            capacity: self.env.capacity_per_server.unwrap_or(usize::MAX).saturating_mul(servers),
        }
    }

    /// The endpoint list as it is without faults.
    pub(super) fn listed(&self) -> Vec<DiscoveredEndpoint> {
        self.env.engines.lock().iter().map(Engine::listed).collect()
    }

    pub(super) async fn crash(&mut self, index: usize) {
        let aborted = self.replicas[index].crash(&self.env, &mut self.random).await;
        self.finish_requests(aborted);
    }

    /// Shuts down these replicas gracefully, all at the same time. They first hand over their Raft
    /// roles.
    pub(super) async fn stop(&mut self, range: Range<usize>) -> Result<(), Violation> {
        let running = self.replicas[range.clone()].iter().filter_map(|it| it.running.as_ref());
        let logs: Vec<_> = running.map(|running| running.log.clone()).collect();
        if !logs.is_empty() {
            let leaving = logs.iter().map(|log| log.leave(HANDOVER_TIMEOUT));
            let mut leaving = pin!(future::join_all(leaving));
            while self.serves_while_stopping {
                tokio::select! {
                    biased;
                    _ = &mut leaving => break,
                    passed = self.advance(STEP) => passed?,
                }
            }
            if !self.serves_while_stopping {
                leaving.await;
            }
        }
        for index in range {
            let running = self.replicas[index].running.as_ref();
            if let Some(queue) = running.and_then(|running| running.service.queue.as_ref()) {
                // A real process closes its queue once gateways stop sending. The peers then take
                // over its share of the capacity.
                queue.close();
                tokio::time::sleep(STEP).await;
            }
            let aborted = self.replicas[index].stop(&self.env).await;
            self.finish_requests(aborted);
        }
        Ok(())
    }

    /// Decrements the running requests of these model servers.
    fn finish_requests(&self, endpoints: Vec<SocketAddr>) {
        for endpoint in endpoints {
            let ended = |engine: &mut Engine| engine.running = engine.running.saturating_sub(1);
            self.env.engines.change(endpoint, ended);
        }
    }

    /// Whether all replicas are running, form one Raft group with the right number of voters, and
    /// have applied the same entries.
    pub(super) fn has_converged(&self) -> bool {
        let views: Vec<_> = self.replicas.iter().map(SimulatedReplica::view).collect();
        let Some(views) = views.into_iter().collect::<Option<Vec<_>>>() else { return false };
        let last = views.iter().map(|view| view.last).max();
        let applied =
            |replica: &SimulatedReplica| last_applied(replica.running.as_ref()?.log.published());
        let is_persistent = |replica: &SimulatedReplica| {
            let running = replica.running.as_ref();
            running.is_some_and(|running| running.log.location().problem().is_none())
        };
        are_one_cluster(&views, views.len())
            && self
                .replicas
                .iter()
                .all(|replica| applied(replica) >= last && is_persistent(replica))
    }

    /// Whether the replicas have converged and know the cluster's size.
    pub(super) fn has_recovered(&self) -> bool {
        let mut views = self.replicas.iter().filter_map(SimulatedReplica::view);
        self.has_converged() && views.all(|view| usize::from(view.declared) == self.replicas.len())
    }

    /// Describes each replica's view of the cluster.
    pub(super) fn describe_replicas(&self) -> String {
        let descriptions = self.replicas.iter().map(|replica| {
            let Some(running) = &replica.running else {
                return format!("{} is down", replica.name);
            };
            let view = describe(&running.log.view(), last_applied(running.log.published()));
            format!(
                "{}: {view}, storage problem {:?}",
                replica.name,
                running.log.location().problem()
            )
        });
        descriptions.collect::<Vec<_>>().join("; ")
    }

    /// Whether every replica knows the load of every endpoint.
    pub(super) fn knows_loads(&self) -> bool {
        let servers = self.env.engines.lock().len();
        let mut running = self.replicas.iter().filter(|replica| replica.running.is_some());
        running.all(|replica| replica.knows_loads(servers, self.checker.limits.load_age_max))
    }
}

/// If a sole voter started this generation by restarting: the previous generation, and the last
/// index carried over from it. A cluster's lineage is the list of its earlier generations.
fn resumed(cluster: &ClusterInfo) -> Option<(String, u64)> {
    let parent = cluster.lineage.parent()?;
    // Quorum recovery raises the generation's number, and a restart does not.
    let is_restart = parent.generation.number >= cluster.generation.number;
    is_restart.then(|| (parent.generation.to_string(), parent.last))
}
