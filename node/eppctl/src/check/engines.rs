//! Detects model servers whose load metrics are off by default and have not been enabled.

use convoy_kubernetes::objects::ApiObject;

use super::{
    finding::Findings,
    objects::{PodSpec, spec},
};

/// The labels that name a pod's engine type.
const ENGINE_LABELS: [&str; 2] =
    ["llm-d.ai/engine-type", "inference.networking.k8s.io/engine-type"];

/// An engine, and the setting that enables its load metrics.
struct OptInMetrics {
    name: &'static str,
    /// The engine's value in [`ENGINE_LABELS`].
    label: &'static str,
    /// A substring of the command that starts the engine.
    command: &'static str,
    setting: &'static str,
    /// Arguments that enable the metrics, or that name a configuration file which may enable them.
    enabled_by: &'static [&'static str],
    fix: &'static str,
}

const ENGINES: [OptInMetrics; 2] = [
    OptInMetrics {
        name: "SGLang",
        label: "sglang",
        command: "sglang",
        setting: "--enable-metrics",
        enabled_by: &["--enable-metrics"],
        fix: "add --enable-metrics to its command",
    },
    OptInMetrics {
        name: "TensorRT-LLM",
        label: "trtllm-serve",
        command: "trtllm-serve",
        setting: "enable_iter_perf_stats",
        enabled_by: &["enable_iter_perf_stats", "--config", "--extra_llm_api_options"],
        fix: "write enable_iter_perf_stats: true into a file, and name it with --config",
    },
];

/// Reports the first pod of each engine that runs without load metrics.
pub(super) fn check(pods: &[&ApiObject], findings: &mut Findings) {
    for OptInMetrics { name, label, command, setting, enabled_by, fix } in ENGINES {
        let lacks_metrics = |pod: &&&ApiObject| {
            let words = spec::<PodSpec>(pod).arguments();
            let mentions = |text: &str| words.iter().any(|word| word.contains(text));
            let labels = pod.metadata.labels.as_ref();
            let is_labelled = ENGINE_LABELS.iter().any(|key| {
                labels.and_then(|labels| labels.get(*key)).is_some_and(|value| value == label)
            });
            // Without a command or arguments, the image's entrypoint decides, which is unknown.
            let is_engine = mentions(command) || (is_labelled && !words.is_empty());
            is_engine && !enabled_by.iter().any(|argument| mentions(argument))
        };
        if let Some(pod) = pods.iter().find(lacks_metrics) {
            let what = format!(
                "{} runs {name} without {setting}, so its load is unknown and it is picked less often",
                pod.name()
            );
            findings.warning(what, fix);
        }
    }
}
