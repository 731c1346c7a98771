//! The requests that wait on one replica, and what others say of theirs.
//!
//! Events go in and decisions come out; time is passed in. Every step takes time that grows with the logarithm of what
//! waits.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    BandSettings, FlowSettings, Ordering, WaitLimit,
    band::Band,
    request::{CountedRequest, DemandKey, QueueFull, QueueTicket, WaitingRequest},
    tenant::RequestTurn,
};

/// What waits, by priority and tenant.
#[derive(Debug)]
pub struct FlowQueue {
    pub(super) settings: FlowSettings,
    began_at: Instant,
    /// The highest priority first.
    pub(super) bands: BTreeMap<Reverse<i32>, Band>,
    places: HashMap<QueueTicket, QueuePlace>,
    expiries: BTreeSet<(Instant, QueueTicket)>,
    pool_is_empty: bool,
    bytes: u64,
    /// Numbers the requests.
    arrivals: u64,
    /// What was changed last, by the numbers of the changes.
    pub(super) changes: BTreeMap<u64, DemandKey>,
    pub(super) changes_made: u64,
    /// The number of the last change at the last [`Self::tidy`].
    tidied: u64,
    /// Numbers the calls of [`Self::release`].
    pub(super) rounds: u64,
    /// Since when requests here give way to others that do not go.
    pub(super) giving_way_since: Option<Instant>,
    /// When to look next whether running requests have to end.
    pub(super) evicts_at: Option<Instant>,
}

/// Where a request waits.
#[derive(Debug)]
struct QueuePlace {
    key: DemandKey,
    turn: RequestTurn,
    bytes: u64,
    limits: RequestLimits,
    expires_at: Option<Instant>,
}

/// How long a request may wait; `None` for no limit.
#[derive(Clone, Copy, Debug)]
struct RequestLimits {
    /// While the pool has endpoints.
    usual: Option<Duration>,
    /// While it has none.
    empty: Option<Duration>,
}

/// Tenants that are remembered. More are forgotten as soon as nothing of them waits.
const TENANTS_MAX: usize = 50_000;

/// The time after which a request without a deadline counts as due.
const FAR: Duration = Duration::from_hours(24 * 365);

/// Where short prompts go first, so many seconds of waiting make up for one of reading: no long prompt waits for ever.
const WAITING_PER_READING: u32 = 10;

impl FlowQueue {
    pub fn new(settings: FlowSettings, now: Instant) -> Self {
        Self {
            settings,
            began_at: now,
            bands: BTreeMap::new(),
            places: HashMap::new(),
            expiries: BTreeSet::new(),
            pool_is_empty: false,
            bytes: 0,
            arrivals: 0,
            changes: BTreeMap::new(),
            changes_made: 0,
            tidied: 0,
            rounds: 0,
            giving_way_since: None,
            evicts_at: None,
        }
    }

    pub fn settings(&self) -> &FlowSettings {
        &self.settings
    }

    /// Requests that wait here.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The highest priority that waits on any replica.
    pub fn first_priority(&self) -> Option<i32> {
        let waits = |band: &Band| 0 < band.requests + band.elsewhere;
        self.bands.iter().find(|(_, band)| waits(band)).map(|(&Reverse(priority), _)| priority)
    }

    /// Has `request` wait.
    pub fn push(&mut self, request: &WaitingRequest) -> Result<QueueTicket, QueueFull> {
        let WaitingRequest { priority, bytes, arrived_at, .. } = *request;
        let settings = self.settings.band(priority);
        let (band_requests, band_bytes) =
            self.bands.get(&Reverse(priority)).map_or((0, 0), |band| (band.requests, band.bytes));
        let fits = |most: Option<u64>, waiting: u64, more: u64| {
            most.is_none_or(|most| waiting.saturating_add(more) <= most)
        };
        if !fits(self.settings.requests_max, self.places.len() as u64, 1)
            || !fits(self.settings.bytes_max, self.bytes, bytes)
            || !fits(Some(settings.requests_max), band_requests, 1)
            || !fits(Some(settings.bytes_max), band_bytes, bytes)
        {
            return Err(QueueFull);
        }
        self.arrivals += 1;
        let ticket = QueueTicket(self.arrivals);
        let limits = RequestLimits::new(&self.settings, settings, request.wait_max);
        let expires_at = limits.while_pool(self.pool_is_empty).map(|limit| arrived_at + limit);
        let due_at = match settings.ordering {
            Ordering::FirstCome => arrived_at,
            Ordering::EarliestDeadline => {
                limits.usual.map_or(arrived_at + FAR, |limit| arrived_at + limit)
            }
            Ordering::ClientDeadline => request.wanted_at.unwrap_or(arrived_at + FAR),
            Ordering::ShortestPrompt => {
                arrived_at + request.reading.saturating_mul(WAITING_PER_READING).min(FAR)
            }
        };
        let turn = RequestTurn { due_at, arrival: self.arrivals };
        let key = DemandKey { priority, tenant: Arc::clone(&request.tenant) };
        self.band(priority).push(&key.tenant, turn, (ticket, arrived_at, bytes));
        self.bytes += bytes;
        self.expiries.extend(expires_at.map(|at| (at, ticket)));
        self.changed(&key);
        self.places.insert(ticket, QueuePlace { key, turn, bytes, limits, expires_at });
        Ok(ticket)
    }

