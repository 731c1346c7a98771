//! Metrics of a pool's working sets, of the demand that an autoscaler follows, and of held requests.
//!
//! The `convoy_pool_` metrics derive from gossiped state, so every replica reports the same values,
//! and a query takes their maximum rather than their sum.

use std::{fmt, time::Duration};

use convoy_picking::endpoints::{View, WorkingSet, WorkingSetModel};
use convoy_runtime::clock;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::{HoldOutcome, PoolDemand, PoolWorkingSets, ReleaseContext};
use crate::{
    metrics::{MetricName, as_f64, to_i64},
    published::{PublishedLatency, PublishedView},
};

/// Computes the metrics at scrape time. A reload of the configuration replaces none of its inputs.
#[derive(Debug)]
pub struct WorkingSetMetrics {
    working_sets: PoolWorkingSets,
    view: PublishedView,
    latency: PublishedLatency,
    load_age_max: Duration,
}

impl WorkingSetMetrics {
    pub fn new(
        working_sets: &PoolWorkingSets,
        view: &PublishedView,
        latency: &PublishedLatency,
        load_age_max: Duration,
    ) -> Self {
        Self {
            working_sets: working_sets.clone(),
            view: view.clone(),
            latency: latency.clone(),
            load_age_max,
        }
    }

    fn encode_holds(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Requests that this replica holds until their conversations fit.";
        encode_gauge(
            encoder,
            "convoy_held_requests",
            help,
            as_f64(self.working_sets.held_here().requests),
        )?;
        let help = "Requests that this replica has stopped holding, by outcome.";
        let mut family =
            encoder.encode_descriptor("convoy_holds", help, None, MetricType::Counter)?;
        for outcome in HoldOutcome::ALL {
            let labels = [("outcome", outcome_label(outcome))];
            ConstCounter::new(self.working_sets.outcomes(outcome))
                .encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

impl Collector for WorkingSetMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let view = self.view.load_full();
        let (latency, load_age_max) = (self.latency.load(), self.load_age_max);
        let pool = ReleaseContext { view: &view, latency, load_age_max, now: clock::now() };
        let demand = self.working_sets.demand(&pool);
        encode_demand(&mut encoder, &demand)?;
        encode_model(&mut encoder, &self.working_sets.model())?;
        self.encode_holds(&mut encoder)?;
        let help =
            "Tokens of the prompts that an endpoint runs, or has served within the lease time";
        encode_endpoints(&mut encoder, &view, "working_set_tokens", help, |set| {
            Some(set.tokens())
        })?;
        let help = "Tokens that an endpoint's KV cache is found to keep";
        encode_endpoints(&mut encoder, &view, "capacity_tokens", help, WorkingSet::capacity_tokens)
    }
}

fn encode_demand(encoder: &mut DescriptorEncoder<'_>, demand: &PoolDemand) -> fmt::Result {
    let gauges = [
        (
            "convoy_pool_demand_servers",
            "Model servers whose KV caches the traffic would fill, held requests included.",
            demand.servers,
        ),
        (
            "convoy_pool_demand_ratio",
            "That demand over the ready model servers; above 1, conversations do not fit.",
            demand.ratio(),
        ),
        (
            "convoy_pool_prefill_backlog_seconds",
            "Prefill that the ready model servers have yet to do, summed over them.",
            demand.prefill_backlog_s,
        ),
        (
            "convoy_pool_held_requests",
            "Requests that all replicas together hold until their conversations fit.",
            as_f64(demand.held.requests),
        ),
    ];
    gauges.into_iter().try_for_each(|(name, help, value)| encode_gauge(encoder, name, help, value))
}

fn encode_model(encoder: &mut DescriptorEncoder<'_>, model: &WorkingSetModel) -> fmt::Result {
    if model.capacity_tokens.is_some() {
        let help =
            "Working sets over capacities, of the ready endpoints that report their cache size.";
        encode_gauge(encoder, "convoy_pool_working_set_ratio", help, model.fill)?;
    }
    let gauges = [
        (
            "convoy_pool_thrashing",
            "1 while returning conversations miss the cache and prefill keeps the engines busy.",
            f64::from(model.is_thrashing),
        ),
        (
            "convoy_pool_admission_limiting",
            "1 while working-set-admission holds the requests that do not fit.",
            f64::from(model.limits_admission),
        ),
        (
            "convoy_pool_reuse_ratio",
            "Share of prompt tokens that a later turn repeats within a minute; 0 if too low to matter.",
            model.reuse,
        ),
        (
            "convoy_pool_lease_seconds",
            "How long a prompt stays in the working set after its response.",
            model.lease.as_secs_f64(),
        ),
        (
            "convoy_pool_capacity_factor",
            "Tokens that KV caches are found to keep, over the size that engines report.",
            model.capacity_factor,
        ),
    ];
    gauges.into_iter().try_for_each(|(name, help, value)| encode_gauge(encoder, name, help, value))
}

/// Encodes a gauge of each endpoint under our name, and under that of llm-d's `thunder-agent`.
fn encode_endpoints(
    encoder: &mut DescriptorEncoder<'_>,
    view: &View,
    name: &str,
    help: &str,
    tokens: impl Fn(&WorkingSet) -> Option<u64>,
) -> fmt::Result {
    let endpoints = view.members.iter().map(|member| &member.endpoint);
    let rows: Vec<_> = endpoints
        .filter_map(|endpoint| Some((&endpoint.key, to_i64(tokens(&endpoint.state.working_set)?))))
        .collect();
    let own = rows.iter().map(|&(key, tokens)| {
        ([("endpoint_name", &*key.name), ("namespace", &*key.namespace)], ConstGauge::new(tokens))
    });
    let own_name = MetricName { name: format!("convoy_endpoint_{name}"), help: help.to_owned() };
    own_name.encode(encoder, MetricType::Gauge, own)?;
    let shared = rows.iter().map(|&(key, tokens)| {
        ([("endpoint", format!("{}/{}", key.namespace, key.name))], ConstGauge::new(tokens))
    });
    let shared_name = MetricName::current(&format!("thunder_agent_endpoint_{name}"), help);
    shared_name.encode(encoder, MetricType::Gauge, shared)
}

fn encode_gauge(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: f64,
) -> fmt::Result {
    ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
}

fn outcome_label(outcome: HoldOutcome) -> &'static str {
    match outcome {
        HoldOutcome::Admitted => "admitted",
        HoldOutcome::Expired => "expired",
        HoldOutcome::Cancelled => "cancelled",
        HoldOutcome::Overflowed => "overflowed",
    }
}

