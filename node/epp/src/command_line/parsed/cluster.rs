//! The flags of a cluster of replicas.

use std::time::Duration;

use convoy_replication::cluster::Waits;

#[derive(Clone, Debug)]
pub(in crate::command_line) struct ClusterFlags {
    pub(in crate::command_line) replica_name: String,
    pub(in crate::command_line) peers: String,
    pub(in crate::command_line) size: u32,
    pub(in crate::command_line) listen: String,
    pub(in crate::command_line) advertise: String,
    pub(in crate::command_line) cert: String,
    pub(in crate::command_line) key: String,
    pub(in crate::command_line) ca: String,
    pub(in crate::command_line) insecure: bool,
    pub(in crate::command_line) secret_file: String,
    pub(in crate::command_line) index_memory_max: u64,
    pub(in crate::command_line) data_dir: String,
    pub(in crate::command_line) batch_delay: Duration,
    pub(in crate::command_line) ready_after: Duration,
    pub(in crate::command_line) reform_after: Duration,
    pub(in crate::command_line) remove_after: Duration,
}

impl Default for ClusterFlags {
    fn default() -> Self {
        let waits = Waits::default();
        Self {
            replica_name: String::new(),
            peers: String::new(),
            size: 0,
            listen: "[::]:9010".to_owned(),
            advertise: String::new(),
            cert: String::new(),
            key: String::new(),
            ca: String::new(),
            insecure: false,
            secret_file: String::new(),
            index_memory_max: 1 << 30,
            data_dir: "/var/lib/convoy".to_owned(),
            batch_delay: waits.batch,
            ready_after: waits.ready,
            reform_after: waits.reform,
            remove_after: waits.remove,
        }
    }
}
