//! The routing benchmarks: they replay recorded traffic in simulated time, and measure the cache hit
//! rate, TTFT and throughput that a configuration achieves.
//!
//! The replicas are the complete ones of [`crate::simulation`]. The model servers are
//! `convoy-engine`'s simulated engines, which batch, prefill, cache and decode as vLLM does. One
//! thread plays the clients, the gateway and the engines, so a seed always gives the same result.
//!
//! | module | clients | command |
//! |---|---|---|
//! | [`traffic`] | send requests at their recorded times | `cargo routing-benchmark` |
//! | [`agents`] | are coding agents, which wait for each response | `cargo agents-benchmark` |
//! | [`live`] | are those of [`traffic`], in real time | `cargo chaos live` |
//! | `oddities` | are ordinary or odd, and check invariants | `cargo chaos simulate --routing` |

#![expect(clippy::indexing_slicing, reason = "indexes come from the vectors that they index")]

pub mod agents;
mod deployment;
mod gateway;
pub mod live;
pub(crate) mod oddities;
mod request;
mod response;
mod server_fault;
mod servers;
pub mod traffic;

use std::time::Duration;

fn parse_rate(text: &str) -> Result<f64, &'static str> {
    let rate = text.trim().parse().ok().filter(|rate| (0.001..1e6).contains(rate));
    rate.ok_or("use a number from 0.001 to a million")
}

fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    convoy_config_syntax::parse_duration(text).ok_or("use a time with its unit, such as 5s")
}
