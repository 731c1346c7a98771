//! Outlier detection: finds endpoints and gateways that misbehave, from the last 20 seconds of
//! requests on all replicas.
//!
//! This module is pure, and time passes in rounds. In each round a replica
//! [records](OutlierDetector::record) its own counters in a sliding window, and then
//! [evaluates](OutlierDetector::evaluate) the sum of all replicas' windows. `endpoint` has the
//! rules for a single endpoint, and `significance` has the statistical test. The results are only
//! reported: ejecting an endpoint is the circuit breaker's job. A finding is one reported problem.
//! The view is the snapshot of the pool, with one member per endpoint. A request that the gateway
//! sends to an endpoint other than the picked one counts as `Bypassed` at the picked one and
//! `Substituted` at the other.

mod counters;
mod endpoint;

mod significance;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Error,
    net::SocketAddr,
    time::{Duration, Instant},
};

use convoy_picking::endpoints::{ResponseStat, View};
use convoy_proto::admin::TrafficStats;
use convoy_serving::{metrics::GatewayError, published::PublishedView};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter},
};
use serde::{Deserialize, Serialize};

use self::{
    endpoint::{EndpointHistory, EndpointPeers},
    significance::{CASES_MIN, is_outlier, ratio, to_f64},
};
use crate::findings::{Finding, FindingKind, kinds};

pub(crate) use self::counters::Counters;

pub(crate) const ROUND_INTERVAL: Duration = Duration::from_secs(4);

/// Rounds in the sliding window. A new problem fills every replica's window within half a minute.
const WINDOW_ROUNDS: usize = 5;

/// Counter increments over some rounds. Peers exchange it as JSON, so the field names are part of
/// the wire format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TrafficWindow {
    endpoints: BTreeMap<SocketAddr, Counters>,
    gateways: Counters,
}

/// The result of one round for one pool.
#[derive(Debug, Default)]
pub(crate) struct TrafficAnalysis {
    pub(crate) pool: TrafficStats,
    pub(crate) endpoints: BTreeMap<SocketAddr, TrafficStats>,
    /// At most one finding per endpoint.
    pub(crate) endpoint_findings: BTreeMap<SocketAddr, Finding>,
    /// The findings about the pool as a whole, and about its gateways.
    pub(crate) pool_findings: Vec<Finding>,
    /// Gateways do not report which endpoint served, so ignored picks cannot be detected.
    pub(crate) is_unconfirmed: bool,
}

/// The outlier detector of one pool.
#[derive(Debug, Default)]
pub(crate) struct OutlierDetector {
    /// The increments of each recent round, the newest first.
    rounds: VecDeque<TrafficWindow>,
    endpoints: BTreeMap<SocketAddr, EndpointHistory>,
    gateway_errors: Counters,
    baseline: Baseline,
}

impl OutlierDetector {
    /// Records the cumulative counters of the endpoints in `view` and of `gateway_errors`, and
    /// returns this replica's window.
    pub(crate) fn record(
        &mut self,
        view: &View,
        gateway_errors: Counters,
        now: Instant,
    ) -> TrafficWindow {
        let mut added = TrafficWindow {
            gateways: gateway_errors.minus(&self.gateway_errors),
            ..TrafficWindow::default()
        };
        self.gateway_errors = gateway_errors;
        let mut known = std::mem::take(&mut self.endpoints);
        for member in &view.members {
            let address = member.endpoint.key.address;
            if self.endpoints.contains_key(&address) {
                continue;
            }
            let mut history =
                known.remove(&address).unwrap_or_else(|| EndpointHistory::new(member));
            if history.reset_if_replaced(member) {
                for round in &mut self.rounds {
                    round.endpoints.remove(&address);
                }
            }
            added.endpoints.insert(address, history.record(member, now));
            self.endpoints.insert(address, history);
        }
        added.endpoints.retain(|_, counters| counters.0.iter().any(|sum| *sum > 0));
        self.rounds.truncate(WINDOW_ROUNDS - 1);
        // The first round is left out, because its counts may be of any age.
        self.rounds.push_front(if self.rounds.is_empty() {
            TrafficWindow::default()
        } else {
            added
        });
        TrafficWindow::sum(&self.rounds)
    }

