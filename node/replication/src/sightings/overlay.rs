//! The overlay actor: the single writer of this replica's index of recent sightings.
//! [`convoy_prefix_index::Overlay`] describes the data structure. A *withdrawal* undoes a sighting
//! whose prompt was never prefilled. The *view* has the discovered endpoints (`members`), and a
//! *slot* is an endpoint's small number in the pool or in one index. `log` is the replicated index,
//! or in `paths` the Raft log. A *scheme* is a numbered set of hash parameters, and `details` are a
//! sighting's fields, such as its endpoint, chains and time.
//!
//! The actor receives local sightings, their withdrawals and the peers' hints through bounded
//! mailboxes, and forwards the local ones to the peers. It polls the pool's view and the Raft
//! state, and publishes both indexes for picks, along with the hash parameters and each endpoint's
//! slots.
//!
//! A sighting stays after it is replicated, until LRU eviction or a TTL of ten minutes removes it.
//! A block in both indexes counts once, so removing it earlier would only cost CPU time.
//!
//! After a restart the overlay is empty. Until then, picks keep reading the last published one.

mod index;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use convoy_picking::{
    endpoints::{Member, PoolEndpoint, View},
    scheduling::tie_break::URGENT_BLOCKS,
    settings::TOKEN_BYTES,
};
use convoy_prefix_index::{
    BlockHash, HashParams, Incarnation, Parameters, Refusal, SIGHTED_BLOCKS_MAX, Sighted, Stamp,
    Statistics,
};
use convoy_runtime::{clock, mailbox::Envelope};
use convoy_serving::prefix::{
    DropReason, HashScheme, IndexSlot, IndexSource, PublishedIndexes, Sighting, Withdrawn,
};
use convoy_supervision::{ChildSpec, Inbox, RestartPolicy, inbox, rewire};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use smallvec::SmallVec;

use self::index::OverlayIndex;
use super::{
    RETRIES_MAX, ReplicatedIndex, SightingPaths,
    delta_policy::DeltaPolicy,
    hints::{self, Delta, DeltaKind, Received, Withdrawal},
};
use crate::cluster::ObservedIncarnation;

/// How often the view and the Raft state are polled for membership and cache sizes. The delay is
/// harmless: a new endpoint is also noticed at its first sighting, and picks never see a removed
/// one.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long hints are batched before they are sent.
const HINT_DELAY: Duration = Duration::from_millis(5);

/// The TTL of a sighting. By then it is long replicated, unless there was no leader all that time.
const SIGHTING_TTL: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug)]
struct OverlayActor;

#[derive(Debug)]
enum OverlayMessage {
    /// A request was sent to an endpoint.
    Sighted(Envelope<Sighting>),
    /// The endpoint never prefilled the prompt.
    Withdrawn(Envelope<Withdrawn>),
    /// Another replica sent hints.
    Hinted(Envelope<Bytes>),
    /// The timer for polling the view and the Raft state.
    Check,
    /// The timer for sending the batched hints.
    SendHints,
}

pub(super) fn child(paths: SightingPaths, policy: RestartPolicy) -> ChildSpec {
    let (sightings, hints) = (paths.prefixes.mailbox.clone(), paths.hints.clone());
    let withdrawals = paths.prefixes.withdrawals.clone();
    ChildSpec::actor("overlay", policy, OverlayActor, paths, move |overlay| {
        rewire(&sightings, overlay.clone(), OverlayMessage::Sighted);
        rewire(&withdrawals, overlay.clone(), OverlayMessage::Withdrawn);
        rewire(&hints, overlay, OverlayMessage::Hinted);
    })
}

impl Actor for OverlayActor {
    type Msg = OverlayMessage;
    type State = OverlayState;
    type Arguments = SightingPaths;

