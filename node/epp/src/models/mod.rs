//! The models of the pool, for clients that ask for a list: the servers' own lists as one.

mod lister;

pub use lister::{ListerArguments, lister};