    /// Takes a request out that is not served; false if it does not wait any more.
    pub fn cancel(&mut self, ticket: QueueTicket) -> bool {
        self.take(ticket, None)
    }

    /// Takes a request out, which is served at `served_at` if that is given.
    pub(super) fn take(&mut self, ticket: QueueTicket, served_at: Option<Instant>) -> bool {
        let Some(place) = self.places.remove(&ticket) else { return false };
        if let Some(at) = place.expires_at {
            self.expiries.remove(&(at, ticket));
        }
        self.bytes -= place.bytes;
        if let Some(band) = self.bands.get_mut(&Reverse(place.key.priority)) {
            let served = served_at.map(|at| (band.cost(place.bytes, at), at));
            band.remove(&place.key.tenant, place.turn, (place.bytes, served));
        }
        self.changed(&place.key);
        true
    }

    /// Learns of a request of `key` whose response is over.
    pub fn answered(&mut self, key: &DemandKey, request: CountedRequest, now: Instant) {
        if self.band(key.priority).answered(&key.tenant, request, now) {
            self.changed(key);
        }
    }

    /// Learns whether the pool has endpoints. When that changes, the time of all requests begins again.
    pub fn set_pool(&mut self, is_empty: bool, now: Instant) {
        if std::mem::replace(&mut self.pool_is_empty, is_empty) == is_empty {
            return;
        }
        let waiting = std::mem::take(&mut self.places);
        self.expiries.clear();
        // The order of a hash map does not matter here: the result is the same in any.
        self.places = waiting
            .into_iter()
            .map(|(ticket, place)| {
                let expires_at = place.limits.while_pool(is_empty).map(|limit| now + limit);
                self.expiries.extend(expires_at.map(|at| (at, ticket)));
                (ticket, QueuePlace { expires_at, ..place })
            })
            .collect();
    }

    /// Takes out the requests that have waited too long.
    pub fn expire(&mut self, now: Instant) -> Vec<QueueTicket> {
        let mut expired = Vec::new();
        while let Some(&(at, ticket)) = self.expiries.first()
            && at <= now
        {
            self.cancel(ticket);
            expired.push(ticket);
        }
        expired
    }

    /// Forgets tenants that do not wait and were not served lately. Call it once a second: other replicas must have heard
    /// of the last change.
    pub fn tidy(&mut self, now: Instant) {
        let (changes, mut left) = (&mut self.changes, TENANTS_MAX);
        let tidied = std::mem::replace(&mut self.tidied, self.changes_made);
        for band in self.bands.values_mut() {
            let clock = band.clock;
            // All replicas forget the same ones.
            let forgotten_from = if left < band.tenants.len() {
                band.tenants_by_name().get(left).map(|(name, _)| Arc::clone(name))
            } else {
                None
            };
            left = left.saturating_sub(band.tenants.len());
            band.tenants.retain(|name, tenant| {
                let is_idle = tenant.turn.is_none();
                let is_known = tenant.changed <= tidied;
                let has_place = forgotten_from.as_ref().is_none_or(|first| name < first);
                let stays =
                    !is_known || !tenant.is_forgettable(clock, now) && (!is_idle || has_place);
                if !stays {
                    changes.remove(&tenant.changed);
                }
                stays
            });
        }
        self.bands.retain(|_, band| !band.tenants.is_empty());
    }

    pub(super) fn band(&mut self, priority: i32) -> &mut Band {
        let (settings, began_at) = (&self.settings, self.began_at);
        let band = || Band::new(settings.band(priority), began_at);
        self.bands.entry(Reverse(priority)).or_insert_with(band)
    }

    fn changed(&mut self, key: &DemandKey) {
        let Some(band) = self.bands.get_mut(&Reverse(key.priority)) else { return };
        let Some(tenant) = band.tenants.get_mut(&key.tenant) else { return };
        self.changes_made += 1;
        let before = std::mem::replace(&mut tenant.changed, self.changes_made);
        self.changes.remove(&before);
        self.changes.insert(self.changes_made, key.clone());
    }
}

impl RequestLimits {
    fn new(settings: &FlowSettings, band: &BandSettings, of_client: Option<Duration>) -> Self {
        let least = |limit| {
            let limit = match limit {
                WaitLimit::Within(limit) => Some(limit),
                WaitLimit::Unlimited => None,
            };
            limit.into_iter().chain(of_client).min()
        };
        let usual = band.wait_limit.unwrap_or(settings.wait_limit);
        Self { usual: least(usual), empty: least(settings.empty_wait_limit) }
    }

    fn while_pool(self, is_empty: bool) -> Option<Duration> {
        if is_empty { self.empty } else { self.usual }
    }
}
