//! Gauges of the requests that this replica has in flight at each endpoint, by which llm-d's recipes scale a pool.

use std::fmt::Error;

use convoy_serving::published::PublishedView;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};

/// The plugin that counts them in llm-d-router, which those recipes name.
const PRODUCER: &str = "inflight-load-producer";

/// The gauges of the endpoints in a view.
#[derive(Debug)]
pub struct InFlightGauges(pub PublishedView);

impl Collector for InFlightGauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let view = self.0.load();
        let own = view.members.iter().map(|member| {
            let key = &member.endpoint.key;
            let under_way = member.endpoint.in_flight.own_under_way().under_way();
            (key, [i64::from(under_way.requests), under_way.prompt_tokens.cast_signed()])
        });
        let own: Vec<_> = own.collect();
        let gauges = [
            (
                "llm_d_epp_inflight_requests",
                "[ALPHA] Requests that this replica has sent to an endpoint and not seen end.",
            ),
            (
                "llm_d_epp_inflight_tokens",
                "[ALPHA] Prompt tokens of those that have no answer yet, less what was cached.",
            ),
        ];
        for (position, (name, help)) in gauges.into_iter().enumerate() {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (key, values) in &own {
                // Counted by endpoint alone: the other labels are those of a request without any.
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
    use convoy_serving::fixture::{endpoint, view};
    use prometheus_client::{encoding::text::encode, registry::Registry};

    use super::*;

    #[test]
    fn requests_and_their_tokens_are_shown_by_endpoint() {
        let (busy, idle) = (endpoint("busy", 1), endpoint("idle", 2));
        busy.in_flight.started(1, 100);
        busy.in_flight.started(1, 50);
        busy.in_flight.answered(1, 100);
        let published = PublishedView::new();
        published.store(view(&[&busy, &idle]), true);
        let mut registry = Registry::default();
        registry.register_collector(Box::new(InFlightGauges(published)));
        let mut page = String::new();
        encode(&mut page, &registry).unwrap();
        let shows = |metric: &str, name: &str, value: u32| {
            let line = format!(
                "llm_d_epp_inflight_{metric}{{endpoint_name=\"{name}\",namespace=\"default\",\
                 producer_name=\"inflight-load-producer\",fairness_id=\"\",priority=\"0\"}} {value}\n"
            );
            assert!(page.contains(&line), "{line}{page}");
        };
        shows("requests", "busy", 2);
        shows("tokens", "busy", 50);
        shows("requests", "idle", 0);
    }
}
