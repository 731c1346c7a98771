//! Request labels, and the cardinality limits that keep `/metrics` below 40 MB.
//!
//! Clients choose models and fairness ids, and series never expire. Each label set is therefore
//! charged the size of one exposition line against byte budgets. When a budget is used up, first
//! the tenant and then the model is replaced by `other`. Histograms take far more lines than
//! counters, so they have a smaller budget. A label set with its own histograms is called detailed.
//! A fairness id names a tenant.

use std::collections::{BTreeMap, BTreeSet};

use prometheus_client::encoding::EncodeLabelSet;

/// Request labels of the current metric names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
pub struct RequestLabels {
    pub model_name: String,
    pub target_model_name: String,
    pub fairness_id: String,
    pub priority: String,
}

/// Request labels of the legacy metric names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
pub struct LegacyLabels {
    pub model_name: String,
    pub target_model_name: String,
}

/// Exposition lines per label set, over current and legacy names: first for counters and gauges,
/// then for histograms and error counts.
const COUNT_LINES: usize = 6;
const DETAIL_LINES_MAX: usize = 633;

/// Upper estimate of a line's average size, excluding label values.
const LINE_BYTES: usize = 140;

/// Budget for label sets: enough for 750 sets with short names.
const SETS_BYTES_MAX: usize = 128 << 10;

/// Additional budget in which models are still distinguished but tenants are merged. It guarantees
/// separate counts for a thousand models.
const MODELS_BYTES_MAX: usize = 40 << 10;

/// Budget for label sets with their own histograms: enough for 300 models with short names, such as
/// `LoRA` adapters. Each takes 60 to 100 KB of `/metrics`. Empty buckets are much of that, but are
/// kept: without them, an alert on the fraction of fast requests has no data once no request is
/// fast.
const DETAILS_BYTES_MAX: usize = 54_000;

/// The part of that budget available to individual tenants, so that many tenants alone do not fill
/// it.
const TENANT_DETAILS_BYTES_MAX: usize = 2400;

/// A longer label value becomes [`OTHER`]. Real model and tenant names are a quarter of this, and
/// each value is repeated on many lines.
const VALUE_BYTES_MAX: usize = 256;

pub(super) const OTHER: &str = "other";

/// The fairness id of requests that have none.
pub const DEFAULT_TENANT: &str = "default-flow";

/// Returns `value`, or `OTHER` if it is too long or some parsers would see a line break in it.
pub fn label_value(value: &str) -> &str {
    let is_printable = |byte: u8| (b' '..=b'~').contains(&byte);
    let ends_line =
        |character: char| character.is_control() || matches!(character, '\u{2028}' | '\u{2029}');
    let is_one_line = value.bytes().all(is_printable) || !value.contains(ends_line);
    if value.len() <= VALUE_BYTES_MAX && is_one_line { value } else { OTHER }
}

/// Limits the number of exported label sets, and of those with their own histograms.
#[derive(Debug, Default)]
pub(super) struct CardinalityLimiter {
    /// The fairness ids that are exported by name.
    tenants: BTreeSet<String>,
    /// `None` means unlimited.
    tenants_max: Option<usize>,
    /// Maps each exported label set to the set under which its histograms are exported.
    sets: BTreeMap<RequestLabels, RequestLabels>,
    /// Budget used by `sets`.
    sets_bytes: usize,
    detailed: BTreeSet<RequestLabels>,
    /// Budget used by `detailed`.
    detailed_bytes: usize,
    /// The part of `detailed_bytes` used by individual tenants.
    tenants_detailed_bytes: usize,
    /// How often a label set was merged into a coarser one.
    merged: u64,
}

impl CardinalityLimiter {
    pub(super) fn set_tenants_max(&mut self, tenants_max: usize) {
        self.tenants_max = Some(tenants_max);
    }

    /// Whether `tenant` is exported by name. Adds it if the limit allows.
    fn admit_tenant(&mut self, tenant: &str) -> bool {
        let fits = self.tenants_max.is_none_or(|max| self.tenants.len() < max);
        if fits && !self.tenants.contains(tenant) {
            self.tenants.insert(tenant.to_owned());
        }
        self.tenants.contains(tenant)
    }

