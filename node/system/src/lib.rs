//! What every layer uses: clocks, files, bounded intakes, error chains and the program's version.

pub mod clock;

pub mod file;

pub mod intake;

pub mod repeated_lines;

pub mod version;

mod chain;

pub use chain::chain;
