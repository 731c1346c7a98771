//! What is wrong with gateways, and with the requests of the pool as a whole.

use convoy_picking::endpoints::AnswerSum;
use convoy_serving::metrics::GatewayFault;

use super::{
    TrafficWindow,
    sums::{CASES_MIN, TrafficSums, is_unusual, real, share},
};
use crate::admin::attention::{Problem, ProblemKind, kinds};

/// The weight of one look in what is usual, which so is of the last ten minutes.
const LOOK_WEIGHT: f64 = 1.0 / 150.0;

/// The same while errors have risen: they become usual after twenty minutes, when an alert has long fired.
const RISEN_LOOK_WEIGHT: f64 = LOOK_WEIGHT / 5.0;

/// The least and the greatest share of errors that passes for usual.
const USUAL_ERRORS: (f64, f64) = (0.01, 0.1);

/// Empty windows in a row: with the length of the first, a minute.
const SILENT_LOOKS: u32 = 11;

/// Requests in a usual window, below which a pause is no surprise: one a second.
const BUSY_REQUESTS: f64 = 20.0;

/// Each fault, with what is said after its count.
static FAULTS: [(GatewayFault, &ProblemKind, &str); 4] = [
    (
        GatewayFault::NoTls,
        &kinds::GATEWAY_TLS,
        "connections of gateways failed: they use no TLS, and the picker expects it",
    ),
    (
        GatewayFault::Handshake,
        &kinds::GATEWAY_TLS,
        "connections of gateways failed in the TLS handshake",
    ),
    (
        GatewayFault::NoHttp2,
        &kinds::GATEWAY_PROTOCOL,
        "connections of gateways failed: they speak no HTTP/2",
    ),
    (
        GatewayFault::NoBody,
        &kinds::BODIES_MISSING,
        "requests were picked for without their prompt: the gateway sends no bodies",
    ),
];

/// What a window has had on average.
#[derive(Debug, Default)]
pub(super) struct UsualTraffic {
    requests: f64,
    error_share: f64,
    silent_looks: u32,
}

impl UsualTraffic {
    /// The problems of a `window` whose endpoints add up to `pool`. It becomes part of what is usual.
    pub(super) fn judge(&mut self, window: &TrafficWindow, pool: &TrafficSums) -> Vec<Problem> {
        let refused = window.gateways.faults(GatewayFault::Refused);
        let errors = pool.errors() + refused;
        let requests = errors.max(pool.of(AnswerSum::Sent) + refused);
        let mut found = Vec::from_iter(ignored_picks(window, pool));
        for (fault, kind, what) in FAULTS {
            // A port scan beside much traffic is no gateway.
            let count = window.gateways.faults(fault);
            if CASES_MIN.max(requests / 50) <= count {
                found.push(kind.problem(format!("{count} {what}")));
            }
        }
        if 0 < window.gateways.faults(GatewayFault::UnknownObjective) {
            let what = "requests name an objective that does not exist; the log says which";
            found.push(kinds::OBJECTIVE_UNKNOWN.problem(what));
        }
        let has_risen =
            is_unusual(errors, requests, self.error_share.clamp(USUAL_ERRORS.0, USUAL_ERRORS.1));
        if has_risen {
            let (failed, rejected) = (pool.of(AnswerSum::Failed), pool.of(AnswerSum::Rejected));
            found.push(kinds::ERRORS_RISEN.problem(format!(
                "{errors} of {requests} requests ended in errors: {failed} with 5xx, {rejected} with 4xx, {refused} refused by the picker"
            )));
        }
        self.requests += LOOK_WEIGHT * (real(requests) - self.requests);
        if requests == 0 {
            self.silent_looks = self.silent_looks.saturating_add(1);
        } else {
            self.silent_looks = 0;
            let weight = if has_risen { RISEN_LOOK_WEIGHT } else { LOOK_WEIGHT };
            self.error_share += weight * (share(errors, requests) - self.error_share);
        }
        if SILENT_LOOKS <= self.silent_looks && BUSY_REQUESTS <= self.requests {
            let what = "no request has come for a minute or more, where there were many";
            found.push(kinds::TRAFFIC_STOPPED.problem(what));
        }
        found
    }
}

/// A gateway goes its own way if it passes over endpoints that it does reach, or over all.
fn ignored_picks(window: &TrafficWindow, pool: &TrafficSums) -> Option<Problem> {
    let is_reached =
        |sums: &&TrafficSums| 0 < sums.of(AnswerSum::Substituted) || pool.responses() == 0;
    let bypassed =
        window.endpoints.values().filter(is_reached).map(|sums| sums.of(AnswerSum::Bypassed));
    let bypassed = bypassed.fold(0, u64::saturating_add);
    let all = pool.responses().max(bypassed);
    is_unusual(bypassed, all, USUAL_ERRORS.0).then(|| {
        kinds::PICKS_IGNORED.problem(format!(
            "the gateway does not follow picks: it sent {bypassed} of {all} requests elsewhere"
        ))
    })
}
