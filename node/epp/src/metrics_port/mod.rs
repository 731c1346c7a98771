//! The metrics port: the page, its forms, and who may read it.

mod build;
mod exposition;
mod keeper;
mod page;
mod page_tls;
mod readers;

pub use build::register_build;
pub use exposition::OlderNames;
pub use keeper::keeper;
pub use page::{PublishedPage, port};
pub use page_tls::{PageTls, PageTlsError, PageTlsFiles};
pub use readers::{PageReaders, ReadersRule};
