//! All by which replicas agree: the links between them, gossip, hints, and this replica's part in the log.

pub mod sightings;

pub mod cluster;

pub mod gossip;

pub mod links;
