//! Admission control: saturation detectors, load shedding, rate limits and working sets.

use convoy_picking::registry::{Build, PluginType};

pub(super) const PLUGINS: &[PluginType] = &[
    ("utilization-detector", Build::Read(utilization_detector::build)),
    ("concurrency-detector", Build::Read(concurrency_detector::build)),
    ("reading-detector", Build::Read(reading_detector::build)),
    ("max-saturation-detector", Build::Read(max_saturation_detector::build)),
    ("probabilistic-admitter", Build::Read(probabilistic_admitter::build)),
    ("latency-slo-admitter", Build::Ignoring(latency_slo_admitter::build)),
    ("tenant-limiter", Build::Read(tenant_limiter::build)),
    ("working-set-admission", Build::Read(working_set_admission::build)),
    ("thunder-agent", Build::Ignoring(working_set_admission::thunder_agent)),
];

mod concurrency_detector;
mod latency_slo_admitter;
mod max_saturation_detector;
mod probabilistic_admitter;
mod reading_detector;
mod tenant_limiter;
mod utilization_detector;
mod working_set_admission;
