//! The settings of a simulated server. Each field is also a flag of `model-server`, and its default
//! is declared there only.

use std::time::Duration;

use clap::{ArgAction, Parser};

/// The engine's latency model. The defaults are those of llm-d's inference simulator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Parser)]
pub struct EngineTiming {
    /// Fixed cost of a step that starts a prefill.
    #[arg(long, default_value = "5ms", value_parser = duration)]
    pub prefill_overhead: Duration,
    /// Prefill time per uncached token.
    #[arg(long, default_value = "4us", value_parser = duration)]
    pub prefill_per_token: Duration,
    /// Attention cost per 1,000 pairs of an uncached token and an earlier token.
    #[arg(long, default_value = "0ms", value_parser = duration)]
    pub attention_per_1k_token_pairs: Duration,
    /// Duration of a step that decodes one sequence.
    #[arg(long, default_value = "1ms", value_parser = duration)]
    pub inter_token_latency: Duration,
    /// Added for each further sequence that decodes in the same step.
    #[arg(long, default_value = "4us", value_parser = duration)]
    pub decode_per_sequence: Duration,
    /// Added per 1,000 context tokens of the sequences that decode in a step.
    #[arg(long, default_value = "0ms", value_parser = duration)]
    pub decode_per_kilotoken: Duration,
    /// Time per token to copy cached blocks from the CPU tier to the GPU.
    #[arg(long, default_value = "2us", value_parser = duration)]
    pub cpu_transfer_per_token: Duration,
    /// Time to load a LoRA adapter.
    #[arg(long, default_value = "20ms", value_parser = duration)]
    pub adapter_load: Duration,
}

/// The settings of the scheduler and the KV cache. The flags have vLLM's names.
#[derive(Clone, Debug, PartialEq, Eq, Parser)]
pub struct EngineSettings {
    /// Tokens per KV cache block.
    #[arg(long = "block-size", default_value_t = 16)]
    pub block_tokens: usize,
    /// Blocks in the KV cache, one of which is padding.
    #[arg(long = "num-gpu-blocks", default_value_t = 8193)]
    pub blocks: u32,
    /// The size of a second prefix cache in CPU memory, as with KV offloading. 0 disables it.
    #[arg(long, default_value_t = 0)]
    pub cpu_cache_tokens: usize,
    /// Starts a request only if its whole prompt fits in the free blocks, not just its first chunk.
    #[arg(long = "scheduler-reserve-full-isl")]
    pub requires_whole_prompt: bool,
    /// Turns prefix caching off. It is on by default.
    #[arg(long = "no-prefix-caching", action = ArgAction::SetFalse)]
    pub prefix_caching: bool,
    /// Batch slots: how many sequences run at once.
    #[arg(long = "max-num-seqs", default_value_t = 256)]
    pub running_max: usize,
    /// The token budget of one step.
    #[arg(long = "max-num-batched-tokens", default_value_t = 8192)]
    pub step_tokens_max: usize,
    /// The context length. `--max-model-len` sets it, with a default that depends on the cache.
    #[arg(skip = 131_072_usize)]
    pub sequence_tokens_max: usize,
    /// How many adapters can be loaded at once. 0 disables LoRA.
    #[arg(long, default_value_t = 4)]
    pub max_loras: usize,
    #[command(flatten)]
    pub timing: EngineTiming,
}

/// The settings of one simulated server.
#[derive(Clone, Debug, PartialEq, Eq, Parser)]
pub struct ModelServerSettings {
    /// The name of the base model.
    #[arg(long, default_value = "sim/llama")]
    pub model: String,
    /// A LoRA adapter that is registered at startup. May be repeated.
    #[arg(long = "lora")]
    pub adapters: Vec<String>,
    #[command(flatten)]
    pub engine: EngineSettings,
    /// How long the server stays unready after startup.
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub slow_start: Duration,
    /// Larger request bodies are rejected.
    #[arg(long = "max-body-bytes", default_value_t = 64 << 20)]
    pub body_bytes_max: usize,
    /// Connections per server. Further ones wait in the listen queue.
    #[arg(long = "max-connections", default_value_t = 4096)]
    pub connections_max: usize,
    /// The number of blocks that /metrics reports instead of the real one.
    #[arg(long = "claimed-gpu-blocks")]
    pub claimed_blocks: Option<u32>,
    /// Also exports `vllm:gpu_cache_usage_perc`, the name used before vLLM 0.9.
    #[arg(long)]
    pub old_metric_names: bool,
}

