//! The table of all endpoints that any replica *lists*, that is, has in its `View` of discovered
//! endpoints (`members`). An endpoint's index is its id in gossip messages. Changes to counters are
//! sent at once if *urgent*, such as a new request, and may wait if *deferrable*.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use convoy_endpoint_state::{
    gossip::{EndpointGossip, PendingChanges, same_engine_info},
    working_set::LeaseGossip,
};
use convoy_picking::endpoints::{EndpointKey, Member, PoolEndpoint, Sample, View};
use xxhash_rust::xxh3::xxh3_64;

/// The limit of the table, which is more than any source can list. A peer that exceeds it is
/// faulty, or is trying to exhaust memory.
pub(super) const ENDPOINTS_MAX: usize = 32 * 1024;

#[derive(Debug, Default)]
pub(super) struct EndpointTable {
    pub(super) entries: Vec<Entry>,
    by_key: BTreeMap<EndpointKey, usize>,
    /// Indexes that can be reused.
    free: Vec<usize>,
    /// The indexes of the view's members, in order. The last are missing if the table is full.
    members: Vec<usize>,
    view_len: usize,
}

/// One endpoint, with everything that this replica gossips about it.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) key: EndpointKey,
    /// The hash of the key, for rendezvous hashing.
    pub(super) hash: u64,
    /// `None` if only other replicas list the endpoint.
    pub(super) local: Option<LocalEndpoint>,
    pub(super) counters: EndpointGossip,
    pub(super) leases: LeaseGossip,
    /// The last load that this replica scraped.
    pub(super) sample: Option<Arc<Sample>>,
    /// This replica's last scrape that returned no load, unless a later one did.
    pub(super) attempt: Option<Attempt>,
    pub(super) changed_at: ChangedAt,
}

/// An endpoint in this replica's view.
#[derive(Clone, Debug)]
pub(super) struct LocalEndpoint {
    pub(super) endpoint: Arc<PoolEndpoint>,
    pub(super) ready: bool,
}

/// An attempt to scrape an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) at: Instant,
    /// Consecutive failures. It is 0 while the scrape is pending, or if the metrics had no load.
    pub(super) failures: u32,
}

/// The number of the update in which each part of an entry last changed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChangedAt {
    pub(super) listing: u64,
    pub(super) urgent_counters: u64,
    pub(super) deferrable_counters: u64,
    pub(super) engine_info: u64,
    pub(super) load: u64,
    pub(super) attempt: u64,
}

impl EndpointTable {
    pub(super) fn index_of(&self, key: &EndpointKey) -> Option<usize> {
        self.by_key.get(key).copied()
    }

    /// Returns the index of `key`, which is added if it is new; `None` if the table is full.
    pub(super) fn add(&mut self, key: &EndpointKey) -> Option<usize> {
        if let Some(index) = self.index_of(key) {
            return Some(index);
        }
        let index = match self.free.pop() {
            Some(free) => free,
            None if self.entries.len() >= ENDPOINTS_MAX => return None,
            None => self.entries.len(),
        };
        match self.entries.get_mut(index) {
            // Some peers may not know yet that the previous endpoint at this index is gone.
            Some(entry) => *entry = Entry::new(key, entry.changed_at.listing),
            None => self.entries.push(Entry::new(key, 0)),
        }
        self.by_key.insert(key.clone(), index);
        Some(index)
    }

    /// Frees the indexes of endpoints that no replica lists. `listed_by_peers` is by index.
    pub(super) fn remove_unlisted(&mut self, listed_by_peers: &[bool]) {
        for (index, entry) in self.entries.iter().enumerate() {
            let is_listed = entry.local.is_some() || listed_by_peers.get(index) == Some(&true);
            if !is_listed && self.by_key.get(&entry.key) == Some(&index) {
                self.by_key.remove(&entry.key);
                self.free.push(index);
            }
        }
    }

