//! A continuous-batching scheduler with chunked prefill and preemption, modelled on vLLM's
//! (`vllm/v1/core/sched/scheduler.py`).
//!
//! Each step schedules running sequences first, then waiting ones in arrival order, within a budget
//! of `step_tokens_max` tokens. If a sequence finds no free block, the most recently admitted
//! sequence is preempted: it returns to the front of the queue and is recomputed later. A fully
//! cached prompt still recomputes its last block, because the first output token needs the last
//! prompt token.
//!
//! The optional CPU tier is a second LRU prefix cache, to which a sequence's blocks are copied when
//! it releases them. Its hits count as cached tokens. Copying them back delays the whole step.
//!
//! With the names of [`EngineTiming`], a step lasts:
//!
//! ```text
//!   prefill_overhead                                 if it starts a prefill
//! + prefill_per_token      * prefill tokens
//! + attention_per_kilopair * (prefill token, earlier token) pairs / 1000
//! + cpu_transfer_per_token * tokens loaded from the CPU tier
//! + inter_token_latency                              if it decodes
//! + decode_per_sequence    * (decoding sequences - 1)
//! + decode_per_kilotoken   * their context tokens / 1000
//! + adapter_load           * adapters loaded
//! ```
//!
//! The scheduler is pure. Call [`SimulatedEngine::begin_step`], wait for the duration that it
//! returns, and then call [`SimulatedEngine::end_step`].

use std::collections::VecDeque;
use std::time::Duration;

use super::adapters::{AdapterAdmission, AdapterSlots, AdapterUsage, UsageHistory};
use super::cache::KvCache;
use super::counters::{EngineCounters, Finish, HistogramFamily};
use super::sequence::EngineSequence;
pub use super::sequence::{SequenceId, SequenceProgress, SequenceRequest};
use super::settings::{EngineSettings, EngineTiming};

/// One engine. Times are counted from the start of its process.
#[derive(Debug)]
pub struct SimulatedEngine {
    settings: EngineSettings,
    cache: KvCache,
    cpu_cache: Option<KvCache>,
    slots: AdapterSlots,
    waiting: VecDeque<EngineSequence>,
    /// In the order of admission.
    running: Vec<EngineSequence>,
    counters: EngineCounters,
    usages: UsageHistory,
    next_id: u64,
    /// Whether the current step only decodes, and no request has arrived or left since it began.
    is_steady: bool,
}

/// What one step computes.
#[derive(Debug, Default)]
struct EngineStep {
    /// Tokens that may still be scheduled.
    tokens_left: usize,
    scheduled: bool,
    prefill_tokens: usize,
    /// Pairs of a prefill token and an earlier token of its sequence.
    attention_pairs: usize,
    starts_prefill: bool,
    /// Tokens that are loaded from the CPU tier.
    transferred_tokens: usize,
    decodes: u32,
    /// The total context length of the decoding sequences.
    decode_context_tokens: usize,
    adapters_loaded: u32,
    preempted: bool,
}

impl EngineStep {
    /// Adds `tokens` of a sequence whose first `computed` tokens are already in the KV cache.
    fn add(&mut self, tokens: usize, computed: usize, decodes: bool) {
        self.scheduled = true;
        self.tokens_left = self.tokens_left.saturating_sub(tokens);
        if decodes {
            self.decodes += 1;
            self.decode_context_tokens += computed;
        } else {
            self.prefill_tokens += tokens;
            self.attention_pairs += tokens * (computed + tokens / 2);
        }
    }

    fn prefill_time(&self, timing: &EngineTiming) -> Duration {
        let start = if self.starts_prefill { timing.prefill_overhead } else { Duration::ZERO };
        start
            + times(timing.prefill_per_token, self.prefill_tokens)
            + times(timing.attention_per_1k_token_pairs, self.attention_pairs / 1000)
            + times(timing.cpu_transfer_per_token, self.transferred_tokens)
    }

    fn duration(&self, timing: &EngineTiming) -> Duration {
        let decode = match self.decodes {
            0 => Duration::ZERO,
            decodes => {
                let context = times(timing.decode_per_kilotoken, self.decode_context_tokens / 1000);
                timing.inter_token_latency + timing.decode_per_sequence * (decodes - 1) + context
            }
        };
        self.prefill_time(timing) + decode + timing.adapter_load * self.adapters_loaded
    }
}

fn times(each: Duration, count: usize) -> Duration {
    each * u32::try_from(count).unwrap_or(u32::MAX)
}

impl SimulatedEngine {
    pub fn new(settings: EngineSettings) -> Self {
        let mut usages = UsageHistory::default();
        usages.record(AdapterUsage::default(), Duration::ZERO);
        let cpu_blocks = settings.cpu_cache_tokens / settings.block_tokens.max(1);
        let cpu_blocks = u32::try_from(cpu_blocks).unwrap_or(u32::MAX);
        Self {
            cache: KvCache::new(settings.usable_blocks(), settings.prefix_caching),
            cpu_cache: (cpu_blocks > 0).then(|| KvCache::new(cpu_blocks, settings.prefix_caching)),
            slots: AdapterSlots::new(settings.max_loras),
            settings,
            waiting: VecDeque::new(),
            running: Vec::new(),
            counters: EngineCounters::default(),
            usages,
            next_id: 0,
            is_steady: false,
        }
    }