    /// Evaluates the summed `window` of all replicas. With `may_pile_up`, the scorers can prefer a
    /// queue to an idle endpoint.
    pub(crate) fn evaluate(
        &mut self,
        view: &View,
        window: &TrafficWindow,
        may_pile_up: bool,
    ) -> TrafficAnalysis {
        let (mut pool, none) = (Counters::default(), Counters::default());
        for counters in window.endpoints.values() {
            pool.add(counters);
        }
        let has_idle = may_pile_up && view.members.iter().any(endpoint::is_idle);
        let endpoint_findings = view.members.iter().filter_map(|member| {
            let address = member.endpoint.key.address;
            let own = window.endpoints.get(&address).unwrap_or(&none);
            let peers = EndpointPeers { counters: pool.minus(own), has_idle };
            Some((address, self.endpoints.get_mut(&address)?.evaluate(member, own, &peers)?))
        });
        TrafficAnalysis {
            pool: pool.stats(),
            endpoints: window
                .endpoints
                .iter()
                .map(|(at, counters)| (*at, counters.stats()))
                .collect(),
            endpoint_findings: endpoint_findings.collect(),
            pool_findings: self.baseline.evaluate(window, &pool),
            is_unconfirmed: 2 * pool.get(ResponseStat::Unconfirmed) > pool.responses(),
        }
    }
}

impl TrafficWindow {
    pub(crate) fn sum<'w>(windows: impl IntoIterator<Item = &'w Self>) -> Self {
        let mut all = Self::default();
        for window in windows {
            all.gateways.add(&window.gateways);
            for (address, counters) in &window.endpoints {
                all.endpoints.entry(*address).or_default().add(counters);
            }
        }
        all
    }
}

/// The weight of one round in the EWMA of the baseline, which therefore covers about ten minutes.
const ROUND_WEIGHT: f64 = 1.0 / 150.0;

/// The weight while errors are elevated. They become the baseline after twenty minutes, long after
/// an alert has fired.
const ELEVATED_ROUND_WEIGHT: f64 = ROUND_WEIGHT / 5.0;

/// The baseline error rate is clamped to this range.
const BASELINE_ERROR_RATE: (f64, f64) = (0.01, 0.1);

/// Consecutive empty windows after which traffic counts as stopped. With the length of the first
/// window, that is a minute.
const IDLE_ROUNDS: u32 = 11;

/// Below this baseline of requests per window (one per second), a pause is not surprising.
const BUSY_REQUESTS: f64 = 20.0;

/// Each gateway error, with its kind of finding and the message that follows its count.
static GATEWAY_ERRORS: [(GatewayError, &FindingKind, &str); 4] = [
    (
        GatewayError::NoTls,
        &kinds::GATEWAY_TLS,
        "connections from gateways failed: they use no TLS, but the picker expects it",
    ),
    (
        GatewayError::Handshake,
        &kinds::GATEWAY_TLS,
        "connections from gateways failed in the TLS handshake",
    ),
    (
        GatewayError::NoHttp2,
        &kinds::GATEWAY_PROTOCOL,
        "connections from gateways failed: they do not use HTTP/2",
    ),
    (
        GatewayError::NoBody,
        &kinds::BODIES_MISSING,
        "requests were routed without their prompt: the gateway sends no bodies",
    ),
];

/// Exponentially weighted moving averages (EWMA) of the pool's past windows.
#[derive(Debug, Default)]
struct Baseline {
    requests: f64,
    error_rate: f64,
    idle_rounds: u32,
}

