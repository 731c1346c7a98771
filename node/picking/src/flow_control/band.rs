//! The requests of one priority, by tenant.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    BandSettings, Fairness,
    request::{CountedRequest, QueueTicket, WaitingRequest},
    service::{ServiceClock, ServiceLevel},
    tenant::{NextRequest, RequestTurn, Tenant, TenantTurn},
};

/// Where tenants take turns, a turn counts half after this time. Differences between replicas fade
/// just as fast.
const TURNS_HALF_LIFE: Duration = Duration::from_secs(5);

/// The assumed length of a response in tokens. A token that is generated costs as much as two that are read.
const ANSWER_TOKENS: f64 = 32.0;
const ANSWER_TOKEN_COST: f64 = 2.0;

/// Bytes of a request for each token of its prompt.
const BYTES_PER_TOKEN: f64 = 4.0;

/// The waiting requests of one priority.
#[derive(Debug)]
pub(super) struct Band {
    fairness: Fairness,
    pub(super) clock: ServiceClock,
    pub(super) tenants: HashMap<Arc<str>, Tenant>,
    /// The tenants with waiting requests, here or elsewhere.
    turns: BTreeSet<(TenantTurn, Arc<str>)>,
    /// What the last tenant had been served when it was its turn.
    last_served: ServiceLevel,
    /// Waiting here.
    pub(super) requests: u64,
    pub(super) bytes: u64,
    /// Waiting on other replicas.
    pub(super) elsewhere: u64,
}

impl Band {
    pub(super) fn new(settings: &BandSettings, began_at: Instant) -> Self {
        let half_life = match settings.fairness {
            Fairness::None | Fairness::RoundRobin => TURNS_HALF_LIFE,
            Fairness::LeastServed { half_life } => half_life,
            Fairness::MostTurns(turns) => turns.inactivity,
        };
        Self {
            fairness: settings.fairness,
            clock: ServiceClock::new(began_at, half_life),
            tenants: HashMap::new(),
            turns: BTreeSet::new(),
            last_served: ServiceLevel::NONE,
            requests: 0,
            bytes: 0,
            elsewhere: 0,
        }
    }

    /// All tenants that are known.
    #[expect(clippy::disallowed_methods, reason = "they are sorted")]
    pub(super) fn tenants_by_name(&self) -> Vec<(&Arc<str>, &Tenant)> {
        let mut tenants: Vec<_> = self.tenants.iter().collect();
        tenants.sort_unstable_by_key(|(name, _)| *name);
        tenants
    }

    /// Changes a tenant, and moves it to its turn.
    pub(super) fn edit<T>(&mut self, name: &Arc<str>, edit: impl FnOnce(&mut Tenant) -> T) -> T {
        let tenant = self.tenants.entry(Arc::clone(name)).or_default();
        let before = tenant.turn.take();
        if let Some(turn) = before {
            self.turns.remove(&(turn, Arc::clone(name)));
        }
        let edited = edit(tenant);
        let mut turn = tenant.turn_by(self.fairness, self.clock);
        if before.is_none() && turn.is_some() && self.fairness == Fairness::RoundRobin {
            let first = self.turns.first().map_or(self.last_served, |(turn, _)| turn.served);
            tenant.forfeited = tenant.forfeited.plus(tenant.served_in_all().up_to(first));
            turn = tenant.turn_by(self.fairness, self.clock);
        }
        tenant.turn = turn;
        if let Some(turn) = turn {
            self.turns.insert((turn, Arc::clone(name)));
        }
        edited
    }

    pub(super) fn push(
        &mut self,
        request: &WaitingRequest,
        turn: RequestTurn,
        ticket: QueueTicket,
    ) {
        let WaitingRequest { tenant: ref name, arrived_at, bytes, .. } = *request;
        self.requests += 1;
        self.bytes += bytes;
        self.edit(name, |tenant| {
            tenant.waiting.insert(turn, ticket);
            tenant.arrivals.insert(turn.arrival, arrived_at);
            tenant.bytes += bytes;
        });
    }

