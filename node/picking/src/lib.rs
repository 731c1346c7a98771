//! Endpoint picking as pure functions: the view of the pool, scheduling, admission, flow control
//! and the configuration.
//!
//! Nothing here waits, or reads a socket or a clock. The plugins are in `convoy-plugins`.

pub mod admission;
pub mod config;
pub mod endpoints;
pub mod flow_control;
pub mod policies;
pub mod registry;
pub mod rendezvous;
pub mod scheduling;
pub mod selector;
pub mod settings;
pub mod working_set_admission;
