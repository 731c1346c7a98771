//! What this replica knows about one peer, and how that peer's frames (gossip messages) are
//! applied. A peer *lists* the endpoints that it has discovered. A *row* is one endpoint's entry in
//! one of a frame's tables of counters; see `convoy_endpoint_state::gossip`.

use std::{
    collections::BTreeMap,
    mem::take,
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_endpoint_state::gossip::{
    FrameError, PeerRows, ReceiveContext, read_engine_info, read_loads, read_rows,
};
use convoy_picking::endpoints::{EndpointKey, Load, Sample, ScrapedLoad};
use convoy_proto::replica::{Attempts, EndpointInfo, Gossip, Loads};
use convoy_raft::identity::ReplicaName;

use super::endpoints::{Attempt, ENDPOINTS_MAX, EndpointTable};

/// Another replica, as the frames of one stream describe it.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) name: ReplicaName,
    /// The number of the stream.
    pub(super) stream: u64,
    received_at: Instant,
    /// Whether its full state has arrived, so that its counters are part of the totals.
    has_joined: bool,
    /// Its endpoints, indexed by its own ids.
    endpoints: Vec<Option<PeerEndpoint>>,
}

/// An endpoint that a peer lists.
#[derive(Debug)]
pub(super) struct PeerEndpoint {
    /// The endpoint's index in this replica's [`EndpointTable`].
    pub(super) index: usize,
    pub(super) ready: bool,
    counters: PeerRows,
    engine_info: Load,
    /// The peer's last scrape, successful or not. Before the first, it has the time of the listing.
    pub(super) attempt: Attempt,
}

impl Peer {
    pub(super) fn new(name: ReplicaName, stream: u64, now: Instant) -> Self {
        Self { name, stream, received_at: now, has_joined: false, endpoints: Vec::new() }
    }

    pub(super) fn endpoints(&self) -> impl Iterator<Item = &PeerEndpoint> {
        self.endpoints.iter().flatten()
    }