    /// Removes a request. If it is served, it counts as service at `served_at`.
    pub(super) fn remove(
        &mut self,
        name: &Arc<str>,
        turn: RequestTurn,
        bytes: u64,
        served_at: Option<Instant>,
    ) {
        let served = served_at.map(|at| (self.cost(bytes, at), at));
        self.requests -= 1;
        self.bytes -= bytes;
        if served.is_some()
            && let Some(turn) = self.tenants.get(name).and_then(|tenant| tenant.turn)
        {
            self.last_served = self.last_served.max(turn.served);
        }
        self.edit(name, |tenant| {
            tenant.waiting.remove(&turn);
            tenant.arrivals.remove(&turn.arrival);
            tenant.bytes -= bytes;
            if let Some((served, now)) = served {
                tenant.served = tenant.served.plus(served);
                tenant.released += 1;
                tenant.last_turn_at = Some(now);
            }
        });
    }

    /// What one request of `bytes` counts as when it is served at `now`.
    pub(super) fn cost(&self, bytes: u64, now: Instant) -> ServiceLevel {
        let amount = match self.fairness {
            Fairness::None => return ServiceLevel::NONE,
            Fairness::RoundRobin | Fairness::MostTurns(_) => 1.0,
            Fairness::LeastServed { .. } => {
                let bytes = f64::from(u32::try_from(bytes).unwrap_or(u32::MAX));
                bytes / BYTES_PER_TOKEN + ANSWER_TOKENS * ANSWER_TOKEN_COST
            }
        };
        self.clock.level(amount, now)
    }

    /// Counts the service that is known only once the response has ended. Returns false if the
    /// fairness policy does not use it.
    pub(super) fn answered(
        &mut self,
        name: &Arc<str>,
        request: CountedRequest,
        now: Instant,
    ) -> bool {
        let more = match self.fairness {
            Fairness::None | Fairness::RoundRobin => return false,
            Fairness::MostTurns(_) => 0.0,
            Fairness::LeastServed { .. } => {
                let tokens = u32::try_from(request.response_tokens).unwrap_or(u32::MAX);
                (f64::from(tokens) - ANSWER_TOKENS) * ANSWER_TOKEN_COST
            }
        };
        let uncounted = request.uncounted_bytes.map(|bytes| self.cost(bytes, now));
        let served = self.clock.level(more, now).plus(uncounted.unwrap_or(ServiceLevel::NONE));
        self.edit(name, |tenant| {
            tenant.served = tenant.served.plus(served);
            tenant.released += u64::from(uncounted.is_some());
            tenant.last_turn_at = Some(now);
        });
        true
    }

    /// The tenants with waiting requests, here or elsewhere.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Tenant> {
        self.turns.iter().filter_map(|(_, name)| self.tenants.get(name))
    }

    /// The tenant whose turn it is, and its next request.
    pub(super) fn next(&self) -> Option<(Arc<str>, NextRequest)> {
        let (_, name) = self.turns.first()?;
        let (_, next) = self.tenants.get(name)?.next()?;
        Some((Arc::clone(name), next))
    }

    /// The request here that is next, whatever waits elsewhere.
    pub(super) fn next_here(&self) -> Option<QueueTicket> {
        let mut tenants = self.turns.iter().filter_map(|(_, name)| self.tenants.get(name));
        let (_, ticket) = tenants.find(|tenant| tenant.waits_here())?.waiting.first_key_value()?;
        Some(*ticket)
    }

    /// Sets room aside for a request on another replica.
    pub(super) fn reserve(&mut self, name: &Arc<str>, position: usize, now: Instant) {
        let demand = self.tenants.get(name).and_then(|tenant| tenant.elsewhere.get(position));
        let mean = demand.map_or(0, |(_, demand)| demand.bytes / demand.requests.max(1));
        let cost = self.cost(mean, now);
        self.edit(name, |tenant| {
            tenant.reserved = tenant.reserved.plus(cost);
            if let Some((_, demand)) = tenant.elsewhere.get_mut(position) {
                demand.reserved += 1;
            }
        });
    }

    /// Forgets what was set aside for a tenant.
    pub(super) fn unreserve(&mut self, name: &Arc<str>) {
        self.edit(name, |tenant| {
            tenant.reserved = ServiceLevel::NONE;
            for (_, demand) in &mut tenant.elsewhere {
                demand.reserved = 0;
            }
        });
    }
}
