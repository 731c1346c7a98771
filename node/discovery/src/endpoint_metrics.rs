//! Per-endpoint metrics: ejections by reason, failures, and requests in flight. A `Member` is one
//! endpoint, with its latest load, in the pool's published snapshot (the view).

use std::{
    fmt::Error,
    time::{Duration, Instant},
};

use convoy_picking::endpoints::{BreakerState, Cause, Member};
use convoy_proto::admin::EjectionReason;
use convoy_runtime::clock;
use convoy_serving::published::PublishedView;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

/// Why `member` is ejected from picks. `None` if it gets its share of requests, or is not ready.
pub fn ejection_reason(
    member: &Member,
    now: Instant,
    load_age_max: Duration,
) -> Option<EjectionReason> {
    if !member.ready {
        return None;
    }
    match member.endpoint.state.breaker.state() {
        BreakerState::Unreachable => Some(EjectionReason::Gone),
        BreakerState::Open(_) => Some(EjectionReason::Failing),
        BreakerState::Closed => {
            member.is_asleep(now, load_age_max).then_some(EjectionReason::Asleep)
        }
    }
}

/// Exports the number of ejected endpoints by reason, and each endpoint's failures.
#[derive(Debug)]
pub struct EjectionMetrics {
    pub view: PublishedView,
    /// Loads older than this are stale.
    pub load_age_max: Duration,
}

impl Collector for EjectionMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let (view, now) = (self.view.load(), clock::now());
        let help = "Ready endpoints that get no requests, or few, by reason.";
        let name = "convoy_endpoints_set_aside";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for reason in [EjectionReason::Failing, EjectionReason::Gone, EjectionReason::Asleep] {
            let members = view.members.iter();
            let has_reason =
                |member: &&Member| ejection_reason(member, now, self.load_age_max) == Some(reason);
            let count = i64::try_from(members.filter(has_reason).count()).unwrap_or(i64::MAX);
            let labels = [("reason", reason.name())];
            ConstGauge::new(count).encode(family.encode_family(&labels)?)?;
        }
        let help = "Endpoints that some requests avoid, by how similar requests have failed there.";
        let name = "convoy_endpoints_avoided";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        let avoided = view.members.iter().filter_map(|it| it.endpoint.state.scoped.summary(now));
        let causes: Vec<_> = avoided.map(|avoidance| avoidance.cause).collect();
        // Abandoned requests divert only their own conversations.
        for cause in Cause::ALL.into_iter().filter(|&cause| cause != Cause::Abandoned) {
            let count = causes.iter().filter(|&&other| other == cause).count();
            let labels = [("reason", cause.name())];
            ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX))
                .encode(family.encode_family(&labels)?)?;
        }
        let help = "Requests of this replica whose failure was attributed to the endpoint.";
        let name = "convoy_endpoint_failures";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for member in &view.members {
            let key = &member.endpoint.key;
            let labels = [("endpoint_name", &*key.name), ("namespace", &*key.namespace)];
            let failed = member.endpoint.state.breaker.counts().failures;
            ConstCounter::new(failed).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// The llm-d-router plugin that exports these gauges. llm-d's autoscaling recipes select on it.
const PRODUCER: &str = "inflight-load-producer";

/// Gauges of this replica's in-flight requests per endpoint, which llm-d's recipes use for
/// autoscaling.
#[derive(Debug)]
pub struct InFlightGauges(pub PublishedView);

impl Collector for InFlightGauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let view = self.0.load();
        let own = view.members.iter().map(|member| {
            let key = &member.endpoint.key;
            let in_flight = member.endpoint.state.load.local_in_flight();
            (key, [i64::from(in_flight.requests), in_flight.prompt_tokens.cast_signed()])
        });
        let own: Vec<_> = own.collect();
        let gauges = [
            (
                "llm_d_epp_inflight_requests",
                "[ALPHA] Requests that this replica has sent to an endpoint and not seen end.",
            ),
            (
                "llm_d_epp_inflight_tokens",
                "[ALPHA] Uncached prompt tokens of the requests that have no response yet.",
            ),
        ];
        for (position, (name, help)) in gauges.into_iter().enumerate() {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (key, values) in &own {
                // Requests are counted per endpoint only, so the other labels have their default
                // values.
                let labels = [
                    ("endpoint_name", key.name.as_str()),
                    ("namespace", key.namespace.as_str()),
                    ("producer_name", PRODUCER),
                    ("fairness_id", ""),
                    ("priority", "0"),
                ];
                let value = values.get(position).copied().unwrap_or_default();
                ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use convoy_picking::endpoints::BreakerEvent;
    use convoy_serving::fixture::{endpoint, view};

    use super::*;
    use crate::pool_metrics::tests::{publish, render};

    #[test]
    fn ejected_endpoints_are_counted_by_reason() {
        let (failing, gone, healthy) = (endpoint("a", 1), endpoint("b", 2), endpoint("c", 3));
        let now = clock::now();
        failing.state.breaker.record(BreakerEvent::Failure, now, 0);
        gone.state.breaker.record(BreakerEvent::ScrapeRefused, now, 0);
        let (view, load_age_max) =
            (publish(view(&[&failing, &gone, &healthy])), Duration::from_secs(2));
        let text = render(EjectionMetrics { view, load_age_max });
        for line in [
            "convoy_endpoints_set_aside{reason=\"failing\"} 1\n",
            "convoy_endpoints_set_aside{reason=\"gone\"} 1\n",
            "convoy_endpoints_set_aside{reason=\"asleep\"} 0\n",
            "convoy_endpoint_failures_total{endpoint_name=\"a\",namespace=\"default\"} 1\n",
            "convoy_endpoint_failures_total{endpoint_name=\"c\",namespace=\"default\"} 0\n",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
    }

    #[test]
    fn requests_and_their_tokens_are_shown_by_endpoint() {
        let (busy, idle) = (endpoint("busy", 1), endpoint("idle", 2));
        busy.state.load.request_started(1, 100);
        busy.state.load.request_started(1, 50);
        busy.state.load.response_started(1, 100);
        let text = render(InFlightGauges(publish(view(&[&busy, &idle]))));
        let shows = |metric: &str, name: &str, value: u32| {
            let line = format!(
                "llm_d_epp_inflight_{metric}{{endpoint_name=\"{name}\",namespace=\"default\",\
                 producer_name=\"inflight-load-producer\",fairness_id=\"\",priority=\"0\"}} {value}\n"
            );
            assert!(text.contains(&line), "{line}{text}");
        };
        shows("requests", "busy", 2);
        shows("tokens", "busy", 50);
        shows("requests", "idle", 0);
    }
}