    async fn pre_start(
        &self,
        myself: ActorRef<OverlayMessage>,
        paths: SightingPaths,
    ) -> Result<OverlayState, ActorProcessingErr> {
        let mut state = OverlayState::new(paths, clock::now());
        state.check(clock::now());
        state.publish();
        myself.send_after(CHECK_INTERVAL, || OverlayMessage::Check);
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<OverlayMessage>,
        msg: OverlayMessage,
        state: &mut OverlayState,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            OverlayMessage::Sighted(sighting) => {
                // A conversation's next prompt extends the previous response, so that comes first.
                state.drain_responses(&myself).await;
                let added = state.sighted(&sighting.body).await;
                if state.forward(&sighting.body, &myself) {
                    state.hints_since.get_or_insert(sighting.body.details().made_at);
                }
                if added >= URGENT_BLOCKS {
                    state.send_hints();
                }
            }
            OverlayMessage::Withdrawn(withdrawn) => state.withdrawn(&withdrawn.body),
            OverlayMessage::Hinted(hints) => {
                if state.hinted(&hints.body).await {
                    state.send_hints();
                }
            }
            OverlayMessage::Check => {
                state.drain_responses(&myself).await;
                state.check(clock::now());
                // Rescheduled only now, so that checks cannot pile up behind sightings.
                myself.send_after(CHECK_INTERVAL, || OverlayMessage::Check);
            }
            OverlayMessage::SendHints => state.send_hints(),
        }
        Ok(())
    }
}

#[derive(Debug)]
struct OverlayState {
    index: OverlayIndex,
    scheme: HashScheme,
    log: Option<ReplicatedIndex>,
    paths: SightingPaths,
    /// Sightings of completed responses. They wait for the next prompt or check, because waking
    /// this thread costs more than a pick, and the prompt already leads to the same endpoint.
    responses: Inbox<Sighting>,
    started_at: Instant,
    /// The view that the index was last synchronized with.
    synced_view: Arc<View>,
    /// The incarnations of its endpoints.
    observed: BTreeMap<SocketAddr, ObservedIncarnation>,
    hints: hints::HintBatch,
    delta_policy: DeltaPolicy,
    /// The time of the oldest pick in `hints`.
    hints_since: Option<Instant>,
    /// The replicated index's statistics at the last check.
    log_statistics: Statistics,
    /// Blocks applied since the last yield to other tasks of this thread.
    blocks_since_yield: usize,
}

impl OverlayState {
    fn new(paths: SightingPaths, started_at: Instant) -> Self {
        let scheme = paths.prefixes.published.load().scheme.clone();
        Self {
            index: empty_index(&paths, &scheme),
            scheme,
            log: None,
            responses: inbox(&paths.prefixes.responses),
            paths,
            started_at,
            synced_view: Arc::default(),
            observed: BTreeMap::new(),
            hints: hints::HintBatch::default(),
            delta_policy: DeltaPolicy::default(),
            hints_since: None,
            log_statistics: Statistics::default(),
            blocks_since_yield: 0,
        }
    }

    /// Adds the queued response sightings to the index and the hints. Any that arrive meanwhile
    /// wait for the next call.
    async fn drain_responses(&mut self, myself: &ActorRef<OverlayMessage>) {
        for _ in 0..self.responses.len() {
            let Ok(response) = self.responses.try_recv() else { return };
            self.sighted(&response.body).await;
            self.forward(&response.body, myself);
        }
    }

    /// Adds a sighting to the index, and only then removes it from the list of latest sightings, so
    /// that a pick always finds it in one of the two. Returns the number of new blocks.
    async fn sighted(&mut self, sighting: &Sighting) -> u64 {
        let (details, mut added) = (sighting.details(), 0);
        if !self.index.knows(&details.endpoint) {
            self.sync_view();
        }
        if details.chains().scheme() != self.scheme.number {
            self.paths.metrics.dropped(DropReason::Renamed);
        } else if self.index.knows(&details.endpoint) {
            let stamp = self.stamp(details.made_at);
            let mut by_chain = SmallVec::new();
            for chain in details.chains().iter() {
                let blocks = self.add_chain(&details.endpoint, chain, stamp).await;
                let cached = self.index.fitting(&details.endpoint, chain).len() as u64;
                by_chain.push(u32::try_from(cached.saturating_sub(blocks)).unwrap_or(u32::MAX));
                added += blocks;
            }
            // Cannot fail, since a sighting is added only once.
            drop(details.cached_before.set(by_chain));
        } else {
            self.paths.metrics.dropped(DropReason::EndpointLeft);
        }
        self.paths.prefixes.latest.remove(sighting);
        added
    }

