//! A band: the waiting requests of one priority, and the order in which their tenants are served.
//!
//! A tenant's *service* is the requests or tokens that it was recently served (see `service.rs`).
//! Its *demand* is the summary of its waiting requests that each replica gossips.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    BandSettings, Fairness,
    request::{FinishedRequest, QueueTicket, WaitingRequest},
    service::{ServiceClock, ServiceLevel},
    tenant::{NextRequest, RequestRank, Tenant, TenantRank},
};

/// The half-life of service under round robin. Disagreements between replicas fade just as fast.
const ROUND_ROBIN_HALF_LIFE: Duration = Duration::from_secs(5);

/// The assumed length of a response, until its real length is known.
const OUTPUT_TOKENS: f64 = 32.0;

/// An output token costs as much as two prompt tokens.
const OUTPUT_TOKEN_COST: f64 = 2.0;

/// The assumed bytes of request body per prompt token.
const BYTES_PER_TOKEN: f64 = 4.0;

#[derive(Debug)]
pub(super) struct Band {
    fairness: Fairness,
    pub(super) clock: ServiceClock,
    pub(super) tenants: HashMap<Arc<str>, Tenant>,
    /// The tenants with waiting requests on any replica, in serving order.
    order: BTreeSet<(TenantRank, Arc<str>)>,
    /// The highest service that any tenant had when it was served.
    last_served: ServiceLevel,
    /// The requests that wait on this replica.
    pub(super) requests: u64,
    pub(super) bytes: u64,
    /// The requests that wait on other replicas.
    pub(super) remote: u64,
}

impl Band {
    pub(super) fn new(settings: &BandSettings, began_at: Instant) -> Self {
        let half_life = match settings.fairness {
            Fairness::None | Fairness::RoundRobin => ROUND_ROBIN_HALF_LIFE,
            Fairness::LeastServed { half_life } => half_life,
            Fairness::MostTurns(turns) => turns.inactivity,
        };
        Self {
            fairness: settings.fairness,
            clock: ServiceClock::new(began_at, half_life),
            tenants: HashMap::new(),
            order: BTreeSet::new(),
            last_served: ServiceLevel::NONE,
            requests: 0,
            bytes: 0,
            remote: 0,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "they are sorted")]
    pub(super) fn tenants_by_name(&self) -> Vec<(&Arc<str>, &Tenant)> {
        let mut tenants: Vec<_> = self.tenants.iter().collect();
        tenants.sort_unstable_by_key(|(name, _)| *name);
        tenants
    }

    /// Applies `edit` to a tenant, and updates its position in the serving order.
    pub(super) fn edit<T>(&mut self, name: &Arc<str>, edit: impl FnOnce(&mut Tenant) -> T) -> T {
        let tenant = self.tenants.entry(Arc::clone(name)).or_default();
        let before = tenant.rank.take();
        if let Some(rank) = before {
            self.order.remove(&(rank, Arc::clone(name)));
        }
        let edited = edit(tenant);
        let mut rank = tenant.rank_by(self.fairness, self.clock);
        if before.is_none() && rank.is_some() && self.fairness == Fairness::RoundRobin {
            // Lift a returning tenant to the lowest service among the waiting ones.
            let first = self.order.first().map_or(self.last_served, |(rank, _)| rank.served);
            tenant.forfeited = tenant.forfeited.plus(tenant.total_served().deficit_to(first));
            rank = tenant.rank_by(self.fairness, self.clock);
        }
        tenant.rank = rank;
        if let Some(rank) = rank {
            self.order.insert((rank, Arc::clone(name)));
        }
        edited
    }

    pub(super) fn push(
        &mut self,
        request: &WaitingRequest,
        rank: RequestRank,
        ticket: QueueTicket,
    ) {
        let WaitingRequest { tenant: ref name, arrived_at, bytes, .. } = *request;
        self.requests += 1;
        self.bytes += bytes;
        self.edit(name, |tenant| {
            tenant.waiting.insert(rank, ticket);
            tenant.arrivals.insert(rank.arrival, arrived_at);
            tenant.bytes += bytes;
        });
    }

