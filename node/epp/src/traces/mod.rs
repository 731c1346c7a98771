//! Sends the spans of requests and of the process to an OpenTelemetry collector.

mod export;
mod process;
mod settings;

pub use export::TraceExport;
pub(crate) use process::layer as process_layer;
pub use settings::{TraceSettings, TraceSettingsError};