    /// Adds a sighting to the next hint batch. Returns false if it is stale or there are no peers.
    fn forward(&mut self, sighting: &Sighting, myself: &ActorRef<OverlayMessage>) -> bool {
        let details = sighting.details();
        if details.chains().scheme() != self.scheme.number || !self.index.knows(&details.endpoint) {
            return false;
        }
        if self.paths.log.links().is_none() {
            return false;
        }
        let was_empty = self.hints.is_empty();
        self.add_hints(sighting);
        let full = self.hints.take_full();
        self.send(&full);
        if was_empty && let Some(links) = self.paths.log.links() {
            links.expect_hints();
            myself.send_after(HINT_DELAY, || OverlayMessage::SendHints);
        }
        true
    }

    /// Encodes a sighting that the index has, without the blocks that the peers have already.
    fn add_hints(&mut self, sighting: &Sighting) {
        let details = sighting.details();
        let address = details.endpoint.key.address;
        let incarnation = self.incarnation(address);
        let cached_before = details.cached_before.get().into_iter().flatten();
        for (chain, &known) in details.chains().iter().zip(cached_before) {
            let chain = self.index.fitting(&details.endpoint, chain);
            let omitted = self.delta_policy.omitted(chain, known as usize);
            self.hints.add(address, incarnation, chain, omitted);
        }
    }

    fn send_hints(&mut self) {
        let waiting = self.hints.take();
        self.send(&waiting);
        if let Some(since) = self.hints_since.take() {
            self.paths.metrics.hinted(clock::now().saturating_duration_since(since));
        }
    }

    fn send(&self, batches: &[Bytes]) {
        if let Some(links) = self.paths.log.links() {
            for batch in batches {
                links.hint(batch);
            }
        }
    }

    /// Applies a peer's batch of hints, or its withdrawal. Returns whether it has added the report
    /// of a missing base to the outgoing hints.
    async fn hinted(&mut self, batch: &[u8]) -> bool {
        if let Some(Withdrawal { sighted, cached_before }) = Withdrawal::read(batch) {
            if let Some(endpoint) = self.resolve(sighted.address, sighted.incarnation) {
                self.index.withdraw(&endpoint, &sighted.chain, cached_before);
            }
            return false;
        }
        let now = clock::now();
        let stamp = self.stamp(now);
        let Received { hints, deltas } = hints::read(batch);
        if deltas.is_none() {
            self.delta_policy.on_older_peer(now);
        }
        for hints::Hint { address, incarnation, chain } in hints {
            self.delta_policy.on_hinted(0, &chain);
            if let Some(endpoint) = self.resolve(address, incarnation) {
                if let Some(&end) = chain.last() {
                    self.paths.prefixes.last_uses.used(end, endpoint.slot, now);
                }
                self.add_chain(&endpoint, &chain, stamp).await;
            }
        }
        let mut has_report = false;
        for delta in deltas.into_iter().flatten() {
            if self.apply_delta(&delta, now).await == Err(Refusal::MissingBase) {
                let report = Delta { kind: DeltaKind::MissingBase, blocks: Vec::new(), ..delta };
                self.hints.add_delta(&report);
                has_report = true;
            }
        }
        has_report
    }

    async fn apply_delta(&mut self, delta: &Delta, now: Instant) -> Result<(), Refusal> {
        let Some(endpoint) = self.resolve(delta.address, delta.incarnation) else { return Ok(()) };
        let &Delta { base, ref blocks, .. } = delta;
        self.yield_if_due(blocks.len()).await;
        match delta.kind {
            DeltaKind::MissingBase => self.delta_policy.on_missing(base, now),
            DeltaKind::Withdrawn => self.index.withdraw_end(&endpoint, blocks),
            DeltaKind::Sighted => {
                self.delta_policy.on_hinted(base.depth, blocks);
                let end = blocks.last().copied().unwrap_or(base.block);
                self.paths.prefixes.last_uses.used(end, endpoint.slot, now);
                for _ in 0..RETRIES_MAX {
                    let outcome = self.index.extend(&endpoint, base, blocks, self.stamp(now));
                    self.record_commands();
                    if outcome != Err(Refusal::Shrinking) {
                        return outcome;
                    }
                    self.yield_if_due(SIGHTED_BLOCKS_MAX).await;
                }
            }
        }
        Ok(())
    }

