//! Follows one request through prefill and decode, and records its timing in the latency model.
//!
//! A prefill is *unobserved* if the response does not show the first token, as without streaming.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{DecodeSample, PrefillWork, TimedWork, Traffic};
use crate::{
    EndpointState,
    counters::{micros, non_negative},
};

/// How often the decode speed of a running response is recorded.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);

/// Fewer tokens than this are recorded only when the response ends.
const RECORDED_TOKENS_MIN: u64 = 16;

/// Fewer tokens, or tokens within a shorter time, may have arrived together. They are no sample of
/// the decode speed.
const SAMPLED_TOKENS_MIN: u64 = 4;
const SAMPLED_TIME_MIN: Duration = Duration::from_millis(20);

/// A non-streaming response is a sample of the decode speed if its predicted TTFT is at most this
/// share of its time.
const TTFT_SHARE_MAX: f64 = 0.25;

/// The time that a non-streaming response may take to decode before it counts as overdue.
const UNOBSERVED_DECODE_S: f64 = 10.0;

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
    /// The time after `sent_at` at which the response is overdue.
    due_s: f64,
    /// The prompt's tokens, times the request's sampling weight.
    kv_tokens: u32,
    phase: Phase,
    first_chunk_tokens: u64,
    /// The tokens after the first chunk.
    tokens: u64,
    recorded_tokens: u64,
    /// The engine's prefill clock when the sample of its decode speed began; `None` if the response
    /// yields no further sample.
    prefill_clock_us: Option<u64>,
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
        let decode_s = if shows_first_token { 0.0 } else { UNOBSERVED_DECODE_S };
        let due_s = estimate.wait_s + estimate.prefill_s + decode_s;
        for stage in [prefill, decode] {
            stage.latency.expect_response(due_s, sent_at);
        }
        let prefill_clock_us =
            (!shows_first_token).then(|| decode.latency.prefill_clock_us(sent_at));
        let kv_tokens = estimate.tokens.saturating_mul(weight);
        decode.latency.add_kv_tokens(kv_tokens);
        let (prefill, decode) = (Arc::clone(prefill), Arc::clone(decode));
        Self {
            prefill,
            decode,
            estimate,
            sent_at,
            due_s,
            kv_tokens,
            phase,
            first_chunk_tokens: 0,
            tokens: 0,
            recorded_tokens: 0,
            prefill_clock_us,
            clock,
        }
    }

    /// Records that the gateway sent the request to `endpoint` instead of the picked one.
    pub fn move_to(&mut self, endpoint: &Arc<EndpointState>) {
        self.decode.latency.remove_kv_tokens(self.kv_tokens);
        self.decode = Arc::clone(endpoint);
        // The request's time includes the attempt at the picked endpoint.
        (self.prefill_clock_us, self.estimate.is_lower_bound) = (None, true);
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
        (self.phase, self.prefill_clock_us) = (Phase::Decode(self.sent_at), None);
    }

    /// Records a chunk of a streamed response that carries `tokens` output tokens.
    pub fn on_tokens(&mut self, tokens: u64, now: Instant) {
        if tokens == 0 {
            return;
        }
        match self.phase {
            Phase::Prefill => {
                self.prefill.latency.prefill_finished(self.estimate.work, now);
                self.prefill.latency.end_segment(self.sent_at, now);
                self.record_sign_of_life(now);
                self.prefill_clock_us = Some(self.decode.latency.prefill_clock_us(now));
                (self.phase, self.first_chunk_tokens) = (Phase::Decode(now), tokens);
            }
            Phase::Decode(since) => {
                self.tokens = self.tokens.saturating_add(tokens);
                let is_due = now.saturating_duration_since(since) >= RECORD_INTERVAL;
                if is_due && self.tokens - self.recorded_tokens >= RECORDED_TOKENS_MIN {
                    self.record_decode(since, now);
                }
            }
            Phase::Unobserved => {}
        }
    }

    /// Records the end of a successful response, with the `output_tokens` of its usage.
    pub fn on_end(&mut self, output_tokens: Option<u64>, now: Instant) {
        let output_tokens = match (self.phase, output_tokens) {
            (Phase::Decode(since), _) => {
                // The usage is exact, whereas the tokens of chunks are estimated.
                if let (Some(tokens), 0) = (output_tokens, self.recorded_tokens) {
                    self.tokens = tokens.saturating_sub(self.first_chunk_tokens);
                }
                self.record_decode(since, now);
                output_tokens.unwrap_or(self.tokens.saturating_add(self.first_chunk_tokens))
            }
            (Phase::Unobserved, Some(output_tokens)) => {
                self.record_sign_of_life(now);
                self.record_unstreamed(output_tokens, now);
                output_tokens
            }
            (Phase::Unobserved, None) => return self.record_sign_of_life(now),
            (Phase::Prefill, _) => return,
        };
        let response = Traffic { requests: 0, responses: 1, output_tokens };
        self.decode.latency.observations.traffic.add(response);
    }

    fn record_unstreamed(&mut self, output_tokens: u64, now: Instant) {
        let PrefillEstimate { work, wait_s, prefill_s, is_lower_bound, .. } = self.estimate;
        if is_lower_bound {
            return;
        }
        let elapsed = now.saturating_duration_since(self.sent_at);
        let after = |time_s| {
            elapsed.saturating_sub(Duration::try_from_secs_f64(time_s).unwrap_or_default())
        };
        // A response that came before its predicted wait was over has no known start.
        if !after(wait_s).is_zero() {
            let timed = TimedWork::new(micros(after(wait_s)), work, output_tokens);
            self.prefill.latency.observations.unstreamed.add(timed);
        }
        if wait_s + prefill_s <= TTFT_SHARE_MAX * elapsed.as_secs_f64() {
            self.record_sample(output_tokens, after(wait_s + prefill_s), now);
        }
    }

    fn record_decode(&mut self, since: Instant, now: Instant) {
        let tokens = self.tokens.saturating_sub(self.recorded_tokens);
        if tokens > 0 {
            let time = now.saturating_duration_since(since);
            self.decode.latency.record_decode(tokens, time);
            self.decode.latency.record_sign_of_life(now);
            self.record_sample(tokens, time, now);
            (self.recorded_tokens, self.phase) = (self.tokens, Phase::Decode(now));
        }
    }

    /// Records the response's one sample. A client that reads slowly for minutes counts no more
    /// than any other.
    fn record_sample(&mut self, tokens: u64, time: Duration, now: Instant) {
        let Some(began_us) = self.prefill_clock_us.take() else { return };
        if tokens >= SAMPLED_TOKENS_MIN && time >= SAMPLED_TIME_MIN {
            let (latency, time_us) = (&self.decode.latency, micros(time));
            let stalled_us = non_negative(latency.prefill_clock_us(now).wrapping_sub(began_us));
            latency.record_sample(DecodeSample {
                time_us,
                stalled_us: stalled_us.min(time_us),
                tokens,
            });
        }
    }

    fn record_sign_of_life(&self, now: Instant) {
        for stage in [&self.prefill, &self.decode] {
            stage.latency.record_sign_of_life(now);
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
        for stage in [&self.prefill, &self.decode] {
            stage.latency.stop_expecting_response(self.due_s, self.sent_at);
        }
        self.decode.latency.remove_kv_tokens(self.kv_tokens);
    }
}