    /// Queues a request that arrived at `now`.
    pub fn submit(&mut self, request: SequenceRequest, now: Duration) -> SequenceId {
        let id = SequenceId(self.next_id);
        self.next_id += 1;
        self.is_steady = false;
        self.counters.submitted += 1;
        self.waiting.push_back(EngineSequence::new(id, request, now));
        self.counters.waiting_peak = self.counters.waiting_peak.max(self.waiting.len() as u64);
        self.record_adapter_usage(now);
        id
    }

    /// Aborts a sequence whose client has disconnected. Unknown ids are ignored: the sequence may
    /// have just ended.
    pub fn cancel(&mut self, id: SequenceId, now: Duration) {
        if let Some(index) = self.waiting.iter().position(|sequence| sequence.id == id) {
            self.waiting.remove(index);
        } else if let Some(index) = self.running.iter().position(|sequence| sequence.id == id) {
            self.running.remove(index).release(&mut self.cache, self.cpu_cache.as_mut());
        } else {
            return;
        }
        self.is_steady = false;
        self.counters.finished(Finish::Abort);
        self.record_adapter_usage(now);
    }

    /// Schedules the next step and returns its duration, or `None` if the engine is idle.
    pub fn begin_step(&mut self, now: Duration) -> Option<Duration> {
        let batch = self.schedule(now);
        // A step that only preempted sequences has freed blocks for others.
        let batch = if batch.preempted && !batch.scheduled { self.schedule(now) } else { batch };
        self.is_steady = batch.decodes as usize == self.running.len() && !batch.preempted;
        if !batch.scheduled {
            return None;
        }
        self.counters.prefill_time += batch.prefill_time(&self.settings.timing);
        self.counters.running_peak = self.counters.running_peak.max(self.running.len() as u64);
        let tokens = self.settings.step_tokens_max.saturating_sub(batch.tokens_left);
        self.counters.observe(HistogramFamily::IterationTokens, as_f64(tokens));
        self.record_adapter_usage(now);
        Some(batch.duration(&self.settings.timing))
    }

    /// Ends the current step, and appends to `progress` each sequence that produced a token.
    pub fn end_step(&mut self, now: Duration, progress: &mut Vec<(SequenceId, SequenceProgress)>) {
        let (cache, counters) = (&mut self.cache, &mut self.counters);
        self.running.retain_mut(|sequence| {
            if !sequence.complete_step(now, counters) {
                return true;
            }
            progress.push((sequence.id, sequence.progress()));
            let Some(finish) = sequence.finish() else {
                return true;
            };
            sequence.release(cache, self.cpu_cache.as_mut());
            counters.finished(finish);
            sequence.observe_end(now, counters);
            false
        });
        self.record_adapter_usage(now);
    }

    /// A number of steps, from the current one on, in which no response starts or ends unless a
    /// request is submitted or cancelled. The step after each lasts at least as long as it does.
    pub fn uneventful_steps(&self) -> usize {
        // Evictions can shorten a waiting request's cached prefix, so that its first chunk fits.
        let may_start = !self.waiting.is_empty() && !self.settings.requires_whole_prompt;
        if !self.is_steady || may_start {
            return 0;
        }
        let Some(shortest) = self.running.iter().map(EngineSequence::remaining).min() else {
            return 0;
        };
        let before_preemption = self.cache.free() / self.running.len() * self.settings.block_tokens;
        shortest.saturating_sub(1).min(before_preemption)
    }

    /// Changes the latency model from the next step on.
    pub fn set_timing(&mut self, timing: EngineTiming) {
        self.settings.timing = timing;
        self.is_steady = false;
    }

    pub fn running(&self) -> usize {
        self.running.len()
    }

    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub fn cache(&self) -> &KvCache {
        &self.cache
    }

    pub fn counters(&self) -> &EngineCounters {
        &self.counters
    }

    pub fn usages(&self) -> &UsageHistory {
        &self.usages
    }

    /// The loaded adapters, least recently used first.
    pub fn loaded_adapters(&self) -> impl Iterator<Item = &str> {
        self.slots.loaded()
    }

    fn schedule(&mut self, now: Duration) -> EngineStep {
        let tokens_left = self.settings.step_tokens_max;
        let mut batch = EngineStep { tokens_left, ..EngineStep::default() };
        self.schedule_running(&mut batch);
        if !batch.preempted {
            self.schedule_waiting(&mut batch, now);
        }
        batch
    }

