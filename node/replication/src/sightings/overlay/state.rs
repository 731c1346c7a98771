//! The state of the overlay: applies sightings and hints, and follows the view and the log.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use convoy_picking::endpoints::{Member, PoolEndpoint, View};
use convoy_prefix_index::{
    BlockHash, HashParams, Incarnation, Parameters, SIGHTED_BLOCKS_MAX, Sighted, Stamp, Statistics,
};
use convoy_serving::prefix::{Dropped, IndexSlot, IndexSource, Naming, PublishedIndexes, Sighting};
use convoy_system::clock;
use smallvec::SmallVec;

use crate::{
    cluster::ObservedIncarnation,
    sightings::{
        OFFERS_MAX,
        arguments::Arguments,
        hints::{self, Withdrawal},
        ledger::{LedgerTally, OverlayLedger},
        slots::{ReplicatedIndex, RetiredOverlaySlots},
    },
};

/// Older sightings are dropped. The log has returned them long before, or had no leader for all that time.
const SIGHTED_AGE_MAX: Duration = Duration::from_mins(10);

/// The state of a running overlay.
#[derive(Debug)]
pub struct State {
    pub(super) ledger: OverlayLedger,
    retired: RetiredOverlaySlots,
    naming: Naming,
    log: Option<ReplicatedIndex>,
    arguments: Arguments,
    started_at: Instant,
    /// The view that the ledger follows.
    followed: Arc<View>,
    /// The incarnations of its endpoints.
    observed: BTreeMap<SocketAddr, ObservedIncarnation>,
    hints: hints::HintBatch,
    /// When the first of them was made.
    hints_since: Option<Instant>,
    held: Statistics,
    /// Blocks applied since the last yield to other tasks of this thread.
    blocks_since_yield: usize,
}

impl State {
    pub(super) fn new(arguments: Arguments, started_at: Instant) -> Self {
        let settings = arguments.prefixes.settings;
        let naming = arguments.prefixes.published.load().naming.clone();
        let hash = HashParams::clone(&naming.params);
        let parameters = Parameters { hash, ..arguments.parameters.clone() };
        Self {
            ledger: OverlayLedger::new(parameters, settings),
            retired: RetiredOverlaySlots::default(),
            naming,
            log: None,
            arguments,
            started_at,
            followed: Arc::default(),
            observed: BTreeMap::new(),
            hints: hints::HintBatch::default(),
            hints_since: None,
            held: Statistics::default(),
            blocks_since_yield: 0,
        }
    }

    /// Adds a sighting to the index, and then removes it from the latest ones, so that a pick always finds it
    /// in one of them. Returns how many blocks its endpoint was not known to hold.
    pub(super) async fn sighted(&mut self, sighting: &Sighting) -> u64 {
        let (seen, mut added) = (sighting.details(), 0);
        if !self.ledger.knows(&seen.endpoint) {
            self.follow();
        }
        if seen.chains().naming() != self.naming.number {
            self.arguments.metrics.dropped(Dropped::Renamed);
        } else if self.ledger.knows(&seen.endpoint) {
            let stamp = self.stamp(seen.made_at);
            let mut by_chain = SmallVec::new();
            for chain in seen.chains().iter() {
                let blocks = self.add_chain(&seen.endpoint, chain, stamp).await;
                by_chain.push(u32::try_from(blocks).unwrap_or(u32::MAX));
                added += blocks;
            }
            // It is added once.
            drop(seen.added.set(by_chain));
        } else {
            self.arguments.metrics.dropped(Dropped::EndpointLeft);
        }
        self.arguments.prefixes.latest.remove(sighting);
        added
    }

    /// Adds a sighting to the hints. True if it is the first that waits.
    pub(super) fn forward(&mut self, sighting: &Sighting) -> bool {
        let seen = sighting.details();
        if seen.chains().naming() != self.naming.number || !self.ledger.knows(&seen.endpoint) {
            return false;
        }
        if self.arguments.log.links().is_none() {
            return false;
        }
        let address = seen.endpoint.key.address;
        let incarnation = self.incarnation(address);
        let was_empty = self.hints.is_empty();
        self.hints_since.get_or_insert(seen.made_at);
        for chain in seen.chains().iter() {
            let full = self.hints.add(address, incarnation, chain);
            self.send(full);
        }
        if was_empty && let Some(links) = self.arguments.log.links() {
            links.expect_hints();
        }
        was_empty
    }

    /// Sends the waiting hints to the other replicas.
    pub(super) fn send_hints(&mut self) {
        let waiting = self.hints.take();
        self.send(waiting);
        if let Some(since) = self.hints_since.take() {
            self.arguments.metrics.hinted(clock::now().saturating_duration_since(since));
        }
    }