    /// The label set under which requests with `labels` are counted.
    pub(super) fn limit(&mut self, labels: &RequestLabels) -> RequestLabels {
        let labels = RequestLabels {
            model_name: label_value(&labels.model_name).to_owned(),
            target_model_name: label_value(&labels.target_model_name).to_owned(),
            fairness_id: label_value(&labels.fairness_id).to_owned(),
            priority: labels.priority.clone(),
        };
        let original = labels.clone();
        let labels = if self.admit_tenant(&original.fairness_id) {
            labels
        } else {
            original.without_tenant()
        };
        let candidates = [
            (labels.clone(), SETS_BYTES_MAX),
            (labels.without_tenant(), SETS_BYTES_MAX + MODELS_BYTES_MAX),
        ];
        let mut admitted = candidates.into_iter().filter(|(set, max)| self.admits(set, *max));
        let set = admitted.next().map_or_else(RequestLabels::other, |(set, _)| set);
        self.merged += u64::from(set != original);
        set
    }

    /// The label set under which the histograms of `set` are exported.
    pub(super) fn detailed(&self, set: &RequestLabels) -> RequestLabels {
        self.sets.get(set).cloned().unwrap_or_else(RequestLabels::other)
    }

    pub(super) fn merged(&self) -> u64 {
        self.merged
    }

    /// The estimated size of these series in `/metrics`, and its limit.
    pub(super) fn bytes(&self) -> (usize, usize) {
        let used = self.sets_bytes * COUNT_LINES + self.detailed_bytes * DETAIL_LINES_MAX;
        let sets_max = (SETS_BYTES_MAX + MODELS_BYTES_MAX) * COUNT_LINES;
        (used, sets_max + DETAILS_BYTES_MAX * DETAIL_LINES_MAX)
    }

    /// Whether `set` is exported. Adds it if it fits within `bytes_max`.
    fn admits(&mut self, set: &RequestLabels, bytes_max: usize) -> bool {
        if self.sets.contains_key(set) {
            return true;
        }
        let bytes = LINE_BYTES + set.bytes();
        let fits = self.sets_bytes + bytes <= bytes_max;
        if fits {
            self.sets_bytes += bytes;
            let detailed = self.choose_detailed(set);
            self.sets.insert(set.clone(), detailed);
        }
        fits
    }

    fn choose_detailed(&mut self, set: &RequestLabels) -> RequestLabels {
        let has_tenant = !matches!(set.fairness_id.as_str(), DEFAULT_TENANT | OTHER);
        for (candidate, has_tenant) in [(set.clone(), has_tenant), (set.without_tenant(), false)] {
            if self.detailed.contains(&candidate) {
                return candidate;
            }
            let bytes = LINE_BYTES + candidate.bytes();
            let tenant_bytes = self.tenants_detailed_bytes + if has_tenant { bytes } else { 0 };
            let fits = self.detailed_bytes + bytes <= DETAILS_BYTES_MAX;
            if fits && (!has_tenant || tenant_bytes <= TENANT_DETAILS_BYTES_MAX) {
                self.detailed_bytes += bytes;
                self.tenants_detailed_bytes = tenant_bytes;
                self.detailed.insert(candidate.clone());
                return candidate;
            }
        }
        RequestLabels::other()
    }
}

impl RequestLabels {
    pub(super) fn new(model: &str, target: &str, fairness_id: &str, priority: i32) -> Self {
        Self {
            model_name: model.to_owned(),
            target_model_name: target.to_owned(),
            fairness_id: fairness_id.to_owned(),
            priority: priority.to_string(),
        }
    }

    /// The label set for overflow.
    pub(super) fn other() -> Self {
        Self::new(OTHER, OTHER, OTHER, 0)
    }

    fn without_tenant(&self) -> Self {
        Self { fairness_id: OTHER.to_owned(), ..self.clone() }
    }

    /// The size of the values after escaping.
    fn bytes(&self) -> usize {
        let Self { model_name, target_model_name, fairness_id, priority } = self;
        let is_escaped = |byte: &u8| matches!(byte, b'"' | b'\\' | b'\n');
        let values = [model_name, target_model_name, fairness_id, priority].into_iter();
        values.map(|value| value.len() + value.bytes().filter(is_escaped).count()).sum()
    }