    fn schedule_running(&mut self, batch: &mut EngineStep) {
        let block_tokens = self.settings.block_tokens;
        let mut index = 0;
        while let Some(sequence) = self.running.get_mut(index) {
            if batch.tokens_left == 0 {
                break;
            }
            let tokens = sequence.uncomputed().min(batch.tokens_left);
            let blocks = (sequence.computed + tokens).div_ceil(block_tokens);
            if self.cache.grow(&mut sequence.blocks_held, &[], blocks) {
                batch.add(tokens, sequence.computed, sequence.decodes());
                sequence.schedule(tokens, block_tokens, &mut self.cache);
                index += 1;
            } else {
                // The sequence admitted last is preempted; if it is this one, the loop ends.
                self.preempt_last();
                batch.preempted = true;
            }
        }
    }

    fn preempt_last(&mut self) {
        let Some(mut sequence) = self.running.pop() else {
            return;
        };
        sequence.release(&mut self.cache, self.cpu_cache.as_mut());
        self.counters.preemptions += 1;
        self.waiting.push_front(sequence);
    }

    fn schedule_waiting(&mut self, batch: &mut EngineStep, now: Duration) {
        let mut index = 0;
        while batch.tokens_left != 0 && self.running.len() < self.settings.running_max {
            let Some(sequence) = self.waiting.get(index) else {
                break;
            };
            let Some(admission) = admit(&mut self.slots, &self.running, sequence) else {
                // All adapter slots are in use; later sequences that need none may run.
                index += 1;
                continue;
            };
            let Some(mut sequence) = self.waiting.remove(index) else {
                break;
            };
            if self.start(&mut sequence, batch, now) {
                batch.adapters_loaded += u32::from(admission == AdapterAdmission::Loading);
                self.running.push(sequence);
            } else {
                self.waiting.insert(index, sequence);
                break;
            }
        }
    }

    /// Starts the prefill of `sequence`. Returns false if the KV cache has too few free blocks.
    fn start(
        &mut self,
        sequence: &mut EngineSequence,
        batch: &mut EngineStep,
        now: Duration,
    ) -> bool {
        let block_tokens = self.settings.block_tokens;
        // The last token is always computed, so the block that holds it is never a hit.
        let blocks_max = (sequence.tokens().saturating_sub(1)) / block_tokens;
        let hashes = sequence.hashes();
        let cacheable = hashes.get(..blocks_max.min(hashes.len())).unwrap_or_default();
        let hits = cacheable.get(..self.cache.matched(cacheable)).unwrap_or_default();
        if self.settings.requires_whole_prompt
            && !self.cache.fits(hits, sequence.tokens().div_ceil(block_tokens))
        {
            return false;
        }
        let (gpu_blocks, rest) = (hits.len(), cacheable.get(hits.len()..).unwrap_or_default());
        let cpu_blocks = self.cpu_cache.as_ref().map_or(0, |cache| cache.matched(rest));
        let hit_tokens = (gpu_blocks + cpu_blocks) * block_tokens;
        let tokens = (sequence.tokens() - hit_tokens).min(batch.tokens_left);
        let blocks = (hit_tokens + tokens).div_ceil(block_tokens);
        let mut blocks_held = Vec::with_capacity(blocks);
        if !self.cache.grow(&mut blocks_held, hits, blocks) {
            return false;
        }
        sequence.blocks_held = blocks_held;
        if sequence.start(hit_tokens, gpu_blocks, now) {
            self.counters.cache_queries += sequence.tokens() as u64;
            self.counters.cache_hits += hit_tokens as u64;
        }
        batch.starts_prefill = true;
        batch.transferred_tokens += cpu_blocks * block_tokens;
        batch.add(tokens, hit_tokens, false);
        sequence.schedule(tokens, block_tokens, &mut self.cache);
        true
    }

    fn record_adapter_usage(&mut self, now: Duration) {
        if self.settings.max_loras == 0 {
            return;
        }
        let usage = AdapterUsage {
            running: adapter_list(self.running.iter()),
            waiting: adapter_list(self.waiting.iter()),
        };
        self.usages.record(usage, now);
    }
}

/// Loads the adapter of `sequence`, if it has one. Returns `None` if it must wait for an adapter
/// slot.
fn admit(
    slots: &mut AdapterSlots,
    running: &[EngineSequence],
    sequence: &EngineSequence,
) -> Option<AdapterAdmission> {
    let Some(adapter) = &sequence.adapter else {
        return Some(AdapterAdmission::Loaded);
    };
    let in_use = |name: &str| running.iter().any(|other| other.adapter.as_deref() == Some(name));
    Some(slots.admit(adapter, in_use)).filter(|admission| *admission != AdapterAdmission::Wait)
}

fn adapter_list<'a>(sequences: impl Iterator<Item = &'a EngineSequence>) -> String {
    let mut names: Vec<&str> = Vec::new();
    for adapter in sequences.filter_map(|sequence| sequence.adapter.as_deref()) {
        if !names.contains(&adapter) {
            names.push(adapter);
        }
    }
    names.join(",")
}

#[expect(clippy::cast_precision_loss, reason = "counts of tokens stay far below 2^52")]
fn as_f64(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests;
