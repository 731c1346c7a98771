//! Requests that travel through a real Envoy.

mod autoscaling;
mod cluster;
mod demo;
mod end_to_end;
mod evictions;
mod formats;
mod gateway;
mod load;
mod restarts;
mod route;
mod scripted_picker;
mod server_failures;
mod traces;
mod upstream;

use std::time::Duration;

/// How long to wait for a condition. It takes milliseconds on an idle machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
