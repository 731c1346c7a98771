//! A simulated vLLM server: the same API and timing behaviour, without a model or a GPU.
//!
//! It matches vLLM in everything that a router can observe: latency as a function of the prefix
//! cache and the batch, `/metrics`, LoRA adapters, and failures.
//!
//! It differs from vLLM as follows:
//!
//! - Responses are meaningless words. Equal prompts get equal responses on every server.
//! - A token is four bytes of text ([`tokens`]), and an image is a fixed number of tokens.
//! - Sampling parameters, stop strings, log probabilities, structured output and tool choice are
//!   ignored. A response always uses all of `max_tokens`.
//! - With several prompts in one request, the usage counts the cached tokens of all of them. vLLM
//!   reports only those of the last.
//! - Latencies come from a simple model ([`settings::EngineTiming`]), not from a measured GPU.
//!
//! [`tokens`], [`cache`], [`responses`] and the scheduler in [`engine`] are pure, so they also run
//! in simulated time. [`BoundModelServer`] runs them in real time behind HTTP, [`control`] injects
//! faults, and [`command_line`] is the `model-server` program. [`stub`] serves only `/metrics`.

pub mod adapters;
mod body;
pub mod cache;
pub mod command_line;
mod connection;
pub mod control;
pub mod counters;
pub mod engine;
mod generate;
mod http;
pub mod metrics;
pub mod openai;
pub mod responses;
mod sequence;
mod server;
pub mod settings;
mod socket;
pub mod stub;
pub mod tokens;

pub use self::http::{BODY_DIGEST, SERVED_BY, body_digest};
pub use connection::BoundModelServer;
pub use control::ControlCommand;
pub use server::ServerStatistics;
pub use settings::ModelServerSettings;
