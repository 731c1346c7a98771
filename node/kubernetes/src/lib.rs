//! The Kubernetes API as a source: the pool's endpoints, and the objectives and rewrites that go with it.
//!
//! `watch` follows one kind of object and survives whatever the API server does. `objects` reads what stands in them,
//! `pool` turns pods and the `InferencePool` into what every source of endpoints says, and `policies` does the same for
//! objectives and rewrites. [`source`] runs all of that and never ends because of the API server: what was last known
//! stays in force.

mod client;

pub use client::{ApiConnectError, connect};
pub use kube::Client;

pub mod access;

pub mod siblings;

pub mod source;

mod pools;

mod updates;

pub mod pool;

pub mod policies;

pub mod objects;

mod watch;

#[cfg(test)]
mod tests;
