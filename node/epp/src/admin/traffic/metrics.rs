//! Each endpoint's sums as metrics. Their labels are those of the pool's endpoints, and go with them.

use std::fmt::Error;

use convoy_picking::endpoints::AnswerSum;
use convoy_serving::published::PublishedView;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter},
};

use super::sums::{TrafficSums, share};

/// Each sum with its name after `convoy_endpoint_`, and its help.
const SHOWN: [(AnswerSum, &str, &str); 10] = [
    (AnswerSum::Sent, "requests", "Requests that an endpoint was picked for."),
    (AnswerSum::Failed, "server_errors", "Answers with 5xx, or with an error in their stream."),
    (AnswerSum::Rejected, "client_errors", "Answers with 4xx."),
    (AnswerSum::Bypassed, "bypassed", "Requests that the gateway sent elsewhere."),
    (AnswerSum::Answered, "first_tokens", "Answers that began well."),
    (AnswerSum::FirstTokenUs, "first_token_seconds", "Time from picks to first tokens."),
    (AnswerSum::OutputTokens, "output_tokens", "Tokens of answers whose speed was measured."),
    (AnswerSum::OutputUs, "output_seconds", "Time that the measured tokens of answers took."),
    (AnswerSum::PromptTokens, "prompt_tokens", "Prompt tokens whose cached share is known."),
    (AnswerSum::CachedTokens, "cached_tokens", "Prompt tokens that answers say were cached."),
];

/// Reads the sums when the page is read.
#[derive(Debug)]
pub(in crate::admin) struct EndpointTrafficMetrics(pub(in crate::admin) PublishedView);

impl Collector for EndpointTrafficMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let view = self.0.load();
        let endpoints = view.members.iter().map(|member| &member.endpoint);
        let all: Vec<_> =
            endpoints.map(|one| (&one.key, TrafficSums::of_endpoint(&one.in_flight))).collect();
        for (sum, name, help) in SHOWN {
            let unit = if name.ends_with("seconds") { 1_000_000 } else { 1 };
            let name = format!("convoy_endpoint_{name}");
            let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Counter)?;
            for (key, sums) in &all {
                let labels = [("endpoint_name", &*key.name), ("namespace", &*key.namespace)];
                ConstCounter::new(share(sums.of(sum), unit))
                    .encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