    /// Undoes a local sighting, and sends the withdrawal to the peers.
    fn withdrawn(&mut self, Withdrawn(sighting): &Withdrawn) {
        let details = sighting.details();
        let Some(cached_before) = details.cached_before.get() else { return };
        // The peers must receive the hint before its withdrawal.
        self.send_hints();
        let address = details.endpoint.key.address;
        for (chain, &cached_before) in details.chains().iter().zip(cached_before) {
            self.index.withdraw(&details.endpoint, chain, cached_before);
            let incarnation = self.incarnation(address);
            let sighted = hints::Hint { address, incarnation, chain: chain.to_vec() };
            self.send(&Withdrawal { sighted, cached_before }.batches());
        }
    }

    /// Resolves a hint's endpoint, if this replica knows the same incarnation.
    fn resolve(
        &self,
        address: SocketAddr,
        incarnation: Option<Incarnation>,
    ) -> Option<Arc<PoolEndpoint>> {
        let observed = self.observed.get(&address)?;
        let is_same = incarnation.is_none_or(|incarnation| observed.may_be(incarnation));
        is_same.then(|| self.index.at(address)).flatten()
    }

    /// The incarnation of the endpoint at `address`, as other replicas know it.
    fn incarnation(&self, address: SocketAddr) -> Option<Incarnation> {
        self.observed.get(&address)?.incarnation()
    }

    /// Never 0, which is the stamp of withdrawn blocks.
    fn stamp(&self, at: Instant) -> Stamp {
        let age = at.saturating_duration_since(self.started_at);
        Stamp(u64::try_from(age.as_millis()).unwrap_or(u64::MAX).saturating_add(1))
    }

    /// Adds a chain in bounded parts. Returns the number of new blocks.
    async fn add_chain(
        &mut self,
        endpoint: &PoolEndpoint,
        chain: &[BlockHash],
        stamp: Stamp,
    ) -> u64 {
        let (mut applied, mut retries_left, mut added) = (0, RETRIES_MAX, 0);
        loop {
            let outcome = self.index.sighted(endpoint, chain, applied, stamp);
            added += self.record_commands();
            self.yield_if_due(chain.len()).await;
            match outcome {
                Sighted::Whole => return added,
                Sighted::Part(more) => applied = more,
                Sighted::AskAgain if retries_left == 0 => return added,
                Sighted::AskAgain => retries_left -= 1,
            }
        }
    }

    /// Yields to other tasks of this thread, such as the scrapers, after some thousand blocks.
    async fn yield_if_due(&mut self, blocks: usize) {
        self.blocks_since_yield += blocks;
        if self.blocks_since_yield >= SIGHTED_BLOCKS_MAX {
            self.blocks_since_yield = 0;
            tokio::task::yield_now().await;
        }
    }

    /// Synchronizes with the view and the Raft state, expires old sightings and updates the gauges.
    fn check(&mut self, now: Instant) {
        self.adopt_hash_params();
        self.sync_view();
        self.sync_log();
        let log = self.log.as_ref();
        let replicated_capacity = |member: &Member| {
            let (incarnation, logged) = log?.endpoints.get(&member.endpoint.key.address)?;
            ObservedIncarnation::of(member).may_be(*incarnation).then_some(logged.capacity_blocks)
        };
        let bytes_per_token = self.paths.view.token_lengths().bytes_per_token();
        self.index.resize(&self.synced_view, replicated_capacity, bytes_per_token, now);
        self.record_commands();
        self.measure_turnover();
        self.paths.prefixes.latest.expire(now);
        self.delta_policy.expire(now);
        if let Some(oldest) = now.checked_sub(SIGHTING_TTL) {
            self.index.expire(self.stamp(oldest));
        }
        let cached = self.index.reader().statistics();
        self.paths.metrics.set_overlay_stats(&cached);
        self.paths.metrics.pending(self.paths.prefixes.pending());
        if let Some(log) = &self.log {
            let cached = log.source.reader.statistics();
            self.paths.metrics.set_index_stats(&self.log_statistics, &cached);
            self.log_statistics = cached;
        }
    }

    /// Measures how long each endpoint takes to replace its cache, by the age of the chain that it
    /// evicts next.
    fn measure_turnover(&self) {
        let Some((log, published)) = self.log.as_ref().zip(self.paths.log.published()) else {
            return;
        };
        for Member { endpoint, .. } in &self.synced_view.members {
            let slot = log.source.slot(endpoint.slot);
            let cached = slot.and_then(|slot| log.source.reader.endpoint(slot));
            let turnover = cached.and_then(|cached| {
                let residence_ms = published.time.0.saturating_sub(cached.oldest?.0);
                let ms = residence_ms.saturating_mul(cached.capacity_blocks.into());
                ms.checked_div(cached.held_blocks).map(Duration::from_millis)
            });
            endpoint.state.cache.set_turnover(turnover);
        }
    }

