//! The small ports beside that of ext_proc.

mod port;
mod timeout_stream;

pub use port::{Port, ServeConnection, ServedConnection, child};
pub use timeout_stream::TimeoutStream;