    /// Reads the members, counters and loads of `view`, and marks changes with the number `update`.
    pub(super) fn update(&mut self, view: &View, update: u64) {
        if !self.has_same_members(view) {
            self.set_members(view, update);
        }
        for (&index, member) in self.members.iter().zip(&view.members) {
            let Some(entry) = self.entries.get_mut(index) else { continue };
            match entry.counters.poll(update).max(entry.leases.poll(update)) {
                PendingChanges::Urgent => entry.changed_at.urgent_counters = update,
                PendingChanges::Deferrable => entry.changed_at.deferrable_counters = update,
                PendingChanges::None => {}
            }
            if let Some(sample) = &member.sample {
                entry.set_sample(sample, update);
            }
        }
    }

    fn has_same_members(&self, view: &View) -> bool {
        let is_same = |(&index, member): (&usize, &Member)| {
            let local = self.entries.get(index).and_then(|entry| entry.local.as_ref());
            local.is_some_and(|local| {
                Arc::ptr_eq(&local.endpoint, &member.endpoint) && local.ready == member.ready
            })
        };
        self.view_len == view.members.len() && self.members.iter().zip(&view.members).all(is_same)
    }

    fn set_members(&mut self, view: &View, update: u64) {
        let mut previous: Vec<_> =
            self.entries.iter_mut().map(|entry| entry.local.take()).collect();
        self.members.clear();
        self.view_len = view.members.len();
        for member in &view.members {
            let Some(index) = self.add(&member.endpoint.key) else {
                tracing::error!(
                    ENDPOINTS_MAX,
                    "replicas list more endpoints than they can share; some loads stay unknown"
                );
                break;
            };
            self.members.push(index);
            if let Some(entry) = self.entries.get_mut(index) {
                entry.set_member(member, previous.get_mut(index).and_then(Option::take), update);
            }
        }
        for (entry, removed) in self.entries.iter_mut().zip(previous) {
            if removed.is_some() {
                entry.changed_at.listing = update;
                entry.counters.detach();
                entry.leases.detach();
                entry.sample = None;
                entry.attempt = None;
            }
        }
    }
}

impl Entry {
    fn new(key: &EndpointKey, listing: u64) -> Self {
        let text = format!("{}/{}/{}", key.namespace, key.name, key.address);
        Self {
            key: key.clone(),
            hash: xxh3_64(text.as_bytes()),
            local: None,
            counters: EndpointGossip::default(),
            leases: LeaseGossip::default(),
            sample: None,
            attempt: None,
            changed_at: ChangedAt { listing, ..ChangedAt::default() },
        }
    }

    fn set_member(&mut self, member: &Member, previous: Option<LocalEndpoint>, update: u64) {
        let (endpoint, ready) = (Arc::clone(&member.endpoint), member.ready);
        let is_relisted = previous.as_ref().is_none_or(|previous| previous.ready != ready);
        if is_relisted {
            // A listing resets what a peer knows about the endpoint, so everything is sent again.
            self.changed_at.listing = update;
        }
        if is_relisted || previous.is_some_and(|it| !it.endpoint.state.is_same(&endpoint.state)) {
            // The sample may belong to another incarnation of the endpoint.
            self.sample = None;
        }
        self.counters.attach(&endpoint.state);
        self.leases.attach(&endpoint.state);
        self.local = Some(LocalEndpoint { endpoint, ready });
    }

    /// Stores `sample` if this replica scraped it and it is new.
    fn set_sample(&mut self, sample: &Arc<Sample>, update: u64) {
        let previous = self.sample.as_deref();
        let is_newer = previous.is_none_or(|previous| sample.sampled_at > previous.sampled_at);
        if !sample.scraped_here || !is_newer {
            return;
        }
        if !previous.is_some_and(|previous| same_engine_info(&previous.load, &sample.load)) {
            self.changed_at.engine_info = update;
        }
        self.changed_at.load = update;
        self.sample = Some(Arc::clone(sample));
        self.attempt = None;
    }
}