    /// Adopts the Raft group's hash parameters if they differ, which empties the overlay.
    fn adopt_hash_params(&mut self) {
        let Some(published) = self.paths.log.published() else { return };
        let hash = &published.parameters.hash;
        if published.metadata.cluster.is_none() || self.scheme.is(hash) {
            return;
        }
        let settings = self.paths.prefixes.settings;
        if hash.block_bytes() != settings.block_bytes() {
            let (formed_with, configured) =
                (hash.block_bytes() / TOKEN_BYTES, settings.block_tokens);
            tracing::warn!(
                formed_with,
                configured,
                remedy = "to change it, stop all replicas and empty their data directories",
                "blockSizeTokens has no effect: the cluster keeps the block size that it was bootstrapped with"
            );
        }
        let number = self.scheme.number.wrapping_add(1);
        self.scheme = HashScheme { params: Arc::new(hash.clone()), number };
        self.index = empty_index(&self.paths, &self.scheme);
        (self.log, self.synced_view) = (None, Arc::default());
        self.hints = hints::HintBatch::default();
        self.publish();
    }

    /// Synchronizes the overlay's endpoints with the published view.
    fn sync_view(&mut self) {
        let view = self.paths.view.load_full();
        if Arc::ptr_eq(&view, &self.synced_view) {
            return;
        }
        self.index.release_slots();
        if self.index.sync(&view) {
            self.publish();
        }
        let observed =
            |member: &Member| (member.endpoint.key.address, ObservedIncarnation::of(member));
        self.observed = view.members.iter().map(observed).collect();
        self.synced_view = view;
        self.record_commands();
    }

    /// Maps the view's endpoints to their slots in the replicated index.
    fn sync_log(&mut self) {
        let Some(published) = self.paths.log.published() else { return };
        if published.metadata.cluster.is_none() {
            return;
        }
        let endpoints = &published.endpoints;
        let slot = |member: &Member| {
            let &(incarnation, logged) = endpoints.get(&member.endpoint.key.address)?;
            let is_same = ObservedIncarnation::of(member).may_be(incarnation);
            is_same.then(|| IndexSlot { slot: logged.slot, endpoint: Arc::clone(&member.endpoint) })
        };
        let slots = self.synced_view.members.iter().filter_map(slot);
        let mut source = IndexSource::new(published.reader.clone(), slots);
        let slots = |source: &IndexSource| -> Vec<_> {
            source.slots.iter().map(|indexed| Some(indexed.as_ref()?.slot)).collect()
        };
        let is_known = self.log.as_ref().is_some_and(|known| {
            Arc::ptr_eq(&known.endpoints, endpoints) && slots(&known.source) == slots(&source)
        });
        if !is_known {
            source.reservation = Some(Arc::clone(endpoints) as _);
            let (endpoints, scheme) = (Arc::clone(endpoints), self.scheme.number);
            self.log = Some(ReplicatedIndex { source, endpoints, scheme });
            self.publish();
        }
    }

    /// Publishes both indexes for picks, and the replicated one for the proposer.
    fn publish(&mut self) {
        self.paths.replicated.store(self.log.clone().map(Arc::new));
        let log = self.log.as_ref().map(|log| log.source.clone());
        let indexes =
            PublishedIndexes { scheme: self.scheme.clone(), overlay: self.index.source(), log };
        self.index.replaced(&self.paths.prefixes.published.swap(Arc::new(indexes)));
        if self.log.is_some() {
            self.paths.prefixes.joined.send_replace(true);
        }
    }

    /// Records the commands since the last call in the metrics. Returns the memberships they added.
    fn record_commands(&mut self) -> u64 {
        let counts = std::mem::take(&mut self.index.counts);
        self.paths.metrics.overlay_applied(counts.applied, &counts.rejected);
        counts.added
    }
}

fn empty_index(paths: &SightingPaths, scheme: &HashScheme) -> OverlayIndex {
    let (hash, memberships_max) = (HashParams::clone(&scheme.params), paths.memberships_max);
    OverlayIndex::new(Parameters { hash, memberships_max }, paths.prefixes.settings)
}

#[cfg(test)]
mod tests;
