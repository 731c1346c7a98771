//! Follows one request through prefill and decode, and records its timing in the latency model.
//!
//! A prefill is *unobserved* if the response does not show the first token, as without streaming.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{PrefillWork, TimedWork};
use crate::{EndpointState, counters::micros};

/// How often the decode speed of a running response is recorded.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);

/// Fewer chunks than this are recorded only when the response ends.
const RECORDED_CHUNKS_MIN: u64 = 16;

/// The prefill of a request, as predicted at its pick.
#[derive(Clone, Copy, Debug, Default)]
pub struct PrefillEstimate {
    pub work: PrefillWork,
    /// All tokens of the prompt, cached or not.
    pub tokens: u32,
    /// The time until the prefill starts.
    pub wait_s: f64,
    pub prefill_s: f64,
    /// Whether the engine may have more to prefill than `work`, because only a part of the prompt
    /// was matched. The request's time then says nothing about the prefill speed.
    pub is_lower_bound: bool,
}

/// Counts a request in the latency model until the tracker is dropped.
#[derive(Debug)]
pub struct RequestTracker {
    prefill: Arc<EndpointState>,
    /// The same as `prefill`, unless prefill and decode are disaggregated.
    decode: Arc<EndpointState>,
    estimate: PrefillEstimate,
    sent_at: Instant,
    /// The prompt's tokens, times the request's sampling weight.
    kv_tokens: u32,
    phase: Phase,
    /// The chunks of the response after the first. Each is about one token.
    chunks: u64,
    recorded_chunks: u64,
    /// `drop` cannot take the time as an argument.
    clock: fn() -> Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The first chunk of the response will mark the end of the prefill.
    Prefill,
    /// The response will not show when the prefill ends.
    Unobserved,
    /// The decode speed was last recorded at this time.
    Decode(Instant),
}

impl RequestTracker {
    /// Starts to track a request. If only one response in `weight` is observed, it counts that
    /// often.
    pub fn start(
        prefill: &Arc<EndpointState>,
        decode: &Arc<EndpointState>,
        estimate: PrefillEstimate,
        shows_first_token: bool,
        weight: u32,
        sent_at: Instant,
        clock: fn() -> Instant,
    ) -> Self {
        let phase = if shows_first_token {
            prefill.latency.prefill_started(estimate.work, sent_at);
            Phase::Prefill
        } else {
            prefill.latency.unobserved_prefill_started(estimate.prefill_s, sent_at);
            Phase::Unobserved
        };
        if estimate.is_lower_bound {
            prefill.latency.exclude_period(sent_at);
        }
        let kv_tokens = estimate.tokens.saturating_mul(weight);
        decode.latency.add_kv_tokens(kv_tokens);
        let (prefill, decode) = (Arc::clone(prefill), Arc::clone(decode));
        Self {
            prefill,
            decode,
            estimate,
            sent_at,
            kv_tokens,
            phase,
            chunks: 0,
            recorded_chunks: 0,
            clock,
        }
    }

    /// Records that the gateway sent the request to `endpoint` instead of the picked one.
    pub fn move_to(&mut self, endpoint: &Arc<EndpointState>) {
        self.decode.latency.remove_kv_tokens(self.kv_tokens);
        self.decode = Arc::clone(endpoint);
        self.decode.latency.add_kv_tokens(self.kv_tokens);
        if self.phase == Phase::Prefill {
            self.abandon_prefill();
        }
    }

    /// Records that the gateway will not show the response. The prefill becomes an unobserved one.
    pub fn stop_observing(&mut self) {
        if self.phase == Phase::Prefill {
            self.abandon_prefill();
            self.prefill.latency.unobserved_prefill_started(self.estimate.prefill_s, self.sent_at);
        }
        self.phase = Phase::Decode(self.sent_at);
    }

    /// Records a chunk of a streamed response that carries `tokens` output tokens.
    pub fn on_tokens(&mut self, tokens: u64, now: Instant) {
        if tokens == 0 {
            return;
        }
        match self.phase {
            Phase::Prefill => {
                self.prefill.latency.prefill_finished(self.estimate.work, now);
                self.phase = Phase::Decode(now);
            }
            Phase::Decode(since) => {
                self.chunks += tokens;
                let is_due = now.saturating_duration_since(since) >= RECORD_INTERVAL;
                if is_due && self.chunks - self.recorded_chunks >= RECORDED_CHUNKS_MIN {
                    self.record_decode(since, now);
                }
            }
            Phase::Unobserved => {}
        }
    }

    /// Records the end of a successful response, with the `output_tokens` of its usage.
    pub fn on_end(&mut self, output_tokens: Option<u64>, now: Instant) {
        match (self.phase, output_tokens) {
            (Phase::Decode(since), _) => {
                // Some engines send many tokens in one chunk.
                if let (Some(tokens), 0) = (output_tokens, self.recorded_chunks) {
                    self.chunks = self.chunks.max(tokens.saturating_sub(1));
                }
                self.record_decode(since, now);
            }
            (Phase::Unobserved, Some(output_tokens)) if !self.estimate.is_lower_bound => {
                let wait = Duration::try_from_secs_f64(self.estimate.wait_s).unwrap_or_default();
                let time_us =
                    micros(now.saturating_duration_since(self.sent_at).saturating_sub(wait));
                let timed = TimedWork { time_us, prefill: self.estimate.work, output_tokens };
                self.prefill.latency.record_timed(timed);
            }
            (Phase::Unobserved | Phase::Prefill, _) => {}
        }
    }

    fn record_decode(&mut self, since: Instant, now: Instant) {
        let tokens = self.chunks.saturating_sub(self.recorded_chunks);
        if tokens > 0 {
            self.decode.latency.record_decode(tokens, now.saturating_duration_since(since));
            (self.recorded_chunks, self.phase) = (self.chunks, Phase::Decode(now));
        }
    }

    fn abandon_prefill(&mut self) {
        let now = (self.clock)();
        self.prefill.latency.prefill_abandoned(self.estimate.work, now);
        self.phase = Phase::Decode(now);
    }
}

impl Drop for RequestTracker {
    fn drop(&mut self) {
        match self.phase {
            Phase::Prefill => self.abandon_prefill(),
            Phase::Unobserved => {
                // The request may have been rejected, or prefilled sooner than estimated.
                let PrefillEstimate { wait_s, prefill_s, .. } = self.estimate;
                let now = (self.clock)();
                let elapsed_s = now.saturating_duration_since(self.sent_at).as_secs_f64();
                let remaining_s = (wait_s + prefill_s - elapsed_s).min(prefill_s);
                self.prefill.latency.unobserved_prefill_ended(remaining_s, now);
            }
            Phase::Decode(_) => {}
        }
        self.decode.latency.remove_kv_tokens(self.kv_tokens);
    }
}
