//! Rules that find an endpoint hung, failing, slow, overloaded or restarted, by comparing it with
//! the rest of its pool and with its own past.
//!
//! A round is one run of the detector, every four seconds, and a window is the sum of the last five
//! rounds. A `Member` is an endpoint with its latest scraped load. Of the counters, `Failed` is
//! 5xx, `Rejected` 4xx, `Abandoned` ended without a response, `Bypassed` picked for this endpoint
//! but sent elsewhere by the gateway, and `Substituted` the reverse.

use std::{sync::Arc, time::Instant};

use convoy_picking::endpoints::{
    Avoidance, BreakerState, Cause, Load, Member, PoolEndpoint, ResponseStat, TTFT_BUCKETS,
};

use convoy_runtime::clock;

use super::{
    Counters,
    significance::{CASES_MIN, is_outlier, smoothed_rate},
};
use crate::findings::{Finding, FindingKind, kinds};

/// A condition is reported once it has held for this many consecutive rounds.
const SUSTAINED_ROUNDS: u32 = 3;

/// Picks leave an endpoint that hangs at once. It is reported if that lasts into a second round.
const STALLED_ROUNDS: u32 = 2;

/// An engine is not full, but broken, if it has no requests and still accepts none for this long.
const UNAVAILABLE_ROUNDS: u32 = 6;

/// A restart is reported for a minute.
const RESTART_ROUNDS: u32 = 15;

/// An endpoint with a problem loses its traffic, and with it the evidence. So its finding stays
/// until it has served [`RECOVERY_RESPONSES`] responses in one window, or for two minutes.
const LINGER_ROUNDS: u32 = 30;
const RECOVERY_RESPONSES: u64 = 5;

/// Engines keep a few per cent of the KV cache free, and queue requests rather than use it.
const FULL_RATIO: f64 = 0.95;

/// Slow means four times slower, or two doublings of TTFT. GPUs of different generations differ by
/// less.
const SLOW_STEPS: usize = 2;
const SLOW_FACTOR: f64 = 4.0;

/// Prompt lengths, and prefill times per token, vary by chance by less than this factor.
const LONGER_FACTOR: f64 = 2.0;

/// Fewer output tokens give no reliable decode speed.
const TOKENS_MIN: u64 = 32;

/// A TTFT below this is never slow, however fast the other endpoints are.
const SLOW_TTFT_MS_MIN: u64 = 500;

/// A decode speed above this is never slow: it is several times as fast as people read.
const SLOW_TOKENS_PER_S_MAX: f64 = 50.0;

/// A batch of this size slows its requests down. Engines run hundreds before they queue any.
const PILE_RUNNING_MIN: u32 = 16;

/// The detector's state for one incarnation of an endpoint.
#[derive(Debug)]
pub(super) struct EndpointHistory {
    endpoint: Arc<PoolEndpoint>,
    cumulative: Counters,
    was_scraped: bool,
    /// What the circuit breakers have proven against the endpoint, and its consecutive failures
    /// if it is ejected.
    proven: Option<Avoidance>,
    failure_streak: u8,
    /// Consecutive rounds in which the endpoint was stalled, accepted nothing although it was idle,
    /// had a full cache, or had requests piled up.
    stalled_rounds: u32,
    unavailable_rounds: u32,
    full_rounds: u32,
    piled_rounds: u32,
    /// Rounds left for which a restart, or an earlier finding, is still reported.
    restart_rounds: u32,
    lingering: Option<(Finding, u32)>,
}

/// The other endpoints of the pool.
pub(super) struct EndpointPeers {
    pub(super) counters: Counters,
    /// One of them is idle, and the scorers may be the reason.
    pub(super) has_idle: bool,
}