    /// Removes a request. If it is served, it counts as service at `served_at`.
    pub(super) fn remove(
        &mut self,
        name: &Arc<str>,
        rank: RequestRank,
        bytes: u64,
        served_at: Option<Instant>,
    ) {
        let served = served_at.map(|at| (self.cost(bytes, at), at));
        self.requests -= 1;
        self.bytes -= bytes;
        if served.is_some()
            && let Some(rank) = self.tenants.get(name).and_then(|tenant| tenant.rank)
        {
            self.last_served = self.last_served.max(rank.served);
        }
        self.edit(name, |tenant| {
            tenant.waiting.remove(&rank);
            tenant.arrivals.remove(&rank.arrival);
            tenant.bytes -= bytes;
            if let Some((served, now)) = served {
                tenant.served = tenant.served.plus(served);
                tenant.released += 1;
                tenant.last_turn_at = Some(now);
            }
        });
    }

    /// The service that a request of `bytes` counts as, if it is served at `now`.
    pub(super) fn cost(&self, bytes: u64, now: Instant) -> ServiceLevel {
        let amount = match self.fairness {
            Fairness::None => return ServiceLevel::NONE,
            Fairness::RoundRobin | Fairness::MostTurns(_) => 1.0,
            Fairness::LeastServed { .. } => {
                let bytes = f64::from(u32::try_from(bytes).unwrap_or(u32::MAX));
                bytes / BYTES_PER_TOKEN + OUTPUT_TOKENS * OUTPUT_TOKEN_COST
            }
        };
        self.clock.level(amount, now)
    }

    /// Counts the service that is known only once the response has ended. Returns false if the
    /// fairness policy does not use it.
    pub(super) fn request_finished(
        &mut self,
        name: &Arc<str>,
        request: FinishedRequest,
        now: Instant,
    ) -> bool {
        let correction = match self.fairness {
            Fairness::None | Fairness::RoundRobin => return false,
            Fairness::MostTurns(_) => 0.0,
            Fairness::LeastServed { .. } => {
                let tokens = u32::try_from(request.response_tokens).unwrap_or(u32::MAX);
                let escape_bytes = u32::try_from(request.escape_bytes).unwrap_or(u32::MAX);
                (f64::from(tokens) - OUTPUT_TOKENS) * OUTPUT_TOKEN_COST
                    - f64::from(escape_bytes) / BYTES_PER_TOKEN
            }
        };
        let uncounted = request.uncounted_bytes.map(|bytes| self.cost(bytes, now));
        let served =
            self.clock.level(correction, now).plus(uncounted.unwrap_or(ServiceLevel::NONE));
        self.edit(name, |tenant| {
            tenant.served = tenant.served.plus(served);
            tenant.released += u64::from(uncounted.is_some());
            tenant.last_turn_at = Some(now);
        });
        true
    }

    /// The tenants with waiting requests on any replica, in serving order.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Tenant> {
        self.order.iter().filter_map(|(_, name)| self.tenants.get(name))
    }

    /// The tenant that is served next, and its next request.
    pub(super) fn next(&self) -> Option<(Arc<str>, NextRequest)> {
        let (_, name) = self.order.first()?;
        let (_, next) = self.tenants.get(name)?.next()?;
        Some((Arc::clone(name), next))
    }

    /// The next local request, ignoring the requests on other replicas.
    pub(super) fn next_local(&self) -> Option<QueueTicket> {
        let mut tenants = self.order.iter().filter_map(|(_, name)| self.tenants.get(name));
        let (_, ticket) =
            tenants.find(|tenant| tenant.has_local_requests())?.waiting.first_key_value()?;
        Some(*ticket)
    }

    /// Reserves capacity for a tenant's request on the peer at `position`.
    pub(super) fn reserve(&mut self, name: &Arc<str>, position: usize, now: Instant) {
        let demand = self.tenants.get(name).and_then(|tenant| tenant.remote.get(position));
        let mean = demand.map_or(0, |(_, demand)| demand.bytes / demand.requests.max(1));
        let cost = self.cost(mean, now);
        self.edit(name, |tenant| {
            tenant.reserved = tenant.reserved.plus(cost);
            if let Some((_, demand)) = tenant.remote.get_mut(position) {
                demand.reserved += 1;
            }
        });
    }

    /// Clears a tenant's reservations.
    pub(super) fn unreserve(&mut self, name: &Arc<str>) {
        self.edit(name, |tenant| {
            tenant.reserved = ServiceLevel::NONE;
            for (_, demand) in &mut tenant.remote {
                demand.reserved = 0;
            }
        });
    }
}
