//! The JSON responses of a replica's admin port, read by scripts, `eppctl` and the dashboard.
//!
//! The JSON names are released: fields may be added, but not renamed or removed.

mod picks;
mod queue;
mod status;
mod working_sets;

pub use {picks::*, queue::*, status::*, working_sets::*};
