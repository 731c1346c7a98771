//! The results of a run, and the samples from which they are computed. Times are in seconds, and
//! JSON has `null` for an infinite one.

use std::{collections::BTreeMap, time::Duration};

use convoy_measure::{percentile, ratio};
use serde::Serialize;

use crate::routing_benchmark::servers::Totals;

/// A TTFT up to this many seconds counts as prompt.
const PROMPT_TTFT_S: f64 = 5.0;

/// The results of the measured time. Chats count only in `chats`, `prefill_utilization` and
/// `preemptions`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Report {
    pub output_tokens_per_server_s: f64,
    /// Completed turns per second, in the whole pool.
    pub turns_per_s: f64,
    /// The fraction of prompt tokens that were cached.
    pub hit_rate: f64,
    /// The p50, p90 and p99 of TTFT, from a turn's first attempt. A turn that failed for good counts
    /// as infinite, and one that still waits at the end counts with its wait so far.
    pub ttft_s: [f64; 3],
    /// The p50 and p90 of the responses' TPOT.
    pub tpot_s: [f64; 2],
    /// The fraction of turns that got a token within 5 s.
    pub within_5s: f64,
    /// Jain's fairness index of the agents' output rates: 1 if they are equal, and 1/n if one agent
    /// of n gets everything.
    pub fairness: f64,
    /// The longest time for which an agent waited and none of its turns got a first token.
    pub longest_wait_s: f64,
    /// The turns in `ttft_s`.
    pub turns: u64,
    /// Those of them that waited in a replica's queue.
    pub queued_turns: u64,
    /// Attempts that got 429, and those that got another error.
    pub rejected_429: u64,
    pub rejected_other: u64,
    pub timeouts: u64,
    /// Turns that failed for good. In a closed loop, each ends its conversation.
    pub abandoned: u64,
    pub preemptions: u64,
    /// The fraction of the servers' time that the turns sent would need with unlimited caches:
    /// the prefill of new tokens, and each sequence's part of its decode steps. It leaves out the
    /// fixed time per step, which a batch shares. In an open loop, routing does not affect it.
    pub load: f64,
    /// The part of `load` that is prefill.
    pub prefill_load: f64,
    /// The fraction of the servers' time that went to prefill.
    pub prefill_utilization: f64,
    /// The mean number of ready servers.
    pub servers: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chats: Option<ChatReport>,
    /// Every minute of the run, including the warm-up, if the settings ask for it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub timeline: Vec<Minute>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ChatReport {
    pub requests: u64,
    pub hit_rate: f64,
    /// The p50 and p90 of TTFT, counted as for agents.
    pub ttft_s: [f64; 2],
    /// Requests that waited in a replica's queue.
    pub queued: u64,
    /// Requests that were rejected or timed out.
    pub rejected: u64,
}

/// The agents' results in one minute, and the state at its end.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Minute {
    /// The first is number 1.
    pub minute: usize,
    pub agents: usize,
    pub servers: usize,
    /// In the whole pool.
    pub output_tokens_per_s: f64,
    /// These two are `None` if no response started.
    pub hit_rate: Option<f64>,
    pub ttft_p50_s: Option<f64>,
    /// Requests in the replicas' queues.
    pub queued: usize,
    pub metrics: BTreeMap<String, Option<f64>>,
}

/// What happened to one kind of requests during some time.
#[derive(Debug, Default)]
pub(super) struct Samples {
    pub(super) ttfts_s: Vec<f64>,
    /// The waits so far of requests that have no token at the end.
    pub(super) unfinished_waits_s: Vec<f64>,
    pub(super) tpots_s: Vec<f64>,
    pub(super) prompt_tokens: u64,
    pub(super) cached_tokens: u64,
    pub(super) completed: u64,
    pub(super) queued: u64,
    pub(super) rejected_429: u64,
    pub(super) rejected_other: u64,
    pub(super) timeouts: u64,
    pub(super) abandoned: u64,
    pub(super) longest_wait: Duration,
    /// The engines' time that the requests need with unlimited caches.
    pub(super) ideal_prefill_s: f64,
    pub(super) ideal_decode_s: f64,
}