/// A kind of finding, and its message without the leading endpoint address.
type Diagnosis = Option<(&'static FindingKind, String)>;

impl EndpointHistory {
    pub(super) fn new(member: &Member) -> Self {
        Self {
            endpoint: Arc::clone(&member.endpoint),
            cumulative: Counters::default(),
            was_scraped: false,
            proven: None,
            failure_streak: 0,
            unavailable_rounds: 0,
            stalled_rounds: 0,
            full_rounds: 0,
            piled_rounds: 0,
            restart_rounds: 0,
            lingering: None,
        }
    }

    /// Resets this state if the endpoint's counters were replaced, and returns whether it did.
    pub(super) fn reset_if_replaced(&mut self, member: &Member) -> bool {
        if self.endpoint.state.is_same(&member.endpoint.state) {
            return false;
        }
        // Counters are also replaced when the endpoint store restarts, but then the incarnation
        // stays the same.
        let PoolEndpoint { key, incarnation, .. } = &*member.endpoint;
        let is_new_incarnation = incarnation.is_some() && *incarnation != self.endpoint.incarnation;
        let has_restarted = is_new_incarnation && *key == self.endpoint.key && self.was_scraped;
        *self = Self {
            restart_rounds: if has_restarted { RESTART_ROUNDS } else { 0 },
            ..Self::new(member)
        };
        true
    }

    /// Returns the increments of this replica's counters since the last round.
    pub(super) fn record(&mut self, member: &Member, now: Instant) -> Counters {
        let state = &member.endpoint.state;
        let cumulative = Counters::for_endpoint(state);
        let added = cumulative.minus(&self.cumulative);
        // Each scrape checks this, too, but a hung engine may stop serving `/metrics`.
        if let Some(load) = load(member) {
            state.check_progress(load, now);
        }
        update_streak(&mut self.stalled_rounds, state.stall.is_stalled());
        self.proven = state.scoped.summary(now).filter(|avoidance| avoidance.is_proven);
        let is_open = matches!(state.breaker.state(), BreakerState::Open(_));
        self.failure_streak = if is_open { state.failure_streak(now) } else { 0 };
        (self.cumulative, self.was_scraped) = (cumulative, load(member).is_some());
        added
    }

    /// The most important finding about the endpoint, whose window is `own`.
    pub(super) fn evaluate(
        &mut self,
        member: &Member,
        own: &Counters,
        peers: &EndpointPeers,
    ) -> Option<Finding> {
        let address = member.endpoint.key.address;
        let to_finding = |(kind, message): (&'static FindingKind, String)| {
            kind.finding(format!("{address} {message}")).about([address.to_string()])
        };
        let overloaded = self.overloaded(member, peers.has_idle);
        // Queueing already explains slowness, so an overloaded endpoint is not also called slow.
        let slow = || if overloaded.is_none() { slow(member, own, &peers.counters) } else { None };
        let unavailable = self.unavailable(member, own);
        let failing = || failing(self.failure_streak, own, &peers.counters);
        let found = self
            .hanging()
            .or_else(failing)
            .or_else(|| self.proven_fault())
            .or(unavailable)
            .or_else(slow);
        let has_recovered = own.get(ResponseStat::Started) >= RECOVERY_RESPONSES;
        let earlier = if has_recovered { None } else { self.lingering.take() };
        let earlier = earlier.and_then(|(finding, left)| Some((finding, left.checked_sub(1)?)));
        self.lingering = found.map(|found| (to_finding(found), LINGER_ROUNDS)).or(earlier);
        let restarted = (self.restart_rounds > 0)
            .then(|| (&kinds::ENDPOINT_RESTARTED, "has restarted, and lost its cache".to_owned()));
        self.restart_rounds = self.restart_rounds.saturating_sub(1);
        let lingering = self.lingering.as_ref().map(|(finding, _)| finding.clone());
        lingering.or_else(|| overloaded.or(restarted).map(to_finding))
    }

    fn hanging(&self) -> Diagnosis {
        let message = "hangs: it has requests, but sends no responses and makes no progress";
        let is_silent =
            self.failure_streak > 0 && self.proven.is_some_and(|it| it.cause == Cause::Silent);
        (self.stalled_rounds >= STALLED_ROUNDS || is_silent)
            .then(|| (&kinds::ENDPOINT_HANGS, message.to_owned()))
    }

    /// The breakers leave an endpoint too few requests for the outlier test, so their proof counts.
    fn proven_fault(&self) -> Diagnosis {
        let proven = self.proven?;
        match proven.cause {
            Cause::NotFound => Some((
                &kinds::ENDPOINT_REJECTS,
                format!("seems to serve another model: it {proven}"),
            )),
            Cause::Rejected => Some((&kinds::ENDPOINT_REJECTS, proven.to_string())),
            Cause::Error | Cause::Silent | Cause::Incomplete => {
                Some((&kinds::ENDPOINTS_FAILING, proven.to_string()))
            }
            Cause::Full | Cause::Abandoned => None,
        }
    }

    /// A gateway also returns 503 for an endpoint that it cannot reach.
    fn unavailable(&mut self, member: &Member, own: &Counters) -> Diagnosis {
        let is_busy = load(member).is_some_and(|load| load.running_requests.unwrap_or(0) > 0);
        let accepts_none = own.full() > 0 && own.get(ResponseStat::Started) == 0;
        update_streak(&mut self.unavailable_rounds, accepts_none && !is_busy);
        let message = "returns only 429 or 503, although it runs no requests";
        (self.unavailable_rounds >= UNAVAILABLE_ROUNDS)
            .then(|| (&kinds::ENDPOINTS_FAILING, message.to_owned()))
    }

    fn overloaded(&mut self, member: &Member, has_idle_peer: bool) -> Diagnosis {
        let load = load(member)?;
        let (used, waiting) =
            (load.kv_used_ratio.unwrap_or(0.0), load.waiting_requests.unwrap_or(0));
        update_streak(&mut self.full_rounds, used >= FULL_RATIO);
        let running = load.running_requests.unwrap_or(0);
        let is_pile = u64::from(waiting) >= CASES_MIN || running >= PILE_RUNNING_MIN;
        update_streak(&mut self.piled_rounds, has_idle_peer && is_pile);
        if self.piled_rounds >= SUSTAINED_ROUNDS {
            let message = format!(
                "has {waiting} requests waiting and {running} running while another endpoint is \
                 idle: the scorers pile them up"
            );
            return Some((&kinds::REQUESTS_PILED, message));
        }
        let message = || format!("has a full KV cache: {:.0}% is in use", used * 100.0);
        (self.full_rounds >= SUSTAINED_ROUNDS).then(|| (&kinds::CACHE_FULL, message()))
    }
}

fn failing(failure_streak: u8, own: &Counters, peers: &Counters) -> Diagnosis {
    let has_failure_streak = u64::from(failure_streak) >= CASES_MIN;
    let (all, bypassed) = (own.responses(), own.get(ResponseStat::Bypassed));
    let ((failed, rejected), (others_failed, others_rejected)) = (own.faults(), peers.faults());
    let stands_out = |own, others| is_outlier(own, all, smoothed_rate(others, peers.responses()));
    // If no endpoint serves anything, there is nothing to compare with.
    let all_fail = failed >= CASES_MIN
        && own.get(ResponseStat::Started) + peers.get(ResponseStat::Started) == 0;
    // If the gateway sends it requests that were picked for other endpoints, it is reachable.
    if has_failure_streak && bypassed > failed && own.get(ResponseStat::Substituted) == 0 {
        let message = "is not reached by the gateway, which sends its requests to other endpoints";
        return Some((&kinds::ENDPOINT_UNREACHED, message.to_owned()));
    }
    if (has_failure_streak && failed > 0) || all_fail || stands_out(failed, others_failed) {
        let (others, total) = (others_failed, peers.responses());
        let message = format!(
            "is failing requests: {failed} of its last {all}, the others {others} of {total}"
        );
        return Some((&kinds::ENDPOINTS_FAILING, message));
    }
    // Responses are counted at the decode endpoint, so a prefill-only endpoint has none.
    if has_failure_streak
        && all + bypassed + own.get(ResponseStat::Abandoned) == 0
        && peers.get(ResponseStat::Failed) > 0
    {
        let message = "prefills requests that fail, here or at their decode endpoints";
        return Some((&kinds::ENDPOINTS_FAILING, message.to_owned()));
    }
    // Require a majority, since one client's invalid requests may all go to the same endpoint.
    (2 * rejected > all && stands_out(rejected, others_rejected)).then(|| {
        let message = match own.get(ResponseStat::NotFound) {
            missing if 2 * missing > rejected => format!(
                "seems to serve another model: it rejects {missing} of {all} requests with 404"
            ),
            _ => format!("rejects {rejected} of {all} requests with 4xx, unlike the others"),
        };
        (&kinds::ENDPOINT_REJECTS, message)
    })
}

fn slow(member: &Member, own: &Counters, peers: &Counters) -> Diagnosis {
    let (ours, theirs) = (own.stats(), peers.stats());
    let is_late = |step: usize| {
        let usual =
            smoothed_rate(peers.later_than(step - SLOW_STEPS), peers.get(ResponseStat::Started));
        is_outlier(own.later_than(step), own.get(ResponseStat::Started), usual)
    };
    // The slowdown factor compares an engine with the pool's median. Picks avoid an engine with a
    // high one, so there are only one or two responses to go by.
    let is_avoided = member.endpoint.state.latency.slowdown_factor() >= SLOW_FACTOR;
    let ttft_ms = ours.ttft_ms.zip(theirs.ttft_ms);
    let is_noticeable =
        ttft_ms.is_some_and(|(ours, theirs)| ours >= SLOW_TTFT_MS_MIN.max(theirs << SLOW_STEPS));
    let is_delayed = (SLOW_STEPS..TTFT_BUCKETS).any(is_late) && !has_longer_prompts(own, peers);
    if (is_avoided && is_noticeable) || is_delayed {
        let (ours, theirs) = ttft_ms?;
        let message = format!("is slow: its TTFT is {ours} ms, that of the others {theirs} ms");
        return Some((&kinds::ENDPOINT_SLOW, message));
    }
    let (ours, theirs) = ours.tokens_per_s.zip(theirs.tokens_per_s)?;
    let is_known = |counters: &Counters| {
        counters.get(ResponseStat::OutputTokens) >= TOKENS_MIN
            && counters.get(ResponseStat::Started) >= CASES_MIN
    };
    let message =
        || format!("is slow: it decodes {ours:.0} tokens per second, the others {theirs:.0}");
    (is_known(own)
        && is_known(peers)
        && ours < SLOW_TOKENS_PER_S_MAX
        && SLOW_FACTOR * ours <= theirs)
        .then(|| (&kinds::ENDPOINT_SLOW, message()))
}

/// Whether longer uncached prompts explain the endpoint's higher TTFT.
fn has_longer_prompts(own: &Counters, peers: &Counters) -> bool {
    let relative =
        |statistic: fn(&Counters) -> Option<f64>| Some(statistic(own)? / statistic(peers)?);
    let both =
        relative(Counters::mean_first_token_us).zip(relative(Counters::mean_uncached_tokens));
    both.is_some_and(|(later, longer)| longer >= LONGER_FACTOR && later < LONGER_FACTOR * longer)
}

/// Whether the endpoint could take requests, but has almost none.
pub(super) fn is_idle(member: &Member) -> bool {
    let is_unloaded = |load: &Load| {
        !load.is_asleep
            && load.waiting_requests == Some(0)
            && matches!(load.running_requests, Some(0 | 1))
    };
    let state = &member.endpoint.state;
    let is_healthy = state.breaker.is_closed() && state.scoped.summary(clock::now()).is_none();
    member.ready && is_healthy && load(member).is_some_and(is_unloaded)
}

/// The last scraped load, however stale, since a hung engine may stop serving `/metrics`.
fn load(member: &Member) -> Option<&Load> {
    member.sample.as_deref().map(|sample| &sample.load)
}

fn update_streak(streak: &mut u32, holds: bool) {
    *streak = if holds { streak.saturating_add(1) } else { 0 };
}