    /// The time since its last frame.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.received_at)
    }

    /// Applies a frame that was created at `sent_at`, and returns the loads in it. `membership`
    /// identifies the replicas whose counters are summed here.
    pub(super) fn apply(
        &mut self,
        mut frame: Gossip,
        table: &mut EndpointTable,
        membership: u64,
        sent_at: Instant,
        now: Instant,
    ) -> Result<Vec<ScrapedLoad>, FrameError> {
        self.received_at = now;
        for &id in &frame.unlisted {
            self.unlist(id, table);
        }
        for listed in take(&mut frame.listed) {
            self.list(listed, table, now)?;
        }
        let context = self.context(frame.reset, sent_at, now);
        for (id, row) in read_rows(&frame)? {
            let endpoint = self.endpoint(id)?;
            if let Some(entry) = table.entries.get_mut(endpoint.index) {
                entry.counters.receive(&mut endpoint.counters, row, &context);
            }
        }
        for lease in frame.leases {
            if let Some(entry) = table.entries.get_mut(self.endpoint(lease.endpoint_id)?.index) {
                entry.leases.receive(lease, sent_at);
            }
        }
        for engine in frame.engines {
            let endpoint = self.endpoint(engine.endpoint_id)?;
            endpoint.engine_info = read_engine_info(engine);
        }
        self.apply_attempts(&frame.attempts.unwrap_or_default(), sent_at)?;
        let same_membership = frame.membership == membership;
        self.apply_loads(&frame.loads.unwrap_or_default(), table, same_membership, sent_at)
    }

    /// Adds the peer's counters to the totals, in place of those from its `previous` stream.
    pub(super) fn join(
        &mut self,
        previous: Option<&Self>,
        table: &mut EndpointTable,
        now: Instant,
    ) {
        self.has_joined = true;
        let mut previous_rows = BTreeMap::new();
        if let Some(previous) = previous {
            previous.leave(table);
            previous_rows.extend(previous.endpoints().map(|it| (it.index, &it.counters)));
        }
        let context = self.context(false, now, now);
        for endpoint in self.endpoints() {
            if let Some(entry) = table.entries.get_mut(endpoint.index) {
                let previous = previous_rows.get(&endpoint.index).copied();
                entry.counters.peer_joined(previous, &endpoint.counters, &context);
            }
        }
    }

    /// Removes the peer's counters from the totals.
    pub(super) fn leave(&self, table: &mut EndpointTable) {
        for endpoint in self.endpoints() {
            self.remove_counters(endpoint, table);
        }
    }

    fn remove_counters(&self, endpoint: &PeerEndpoint, table: &mut EndpointTable) {
        if self.has_joined
            && let Some(entry) = table.entries.get_mut(endpoint.index)
        {
            entry.counters.peer_left(&endpoint.counters);
        }
    }

    fn context(&self, starts_full_state: bool, sent_at: Instant, now: Instant) -> ReceiveContext {
        let jitter = || fastrand::u8(..);
        ReceiveContext { sent_at, now, starts_full_state, has_joined: self.has_joined, jitter }
    }

    fn endpoint(&mut self, id: u32) -> Result<&mut PeerEndpoint, FrameError> {
        let endpoint = self.endpoints.get_mut(id as usize).and_then(Option::as_mut);
        endpoint.ok_or(FrameError::UnknownEndpoint)
    }

    fn unlist(&mut self, id: u32, table: &mut EndpointTable) {
        if let Some(endpoint) = self.endpoints.get_mut(id as usize).and_then(Option::take) {
            self.remove_counters(&endpoint, table);
        }
    }

    fn list(
        &mut self,
        listed: EndpointInfo,
        table: &mut EndpointTable,
        now: Instant,
    ) -> Result<(), FrameError> {
        let EndpointInfo { endpoint_id: id, namespace, name, address, ready } = listed;
        let address = address.parse().map_err(|_| FrameError::Malformed)?;
        self.unlist(id, table);
        let index = table.add(&EndpointKey { namespace, name, address });
        let (Some(index), id @ ..ENDPOINTS_MAX) = (index, id as usize) else {
            return Err(FrameError::LimitExceeded);
        };
        if self.endpoints.len() <= id {
            self.endpoints.resize_with(id + 1, || None);
        }
        if let Some(endpoint) = self.endpoints.get_mut(id) {
            *endpoint = Some(PeerEndpoint {
                index,
                ready,
                counters: PeerRows::default(),
                engine_info: Load::default(),
                attempt: Attempt { at: now, failures: 0 },
            });
        }
        Ok(())
    }

    fn apply_attempts(&mut self, attempts: &Attempts, sent_at: Instant) -> Result<(), FrameError> {
        let Attempts { endpoint_id: ids, age_ms, failures } = attempts;
        if ids.len() != age_ms.len() || ids.len() != failures.len() {
            return Err(FrameError::RaggedColumns);
        }
        for ((&id, &age_ms), &failures) in ids.iter().zip(age_ms).zip(failures) {
            let at = sent_at.checked_sub(Duration::from_millis(age_ms.into())).unwrap_or(sent_at);
            self.endpoint(id)?.attempt = Attempt { at, failures };
        }
        Ok(())
    }

    fn apply_loads(
        &mut self,
        loads: &Loads,
        table: &EndpointTable,
        same_membership: bool,
        sent_at: Instant,
    ) -> Result<Vec<ScrapedLoad>, FrameError> {
        let mut received = Vec::with_capacity(loads.endpoint_id.len());
        for gossiped in read_loads(loads)? {
            let endpoint = self.endpoint(gossiped.id)?;
            let sampled_at = sent_at.checked_sub(gossiped.age).unwrap_or(sent_at);
            endpoint.attempt = Attempt { at: sampled_at, failures: 0 };
            let Some(entry) = table.entries.get(endpoint.index) else { continue };
            let Some(local) = &entry.local else { continue };
            let counted = match entry.counters.to_local_counter(gossiped.counted) {
                Some(counted) if same_membership => counted,
                // Sums over different replicas are incomparable. Assume no new requests.
                _ => local.endpoint.state.load.counter(),
            };
            let load = gossiped.with_engine_info(&endpoint.engine_info);
            let sample = Sample { load, sampled_at, counted, scraped_here: false };
            received.push(ScrapedLoad { endpoint: Arc::clone(&local.endpoint), sample });
        }
        Ok(received)
    }
}