    pub(super) fn send(&self, batch: Option<Bytes>) {
        if let (Some(batch), Some(links)) = (batch, self.arguments.log.links()) {
            links.hint(&batch);
        }
    }

    /// Adds the sightings of another replica to the index.
    pub(super) async fn hinted(&mut self, batch: &[u8]) {
        if let Some(withdrawal) = Withdrawal::read(batch) {
            return self.withdraw(withdrawal);
        }
        let now = clock::now();
        let stamp = self.stamp(now);
        for hints::Hint { address, incarnation, chain } in hints::read(batch) {
            if let Some(endpoint) = self.named(address, incarnation) {
                if let Some(&end) = chain.last() {
                    self.arguments.prefixes.last_uses.used(end, endpoint.slot, now);
                }
                self.add_chain(&endpoint, &chain, stamp).await;
            }
        }
    }

    /// The endpoint that another replica names, if this one knows the same life of it.
    pub(super) fn named(
        &self,
        address: SocketAddr,
        incarnation: Option<Incarnation>,
    ) -> Option<Arc<PoolEndpoint>> {
        let observed = self.observed.get(&address)?;
        let is_same = incarnation.is_none_or(|incarnation| observed.may_be(incarnation));
        is_same.then(|| self.ledger.at(address)).flatten()
    }

    /// The incarnation of the endpoint at `address`, as other replicas know it.
    pub(super) fn incarnation(&self, address: SocketAddr) -> Option<Incarnation> {
        self.observed.get(&address)?.incarnation()
    }

    /// Above 0, which is the stamp of what is withdrawn.
    fn stamp(&self, at: Instant) -> Stamp {
        let age = at.saturating_duration_since(self.started_at);
        Stamp(u64::try_from(age.as_millis()).unwrap_or(u64::MAX).saturating_add(1))
    }

    /// Returns how many blocks the endpoint was not known to hold.
    async fn add_chain(
        &mut self,
        endpoint: &PoolEndpoint,
        chain: &[BlockHash],
        stamp: Stamp,
    ) -> u64 {
        let (mut applied, mut offers_left, mut added) = (0, OFFERS_MAX, 0);
        loop {
            let mut tally = LedgerTally::default();
            let outcome = self.ledger.sighted(endpoint, (chain, applied), stamp, &mut tally);
            self.count(&tally);
            added += tally.added;
            self.yield_if_due(chain.len()).await;
            match outcome {
                Sighted::Whole => return added,
                Sighted::Part(more) => applied = more,
                Sighted::AskAgain if offers_left == 0 => return added,
                Sighted::AskAgain => offers_left -= 1,
            }
        }
    }

    /// Yields to other tasks of this thread, such as the scrapers, after some thousand blocks.
    async fn yield_if_due(&mut self, blocks: usize) {
        self.blocks_since_yield += blocks;
        if SIGHTED_BLOCKS_MAX <= self.blocks_since_yield {
            self.blocks_since_yield = 0;
            tokio::task::yield_now().await;
        }
    }

    pub(super) fn check(&mut self, now: Instant) {
        self.rename();
        self.follow();
        self.follow_log();
        let mut tally = LedgerTally::default();
        let log = self.log.as_ref();
        let agreed = |member: &Member| {
            let (incarnation, place) = log?.endpoints.get(&member.endpoint.key.address)?;
            ObservedIncarnation::of(member).may_be(*incarnation).then_some(place.capacity_blocks)
        };
        let bytes_per_token = self.arguments.view.token_lengths().bytes_per_token();
        self.ledger.resize(&self.followed, (agreed, bytes_per_token), now, &mut tally);
        self.count(&tally);
        self.measure_turnover();
        self.arguments.prefixes.latest.expire(now);
        if let Some(oldest) = now.checked_sub(SIGHTED_AGE_MAX) {
            self.ledger.expire(self.stamp(oldest));
        }
        let held = self.ledger.reader().statistics();
        self.arguments.metrics.overlay_holds(&held);
        self.arguments.metrics.pending(self.arguments.prefixes.pending());
        if let Some(log) = &self.log {
            let held = log.source.reader.statistics();
            self.arguments.metrics.holds(&self.held, &held);
            self.held = held;
        }
    }

