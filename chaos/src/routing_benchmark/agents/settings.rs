//! The settings of the agents' benchmark. Each is a flag, and its doc comment is the help text.

use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};
use convoy_engine::settings::EngineSettings;

use crate::routing_benchmark::{
    parse_duration, parse_rate,
    servers::{dense_8b_timing, engine_settings, moe_30b_timing},
};

/// The engines' KV cache block size, a multiple of the traces'. Larger blocks are faster to
/// simulate, and this size costs a prompt of 100,000 tokens 0.1 % of its hits.
pub(super) const ENGINE_BLOCK_TOKENS: usize = 256;

/// The limit of every time in the settings and in a trace.
pub(super) const TIME_MAX: Duration = Duration::from_hours(365 * 24);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum EnginePreset {
    /// A 30B mixture-of-experts model on two H100, with a cache of 2,240,000 tokens
    #[value(name = "30b")]
    Moe30b,
    /// The 8B model of `traffic --attention`, with a cache of 640,000 tokens
    #[value(name = "8b")]
    Dense8b,
}

#[derive(Clone, Debug, Parser)]
#[command(about = None, long_about = None)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Settings {
    /// The simulated time; its first quarter is not measured
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    pub duration: Duration,
    /// Cut longer pauses between a response and the next request to this time
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    pub pause_max: Duration,
    /// A conversation ends at its first longer prompt
    #[arg(long, value_name = "N", default_value_t = 400_000)]
    pub prompt_tokens_max: usize,
    /// Leave out the sub-agents' requests
    #[arg(long)]
    pub no_subagents: bool,
    /// Clients disconnect and retry if they have no token after this time
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    pub client_timeout: Duration,
    /// After this many retries of one turn, an agent abandons its conversation
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub retries: u32,
    /// Send each request when it would be sent if responses took their recorded time; never retry
    #[arg(long)]
    pub open_loop: bool,
    /// Add as many agents again, evenly over this time from the start of the measurement
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub double_agents_over: Option<Duration>,
    /// The chats' mean rate, in requests per second [default: as recorded]
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    pub chat_rate: Option<f64>,
    /// The number of model servers
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u8).range(1..))]
    pub servers: u8,
    /// The servers' speed and default cache size
    #[arg(long = "engine", value_name = "PRESET", default_value = "30b")]
    pub preset: EnginePreset,
    /// The size of each server's KV cache [default: the preset's]
    #[arg(long, value_name = "N")]
    pub cache_tokens: Option<usize>,
    /// The cache size that servers report in their metrics [default: the true size]
    #[arg(long, value_name = "N")]
    pub claimed_tokens: Option<usize>,
    /// The size of each server's second cache tier, in CPU memory
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub cpu_cache_tokens: usize,
    /// Responses do not report their cached tokens
    #[arg(long)]
    pub no_cached_tokens: bool,
    /// Scale the servers on Convoy's metrics, as KEDA would; a new one takes three minutes to start
    #[arg(long)]
    pub autoscale: bool,
    /// The number of replicas
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..=8))]
    pub replicas: u8,
    /// Restart the replicas one by one, 30 s apart, in the middle of the measured time
    #[arg(long)]
    pub restarts: bool,
    /// Start the replicas only at this time; until then the gateway uses round robin
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub bypass_until: Option<Duration>,
    /// Also report each minute of each run
    #[arg(long)]
    pub timeline: bool,
    /// Add a replica's metric to the timeline, summed over its series; may be repeated
    #[arg(long = "metric", value_name = "NAME", requires = "timeline")]
    pub metrics: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self::parse_from([""])
    }
}

impl Settings {
    pub(super) fn validate(&self) -> Result<(), String> {
        let second = Duration::from_secs(1);
        for (flag, time, min, max) in [
            ("duration", Some(self.duration), second, TIME_MAX),
            ("client-timeout", Some(self.client_timeout), Duration::from_millis(1), TIME_MAX),
            ("double-agents-over", self.double_agents_over, Duration::ZERO, TIME_MAX),
            ("bypass-until", self.bypass_until, Duration::ZERO, self.duration),
        ] {
            if let Some(time) = time
                && !(min..=max).contains(&time)
            {
                return Err(format!("--{flag} cannot be {time:?}; use {min:?} to {max:?}"));
            }
        }
        Ok(())
    }

    /// The time that is not measured.
    pub(super) fn warm_up(&self) -> Duration {
        self.duration / 4
    }

    pub(super) fn engine(&self) -> EngineSettings {
        let (timing, cache_tokens) = match self.preset {
            EnginePreset::Moe30b => (moe_30b_timing(), 2_240_000),
            EnginePreset::Dense8b => (dense_8b_timing(), 640_000),
        };
        let cache_blocks = blocks(self.cache_tokens.unwrap_or(cache_tokens));
        EngineSettings {
            cpu_cache_tokens: self.cpu_cache_tokens,
            // Otherwise a full cache starts long prefills only to preempt them.
            requires_whole_prompt: true,
            ..engine_settings(ENGINE_BLOCK_TOKENS, cache_blocks, timing)
        }
    }

    pub(super) fn claimed_blocks(&self) -> u32 {
        self.claimed_tokens.map_or_else(|| self.engine().usable_blocks(), blocks)
    }
}

fn blocks(tokens: usize) -> u32 {
    u32::try_from(tokens / ENGINE_BLOCK_TOKENS).unwrap_or(u32::MAX)
}