impl Default for EngineTiming {
    fn default() -> Self {
        Self::parse_from([""])
    }
}

impl Default for EngineSettings {
    fn default() -> Self {
        Self::parse_from([""])
    }
}

impl Default for ModelServerSettings {
    fn default() -> Self {
        Self::parse_from([""])
    }
}

impl EngineSettings {
    /// The number of blocks that can hold tokens.
    pub fn usable_blocks(&self) -> u32 {
        self.blocks.saturating_sub(1)
    }

    pub(crate) fn capacity_tokens(&self) -> usize {
        (self.usable_blocks() as usize).saturating_mul(self.block_tokens)
    }
}

/// Parses a number with a unit, up to a day.
fn duration(text: &str) -> Result<Duration, &'static str> {
    let units = [("ns", 1e-9), ("us", 1e-6), ("ms", 1e-3), ("s", 1.0)];
    let parsed = units.into_iter().find_map(|(unit, seconds)| {
        let number: f64 = text.strip_suffix(unit)?.parse().ok()?;
        Duration::try_from_secs_f64(number * seconds).ok()
    });
    parsed
        .filter(|duration| *duration <= Duration::from_hours(24))
        .ok_or("use a duration like 4us, 1.5ms or 2s")
}

/// Why settings are invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSettings {
    #[error("{name} must be at least {minimum}, not {value}")]
    TooSmall { name: &'static str, minimum: usize, value: usize },
    #[error(
        "max-model-len ({requested}) exceeds the {capacity} tokens that the KV cache holds; lower it \
         or raise num-gpu-blocks or block-size"
    )]
    LongerThanCache { requested: usize, capacity: usize },
    #[error("adapter {adapter:?} needs max-loras of at least 1")]
    NoAdapterSlots { adapter: String },
    #[error("adapter {adapter:?} has the name of another model")]
    NameTaken { adapter: String },
}

impl ModelServerSettings {
    pub fn validated(self) -> Result<Self, InvalidSettings> {
        let engine = &self.engine;
        let minimums = [
            ("block-size", 1, engine.block_tokens),
            ("num-gpu-blocks", 2, engine.blocks as usize),
            ("max-num-seqs", 1, engine.running_max),
            ("max-num-batched-tokens", 1, engine.step_tokens_max),
            ("max-model-len", 2, engine.sequence_tokens_max),
            ("max-body-bytes", 1, self.body_bytes_max),
            ("max-connections", 1, self.connections_max),
        ];
        for (name, minimum, value) in minimums {
            if value < minimum {
                return Err(InvalidSettings::TooSmall { name, minimum, value });
            }
        }
        let capacity = engine.capacity_tokens();
        if engine.sequence_tokens_max > capacity {
            let requested = engine.sequence_tokens_max;
            return Err(InvalidSettings::LongerThanCache { requested, capacity });
        }
        for (index, adapter) in self.adapters.iter().enumerate() {
            if engine.max_loras == 0 {
                return Err(InvalidSettings::NoAdapterSlots { adapter: adapter.clone() });
            }
            if *adapter == self.model || self.adapters.iter().take(index).any(|a| a == adapter) {
                return Err(InvalidSettings::NameTaken { adapter: adapter.clone() });
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(ModelServerSettings::default().validated(), Ok(ModelServerSettings::default()));
    }

    #[test]
    fn a_context_length_beyond_the_cache_capacity_is_rejected() {
        let mut settings = ModelServerSettings::default();
        settings.engine.blocks = 11;
        let error = settings.validated().unwrap_err();
        assert_eq!(error, InvalidSettings::LongerThanCache { requested: 131_072, capacity: 160 });
    }

    #[test]
    fn an_adapter_needs_a_slot_and_a_unique_name() {
        let named = |adapters: [&str; 2], max_loras| {
            let adapters = adapters.map(str::to_owned).to_vec();
            let engine = EngineSettings { max_loras, ..EngineSettings::default() };
            ModelServerSettings { adapters, engine, ..ModelServerSettings::default() }
                .validated()
                .err()
        };
        assert_eq!(named(["a", "b"], 1), None);
        assert_eq!(
            named(["a", "b"], 0),
            Some(InvalidSettings::NoAdapterSlots { adapter: "a".into() })
        );
        assert_eq!(named(["a", "a"], 1), Some(InvalidSettings::NameTaken { adapter: "a".into() }));
    }
}
