//! Integration tests of the replicated log.

#![allow(clippy::cast_possible_truncation, reason = "the numbers of tests are small")]

#[cfg(test)]
mod store;

#[cfg(test)]
mod appliers;

#[cfg(test)]
mod audits;

#[cfg(test)]
mod batches;

#[cfg(test)]
mod catching_up;

#[cfg(test)]
mod clusters;

#[cfg(test)]
mod forks;

#[cfg(test)]
mod forming;

#[cfg(test)]
mod history;

#[cfg(test)]
mod machine_snapshots;

#[cfg(test)]
mod machines;

#[cfg(test)]
mod merging;

#[cfg(test)]
mod on_disk;

#[cfg(test)]
mod operators;

#[cfg(test)]
mod replay;

#[cfg(test)]
mod seats;

#[cfg(test)]
mod simulated;

#[cfg(test)]
mod snapshot_files;

#[cfg(test)]
mod successions;

#[cfg(test)]
mod types;

#[cfg(test)]
mod world;
