//! Admission: when the pool is saturated, and whom that refuses.

use convoy_picking::registry::{Build, PluginType};

pub(super) const PLUGINS: &[PluginType] = &[
    (utilization_detector::TYPE, Build::Read(utilization_detector::build)),
    (concurrency_detector::TYPE, Build::Read(concurrency_detector::build)),
    (reading_detector::TYPE, Build::Read(reading_detector::build)),
    (max_saturation_detector::TYPE, Build::Read(max_saturation_detector::build)),
    (probabilistic_admitter::TYPE, Build::Read(probabilistic_admitter::build)),
    (latency_slo_admitter::TYPE, Build::Ignoring(latency_slo_admitter::build)),
    (tenant_limiter::TYPE, Build::Read(tenant_limiter::build)),
];

pub(super) mod utilization_detector;

mod concurrency_detector;

mod reading_detector;

mod max_saturation_detector;

mod probabilistic_admitter;

mod latency_slo_admitter;

mod tenant_limiter;