impl Samples {
    pub(super) fn record_first_token(&mut self, ttft: Duration, prompt: usize, cached: usize) {
        self.ttfts_s.push(ttft.as_secs_f64());
        self.prompt_tokens += prompt as u64;
        self.cached_tokens += cached as u64;
    }

    pub(super) fn hit_rate(&self) -> f64 {
        ratio(self.cached_tokens, self.prompt_tokens)
    }

    fn requests(&self) -> u64 {
        (self.ttfts_s.len() + self.unfinished_waits_s.len()) as u64
    }

    fn ttft_percentiles<const N: usize>(&self, percents: [usize; N]) -> [f64; N] {
        let all = [self.ttfts_s.as_slice(), &self.unfinished_waits_s].concat();
        percents.map(|percent| percentile(&all, percent).unwrap_or(0.0))
    }

    pub(super) fn chat_report(&self) -> ChatReport {
        ChatReport {
            requests: self.requests(),
            hit_rate: self.hit_rate(),
            ttft_s: self.ttft_percentiles([50, 90]),
            queued: self.queued,
            rejected: self.abandoned,
        }
    }

    /// The report for a measurement of length `measured`, with the servers' totals at its start and
    /// end. `presences` has the time for which each agent existed within it.
    pub(super) fn report(
        &self,
        measured: Duration,
        [before, after]: [&Totals; 2],
        presences: &[Duration],
    ) -> Report {
        let server_s = after.server_time.saturating_sub(before.server_time).as_secs_f64();
        let tokens = |totals: &Totals, agent| totals.output_tokens.get(agent).copied().unwrap_or(0);
        let output = |agent: usize| float(tokens(after, agent) - tokens(before, agent));
        let present = presences.iter().enumerate().filter(|(_, time)| !time.is_zero());
        let rates: Vec<_> =
            present.map(|(agent, time)| output(agent) / time.as_secs_f64()).collect();
        let prompt = self.ttfts_s.iter().filter(|&&ttft| ttft <= PROMPT_TTFT_S).count();
        let prefill_time = after.prefill_time.saturating_sub(before.prefill_time);
        Report {
            output_tokens_per_server_s: float(
                after.all_output_tokens() - before.all_output_tokens(),
            ) / server_s,
            turns_per_s: float(self.completed) / measured.as_secs_f64(),
            hit_rate: self.hit_rate(),
            ttft_s: self.ttft_percentiles([50, 90, 99]),
            tpot_s: [50, 90].map(|percent| percentile(&self.tpots_s, percent).unwrap_or(0.0)),
            within_5s: ratio(prompt as u64, self.requests()),
            fairness: jain_index(&rates),
            longest_wait_s: self.longest_wait.as_secs_f64(),
            turns: self.requests(),
            queued_turns: self.queued,
            rejected_429: self.rejected_429,
            rejected_other: self.rejected_other,
            timeouts: self.timeouts,
            abandoned: self.abandoned,
            preemptions: after.preemptions - before.preemptions,
            load: (self.ideal_prefill_s + self.ideal_decode_s) / server_s,
            prefill_load: self.ideal_prefill_s / server_s,
            prefill_utilization: prefill_time.as_secs_f64() / server_s,
            servers: server_s / measured.as_secs_f64(),
            chats: None,
            timeline: Vec::new(),
        }
    }
}

/// (Σx)² / (n·Σx²), or 1 if all values are zero.
fn jain_index(values: &[f64]) -> f64 {
    let squares: f64 = values.iter().map(|value| value * value).sum();
    let sum: f64 = values.iter().sum();
    if squares > 0.0 { sum * sum / (float(values.len() as u64) * squares) } else { 1.0 }
}

pub(super) fn float(count: u64) -> f64 {
    ratio(count, 1)
}
