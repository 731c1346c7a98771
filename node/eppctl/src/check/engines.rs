//! Model servers that do not show their load unless they are told to.

use convoy_kubernetes::objects::ApiObject;

use super::{
    finding::ClusterFindings,
    objects::{PickerPodSpec, spec},
};

/// The label that names a pod's engine.
const ENGINE_LABELS: [&str; 2] =
    ["llm-d.ai/engine-type", "inference.networking.k8s.io/engine-type"];

/// An engine, and the setting that makes it show its load.
struct SilentEngine {
    name: &'static str,
    /// In the label.
    label: &'static str,
    /// In the command that starts it.
    command: &'static str,
    setting: &'static str,
    /// With one of these a command shows the load, or names a file that may say so.
    given_by: &'static [&'static str],
    remedy: &'static str,
}

const SILENT: [SilentEngine; 2] = [
    SilentEngine {
        name: "SGLang",
        label: "sglang",
        command: "sglang",
        setting: "--enable-metrics",
        given_by: &["--enable-metrics"],
        remedy: "add --enable-metrics to its command",
    },
    SilentEngine {
        name: "TensorRT-LLM",
        label: "trtllm-serve",
        command: "trtllm-serve",
        setting: "enable_iter_perf_stats",
        given_by: &["enable_iter_perf_stats", "--config", "--extra_llm_api_options"],
        remedy: "write enable_iter_perf_stats: true into a file, and name it with --config",
    },
];

/// Reports the first pod of each engine that does not show its load.
pub(super) fn check(pods: &[&ApiObject], findings: &mut ClusterFindings) {
    for SilentEngine { name, label, command, setting, given_by, remedy } in SILENT {
        let is_silent = |pod: &&&ApiObject| {
            let PickerPodSpec { containers, .. } = spec(pod);
            let words = containers.into_iter().flat_map(|one| [one.command, one.args].concat());
            let words: Vec<_> = words.collect();
            let says = |text: &str| words.iter().any(|word| word.contains(text));
            let labels = pod.metadata.labels.as_ref();
            let is_labelled = ENGINE_LABELS.iter().any(|key| {
                labels.and_then(|labels| labels.get(*key)).is_some_and(|it| it == label)
            });
            // Without any word, the image says how it starts.
            let is_it = says(command) || (is_labelled && !words.is_empty());
            is_it && !given_by.iter().any(|given| says(given))
        };
        if let Some(pod) = pods.iter().find(is_silent) {
            let what = format!(
                "{} runs {name} without {setting}, so its load is unknown and it is picked last",
                pod.name()
            );
            findings.warning(what, remedy);
        }
    }
}