    /// Finds out in what time endpoints replace their caches: what is evicted next shows how long they keep what is not used.
    fn measure_turnover(&self) {
        let Some((log, published)) = self.log.as_ref().zip(self.arguments.log.published()) else {
            return;
        };
        for Member { endpoint, .. } in &self.followed.members {
            let slot = log.source.slot(endpoint.slot);
            let held = slot.and_then(|slot| log.source.reader.endpoint(slot));
            let turnover = held.and_then(|held| {
                let kept_ms = published.time.0.saturating_sub(held.oldest?.0);
                let ms = kept_ms.saturating_mul(held.capacity_blocks.into());
                ms.checked_div(held.held_blocks).map(Duration::from_millis)
            });
            endpoint.in_flight.set_cache_turnover(turnover);
        }
    }

    /// Takes over the log's hash parameters. Blocks with names of other parameters are dropped.
    fn rename(&mut self) {
        let Some(published) = self.arguments.log.published() else { return };
        let hash = &published.parameters.hash;
        if published.facts.cluster.is_none() || self.naming.is(hash) {
            return;
        }
        let settings = self.arguments.prefixes.settings;
        if hash.block_bytes() != settings.block_bytes() {
            let (formed_with, configured) = (hash.block_bytes(), settings.block_bytes());
            tracing::warn!(
                formed_with,
                configured,
                remedy = "to change it, stop all replicas and empty their data directories",
                "blockSizeTokens has no effect: the cluster keeps the size of blocks (bytes) that it was formed with"
            );
        }
        let number = self.naming.number.wrapping_add(1);
        self.naming = Naming { params: Arc::new(hash.clone()), number };
        let parameters = Parameters { hash: hash.clone(), ..self.arguments.parameters.clone() };
        self.ledger = OverlayLedger::new(parameters, settings);
        (self.retired, self.log, self.followed) =
            (RetiredOverlaySlots::default(), None, Arc::default());
        self.hints.take();
        self.publish();
    }

    /// Brings the overlay in line with the published view.
    fn follow(&mut self) {
        let view = self.arguments.view.load_full();
        if Arc::ptr_eq(&view, &self.followed) {
            return;
        }
        for slot in self.retired.free() {
            self.ledger.release(slot);
        }
        let mut tally = LedgerTally::default();
        if self.ledger.follow(&view, &mut tally) {
            self.publish();
        }
        let observed =
            |member: &Member| (member.endpoint.key.address, ObservedIncarnation::of(member));
        self.observed = view.members.iter().map(observed).collect();
        self.followed = view;
        self.count(&tally);
    }

    /// Finds the slots of the followed view's endpoints in the log's index.
    fn follow_log(&mut self) {
        let Some(published) = self.arguments.log.published() else { return };
        if published.facts.cluster.is_none() {
            return;
        }
        let endpoints = &published.places;
        let mut places: Vec<Option<IndexSlot>> = Vec::new();
        for member in &self.followed.members {
            let endpoint = &member.endpoint;
            let Some(&(incarnation, place)) = endpoints.get(&endpoint.key.address) else {
                continue;
            };
            if ObservedIncarnation::of(member).may_be(incarnation) {
                let slot = endpoint.slot as usize;
                places.resize(places.len().max(slot + 1), None);
                if let Some(found) = places.get_mut(slot) {
                    *found = Some(IndexSlot { slot: place.slot, endpoint: Arc::clone(endpoint) });
                }
            }
        }
        let is_known = self.log.as_ref().is_some_and(|known| {
            let slots = |places: &[Option<IndexSlot>]| -> Vec<_> {
                places.iter().map(|place| place.as_ref().map(|place| place.slot)).collect()
            };
            Arc::ptr_eq(&known.endpoints, endpoints)
                && slots(&known.source.places) == slots(&places)
        });
        if !is_known {
            let reservation = Some(Arc::clone(endpoints) as _);
            let source = IndexSource { reader: published.reader.clone(), places, reservation };
            let (endpoints, naming) = (Arc::clone(endpoints), self.naming.number);
            self.log = Some(ReplicatedIndex { source, endpoints, naming });
            self.publish();
        }
    }

    pub(super) fn publish(&mut self) {
        let (overlay, left) = (self.ledger.source(), self.ledger.left());
        for place in overlay.places.iter().flatten() {
            self.retired.taken(place.slot);
        }
        self.arguments.replicated.store(self.log.clone().map(Arc::new));
        let log = self.log.as_ref().map(|log| log.source.clone());
        let published = PublishedIndexes { naming: self.naming.clone(), overlay, log };
        self.retired.publish(&self.arguments.prefixes.published, published, left);
        if self.log.is_some() {
            self.arguments.prefixes.joined.send_replace(true);
        }
    }

    fn count(&self, tally: &LedgerTally) {
        self.arguments.metrics.overlay_applied(tally.applied, &tally.refused);
    }
}