    pub(super) fn legacy(&self) -> LegacyLabels {
        LegacyLabels {
            model_name: self.model_name.clone(),
            target_model_name: self.target_model_name.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use prometheus_client::registry::Registry;

    use super::*;
    use crate::{
        fixture::scrape,
        metrics::{Failure, Finished, PickMetrics, RequestMetrics},
    };

    fn limit(
        limiter: &mut CardinalityLimiter,
        model: &str,
        target: &str,
        fairness_id: &str,
    ) -> RequestLabels {
        limiter.limit(&RequestLabels::new(model, target, fairness_id, 0))
    }

    #[test]
    fn tenants_are_named_up_to_the_configured_limit() {
        for (tenants_max, named) in [(0, [OTHER; 3]), (2, ["a", "b", OTHER])] {
            let limiter = &mut CardinalityLimiter::default();
            limiter.set_tenants_max(tenants_max);
            let labels = ["a", "b", "c"].map(|tenant| limit(limiter, "m", "m", tenant).fairness_id);
            assert_eq!(labels, named);
            assert_eq!(limit(limiter, "m", "m", "a").fairness_id, named[0]);
        }
    }

    #[test]
    fn a_thousand_models_have_labels_of_their_own_and_not_many_more() {
        let limiter = &mut CardinalityLimiter::default();
        let name = |number| format!("model-{number}");
        let mut is_named = |number| {
            limit(limiter, &name(number), &name(number), DEFAULT_TENANT).model_name == name(number)
        };
        assert!((0..1000).all(&mut is_named));
        assert!(!(1000..1100).all(&mut is_named));
        assert!(is_named(7));
    }

    #[test]
    fn the_first_tenants_have_their_own_histograms_after_many_models() {
        let limiter = &mut CardinalityLimiter::default();
        for number in 0..100 {
            limit(limiter, &format!("model-{number}"), "", DEFAULT_TENANT);
        }
        let set = limit(limiter, "model-1", "", "team-a");
        assert_eq!(limiter.detailed(&set), set);
    }

    #[test]
    fn a_value_too_long_for_a_label_is_counted_as_other() {
        let (longest, too_long) = ("m".repeat(VALUE_BYTES_MAX), "m".repeat(VALUE_BYTES_MAX + 1));
        let labels = limit(&mut CardinalityLimiter::default(), &longest, &too_long, &too_long);
        assert_eq!(labels.model_name, longest);
        assert_eq!((&*labels.target_model_name, &*labels.fairness_id), (OTHER, OTHER));
    }

    #[test]
    fn a_value_with_an_end_of_line_is_counted_as_other() {
        for end in ["\r", "\n", "\u{b}", "\u{c}", "\u{1e}", "\u{85}", "\u{2028}", "\u{2029}"] {
            assert_eq!(label_value(&format!("a{end}b")), OTHER, "{end:?}");
        }
        for value in ["", "meta/Llama 3", "模型é"] {
            assert_eq!(label_value(value), value);
        }
    }

    /// Adds one label set per tenant, cycling through 20 models.
    fn add_sets(limiter: &mut CardinalityLimiter, tenants: usize) {
        for number in 0..tenants {
            let model = format!("model-{}", number % 20);
            limit(limiter, &model, &model, &format!("tenant-{number}"));
        }
    }

    #[test]
    fn tenants_beyond_the_limit_are_merged_per_model() {
        let limiter = &mut CardinalityLimiter::default();
        add_sets(limiter, 700);
        assert_eq!(limiter.sets.len(), 700);
        add_sets(limiter, 990);
        let beyond = limit(limiter, "model-7", "model-7", "one more");
        assert_eq!((&*beyond.model_name, &*beyond.fairness_id), ("model-7", OTHER));
        assert_eq!(limit(limiter, "model-3", "model-3", "tenant-3").fairness_id, "tenant-3");
    }

    #[test]
    fn label_sets_of_any_length_stay_within_the_budget() {
        let limiter = &mut CardinalityLimiter::default();
        for number in 0..900 {
            let long = format!("{number:0>VALUE_BYTES_MAX$}");
            limit(limiter, &long, &long, &long);
        }
        let lines: usize = limiter.sets.keys().map(|set| LINE_BYTES + set.bytes()).sum();
        assert_eq!(lines, limiter.sets_bytes);
        assert!(lines <= SETS_BYTES_MAX + MODELS_BYTES_MAX);
        let one_more = format!("{:0>VALUE_BYTES_MAX$}", 900);
        assert_eq!(limit(limiter, &one_more, &one_more, &one_more), RequestLabels::other());
    }

    /// Populates every metric for these labels.
    fn fill(requests: &RequestMetrics, [model, target, fairness_id]: [&str; 3]) {
        let recorder = requests.recorder(model, target, fairness_id, 0);
        recorder.picked(1, 1.0);
        recorder.observe_itl(Duration::from_secs(1), 1, 1);
        for failure in [
            Failure::BadRequest,
            Failure::PreconditionFailed,
            Failure::PayloadTooLarge,
            Failure::ResourceExhausted,
            Failure::Internal,
            Failure::ServiceUnavailable,
            Failure::DeadlineExceeded,
            Failure::ModelServerError,
        ] {
            recorder.failed(failure, 1);
        }
        for streaming in [true, false] {
            recorder.finished(&Finished {
                weight: 1,
                streaming,
                response_bytes: 1,
                first_token_after: Some(Duration::from_secs(1)),
                last_byte_after: Duration::from_secs(2),
                prompt_tokens: 2,
                completion_tokens: 2,
                sequence_tokens: 2,
                decoded_tokens: 1,
                cached_tokens: Some(1),
            });
        }
    }

    #[test]
    fn a_label_set_is_no_larger_than_its_estimate() {
        let mut registry = Registry::default();
        let requests = RequestMetrics::register(&mut registry);
        fill(&requests, ["a", "a", "a"]);
        let before = scrape(&registry);
        fill(&requests, ["b", "b", "b"]);
        let after = scrape(&registry);
        let lines = after.lines().count() - before.lines().count();
        let bytes = after.len() - before.len();
        assert!(lines <= COUNT_LINES + DETAIL_LINES_MAX, "{lines} lines");
        assert!(bytes <= lines * LINE_BYTES, "{} bytes a line", bytes / lines);
    }

    #[test]
    fn a_scrape_is_below_forty_megabytes_whatever_clients_send() {
        for name_bytes in [8, VALUE_BYTES_MAX] {
            let mut registry = Registry::default();
            let requests = RequestMetrics::register(&mut registry);
            let picks = PickMetrics::register(&mut registry);
            for number in 0..1100 {
                let name = format!("{number:\"<name_bytes$}");
                fill(&requests, [&name, &name, &name]);
                picks.attempts(&name, None).count();
                requests.collect_series();
            }
            let text = scrape(&registry);
            assert!(text.len() < 40_000_000, "{} bytes with names of {name_bytes}", text.len());
            assert!(requests.merged() > 0);
        }
    }

    #[test]
    fn three_hundred_models_have_their_own_histograms() {
        let limiter = &mut CardinalityLimiter::default();
        for number in 0..300 {
            let name = format!("adapter-{number}");
            let set = limit(limiter, &name, &name, DEFAULT_TENANT);
            assert_eq!(limiter.detailed(&set), set);
        }
    }

    #[test]
    fn a_model_has_its_own_histograms_even_if_many_tenants_came_first() {
        let limiter = &mut CardinalityLimiter::default();
        for number in 0..100 {
            limit(limiter, "chat", "chat", &format!("tenant-{number}"));
        }
        let detailed = |limiter: &mut CardinalityLimiter, model, tenant| {
            let set = limit(limiter, model, model, tenant);
            let RequestLabels { model_name, fairness_id, .. } = limiter.detailed(&set);
            [model_name, fairness_id]
        };
        assert_eq!(detailed(limiter, "chat", "tenant-1"), ["chat", "tenant-1"]);
        assert_eq!(detailed(limiter, "chat", "tenant-99"), ["chat", OTHER]);
        assert_eq!(detailed(limiter, "embed", "tenant-1"), ["embed", OTHER]);
    }
}