impl Baseline {
    /// Returns the pool-wide findings, and folds the window into the baseline. `pool` is the sum
    /// over the window's endpoints.
    fn evaluate(&mut self, window: &TrafficWindow, pool: &Counters) -> Vec<Finding> {
        let picker_rejected = window.gateways.gateway_errors(GatewayError::Rejected);
        // Picks back off from a full engine, which is a problem only if all are full.
        let is_pool_full = window.endpoints.values().all(|counters| counters.full() > 0);
        let backed_off = if is_pool_full { 0 } else { pool.full() };
        let errors = pool.errors().saturating_sub(backed_off) + picker_rejected;
        let requests = errors.max(pool.get(ResponseStat::Sent) + picker_rejected);
        let mut found = Vec::from_iter(ignored_picks(window, pool));
        for (error, kind, message) in GATEWAY_ERRORS {
            // Require 2 % of requests, so that a port scan during heavy traffic is not reported as
            // a broken gateway.
            let count = window.gateways.gateway_errors(error);
            if count >= CASES_MIN.max(requests / 50) {
                found.push(kind.finding(format!("{count} {message}")));
            }
        }
        if window.gateways.gateway_errors(GatewayError::UnknownObjective) > 0 {
            let message = "requests name an objective that does not exist; the log says which";
            found.push(kinds::OBJECTIVE_UNKNOWN.finding(message));
        }
        let is_elevated = is_outlier(
            errors,
            requests,
            self.error_rate.clamp(BASELINE_ERROR_RATE.0, BASELINE_ERROR_RATE.1),
        );
        if is_elevated {
            let (failed, rejected) =
                (pool.get(ResponseStat::Failed), pool.get(ResponseStat::Rejected));
            found.push(kinds::ERRORS_RISEN.finding(format!(
                "{errors} of {requests} requests ended in errors: {failed} with 5xx, {rejected} \
                 with 4xx, {picker_rejected} rejected by the picker"
            )));
        }
        self.requests += ROUND_WEIGHT * (to_f64(requests) - self.requests);
        if requests == 0 {
            self.idle_rounds = self.idle_rounds.saturating_add(1);
        } else {
            self.idle_rounds = 0;
            let weight = if is_elevated { ELEVATED_ROUND_WEIGHT } else { ROUND_WEIGHT };
            self.error_rate += weight * (ratio(errors, requests) - self.error_rate);
        }
        if self.idle_rounds >= IDLE_ROUNDS && self.requests >= BUSY_REQUESTS {
            let message = "no request has arrived for a minute or more, after steady traffic";
            found.push(kinds::TRAFFIC_STOPPED.finding(message));
        }
        found
    }
}

/// A gateway ignores picks if it bypasses endpoints that it can reach, or all endpoints.
fn ignored_picks(window: &TrafficWindow, pool: &Counters) -> Option<Finding> {
    let is_reached =
        |counters: &&Counters| counters.get(ResponseStat::Substituted) > 0 || pool.responses() == 0;
    let bypassed = window
        .endpoints
        .values()
        .filter(is_reached)
        .map(|counters| counters.get(ResponseStat::Bypassed));
    let bypassed = bypassed.fold(0, u64::saturating_add);
    let all = pool.responses().max(bypassed);
    is_outlier(bypassed, all, BASELINE_ERROR_RATE.0).then(|| {
        kinds::PICKS_IGNORED.finding(format!(
            "the gateway does not follow picks: it sent {bypassed} of {all} requests elsewhere"
        ))
    })
}

/// Each exported counter, with its name after `convoy_endpoint_` and its help.
const EXPORTED: [(ResponseStat, &str, &str); 10] = [
    (ResponseStat::Sent, "requests", "Requests that an endpoint was picked for."),
    (
        ResponseStat::Failed,
        "server_errors",
        "Responses with 5xx, or with an error in their stream.",
    ),
    (ResponseStat::Rejected, "client_errors", "Responses with 4xx."),
    (ResponseStat::Bypassed, "bypassed", "Requests that the gateway sent elsewhere."),
    (ResponseStat::Started, "first_tokens", "Responses that began successfully."),
    (ResponseStat::TtftUs, "first_token_seconds", "Time from picks to first tokens."),
    (
        ResponseStat::OutputTokens,
        "output_tokens",
        "Output tokens of responses whose decode speed was measured.",
    ),
    (ResponseStat::OutputUs, "output_seconds", "Decode time of the measured output tokens."),
    (ResponseStat::PromptTokens, "prompt_tokens", "Prompt tokens whose cached share is known."),
    (ResponseStat::CachedTokens, "cached_tokens", "Prompt tokens that responses report as cached."),
];

/// Exports each endpoint's response counters at scrape time.
#[derive(Debug)]
pub struct EndpointTrafficMetrics(pub PublishedView);

impl Collector for EndpointTrafficMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let view = self.0.load();
        let endpoints = view.members.iter().map(|member| &member.endpoint);
        let all: Vec<_> = endpoints
            .map(|endpoint| (&endpoint.key, Counters::for_endpoint(&endpoint.state)))
            .collect();
        for (sum, name, help) in EXPORTED {
            let unit = if name.ends_with("seconds") { 1_000_000 } else { 1 };
            let name = format!("convoy_endpoint_{name}");
            let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Counter)?;
            for (key, counters) in &all {
                let labels = [("endpoint_name", &*key.name), ("namespace", &*key.namespace)];
                ConstCounter::new(ratio(counters.get(sum), unit))
                    .encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
