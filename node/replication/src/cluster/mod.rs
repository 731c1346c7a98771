//! The cluster: the other replicas, the links to them, and the log that they share.
//!
//! - [`ReplicatedLog`]: the replicated log, for the rest of the process. Reading it never waits.
//! - `driver`: the actor that runs this replica's part in the log.
//! - `keeper`: proposes changes of the pool to the log, where this replica leads.
//!
//! One replica is a cluster of one: the same code, without links.

mod settings;

pub use settings::{PeersResolver, PeersSecurity, Reach, Settings, Waits};

mod siblings;

pub use siblings::SiblingReplicas;

mod log;

pub use log::ReplicatedLog;

mod reports;

pub use reports::ReportSource;

mod location;

pub use location::LogLocation;

mod start;

pub use start::{ClusterParts, Subscribers};

mod host;

pub use host::{HostNetwork, Receive, ReplicaHost};

mod error;

pub use error::ClusterError;

mod secret;

pub use secret::SecretError;

mod driver;

mod opening;

pub use opening::ApplySubscriber;

mod disk_trouble;

mod keeper;

mod observed_incarnation;

pub use observed_incarnation::ObservedIncarnation;

mod metrics;

pub use metrics::role_name;