#[cfg(test)]
mod tests {
    use convoy_picking::config::ConfigSource;
    use convoy_proto::replica::{HoldRank, PoolAdmission};
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::{extproc::PoolService, fixture};

    const CONFIGURATION: &str = "apiVersion: llm-d.ai/v1alpha1\nkind: EndpointPickerConfig\n\
                                 plugins: [type: cost-scorer, type: working-set-admission]";

    fn two_endpoints() -> View {
        fixture::view(&[&fixture::endpoint("a", 1), &fixture::endpoint("b", 2)])
    }

    fn pool(view: View) -> PoolService {
        let config = fixture::config(&ConfigSource::Text(CONFIGURATION.to_owned()));
        let pool = fixture::pool_service(config, view);
        pool.update_working_sets(clock::now());
        pool
    }

    fn scrape(pool: &PoolService) -> String {
        let mut registry = Registry::default();
        let metrics = WorkingSetMetrics::new(
            &pool.working_sets,
            &pool.view,
            &pool.latency,
            Duration::from_hours(1),
        );
        registry.register_collector(Box::new(metrics));
        fixture::scrape(&registry)
    }

    #[track_caller]
    fn assert_lines(text: &str, expected: &[&str]) {
        for line in expected {
            assert!(text.lines().any(|found| found == *line), "{line} is missing: {text}");
        }
    }

    #[test]
    fn requests_that_a_peer_holds_count_as_demand_but_not_as_held_here() {
        let pool = pool(fixture::with_cache_blocks(two_endpoints(), 1000));
        let capacity = pool.view.load().members[0].endpoint.state.working_set.capacity_tokens();
        let capacity = capacity.unwrap();
        let held = PoolAdmission {
            held_requests: 5,
            held_tokens: 3 * capacity,
            first: Some(HoldRank::default()),
            ..PoolAdmission::default()
        };
        pool.working_sets.receive(7, &held, clock::now());
        assert_lines(
            &scrape(&pool),
            &[
                "convoy_pool_demand_servers 3.0",
                "convoy_pool_demand_ratio 1.5",
                "convoy_pool_held_requests 5.0",
                "convoy_held_requests 0.0",
                "convoy_pool_working_set_ratio 0.0",
                "convoy_holds_total{outcome=\"expired\"} 0",
                &format!(
                    "convoy_endpoint_capacity_tokens{{endpoint_name=\"a\",namespace=\"default\"}} {capacity}"
                ),
                "llm_d_epp_thunder_agent_endpoint_working_set_tokens{endpoint=\"default/b\"} 0",
            ],
        );
    }

    #[test]
    fn an_unknown_capacity_is_absent_but_the_signals_to_scale_on_are_not() {
        let text = scrape(&pool(two_endpoints()));
        assert!(!text.contains("capacity_tokens") && !text.contains("working_set_ratio"), "{text}");
        assert_lines(
            &text,
            &["convoy_pool_demand_servers 0.0", "convoy_pool_prefill_backlog_seconds 0.0"],
        );
    }
}
