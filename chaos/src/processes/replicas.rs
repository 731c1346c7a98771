//! The replicas that faults happen to: Convoy's, or those of any other picker.

use std::{net::SocketAddr, path::Path, sync::Arc};

use convoy_tests::{
    cluster::{ClusterLaunch, LinkState, StoppingReplica, TestCluster, TestClusterError},
    epp::EppLaunch,
    processes::ChildProcess,
};

use super::{
    ProcessesError,
    proxy::{LinkCondition, LinkProxy, PartitionSides},
    separate::{EXIT_TIMEOUT, SeparatePickers},
};

/// A replica's position is its number, from 0.
pub(super) enum PickerReplicas {
    /// They share one index, over links with a proxy in front of each replica.
    Linked {
        cluster: TestCluster,
        proxies: Vec<LinkProxy>,
    },
    Separate(SeparatePickers),
}

/// A replica that got SIGTERM.
pub(super) enum LeavingPicker {
    Linked(StoppingReplica),
    Separate(ChildProcess),
}

impl PickerReplicas {
    /// Prepares so many replicas of `program`; `None`: this version's `epp`.
    pub(super) async fn of(
        program: Option<&Path>,
        replicas: usize,
        directory: &Path,
    ) -> Result<Self, ProcessesError> {
        if let Some(program) = program {
            return Ok(Self::Separate(SeparatePickers::of(program, replicas, directory)?));
        }
        let flags = ["--reform-after=10s", "--termination-grace-period=30s"];
        let launch = ClusterLaunch {
            replicas,
            links: LinkState::Mutual,
            directory: directory.to_owned(),
            flags: flags.map(str::to_owned).into(),
        };
        let mut launches = launch.each()?;
        let proxies = put_proxies(&mut launches).await?;
        Ok(Self::Linked { cluster: TestCluster::of(launches), proxies })
    }

    pub(super) async fn start_missing(&mut self) -> Result<(), ProcessesError> {
        match self {
            Self::Linked { cluster, .. } => Ok(cluster.start_missing().await?),
            Self::Separate(pickers) => pickers.start_missing().await,
        }
    }

    /// The `ext_proc` addresses of those that run.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        match self {
            Self::Linked { cluster, .. } => cluster.pickers(),
            Self::Separate(pickers) => pickers.addresses(),
        }
    }

    pub(super) fn process(&mut self, of: usize) -> Result<&mut ChildProcess, ProcessesError> {
        match self {
            Self::Linked { cluster, .. } => Ok(cluster.replica(of)?.process()),
            Self::Separate(pickers) => pickers.process(of).ok_or_else(|| down(of)),
        }
    }

    /// SIGKILL.
    pub(super) fn kill(&mut self, of: usize) -> Result<(), ProcessesError> {
        match self {
            Self::Linked { cluster, .. } => Ok(cluster.kill(of)?),
            Self::Separate(pickers) => pickers.take(of).map(drop).ok_or_else(|| down(of)),
        }
    }

    /// SIGTERM.
    pub(super) fn terminate(&mut self, of: usize) -> Result<LeavingPicker, ProcessesError> {
        match self {
            Self::Linked { cluster, .. } => Ok(LeavingPicker::Linked(cluster.terminate(of)?)),
            Self::Separate(pickers) => {
                let process = pickers.take(of).ok_or_else(|| down(of))?;
                process.terminate()?;
                Ok(LeavingPicker::Separate(process))
            }
        }
    }

    /// Deletes what a replica that does not run has stored.
    pub(super) fn wipe(&mut self, of: usize) -> Result<(), ProcessesError> {
        match self {
            Self::Linked { cluster, .. } => Ok(cluster.wipe(of)?),
            Self::Separate(_) => Ok(()),
        }
    }

    /// Waits until all have equal indexes. False if they share none.
    pub(super) async fn agreed(&self) -> Result<bool, ProcessesError> {
        match self {
            Self::Linked { cluster, .. } => Ok(cluster.agreed().await.map(|_| true)?),
            Self::Separate(_) => Ok(false),
        }
    }

    /// The condition of a network that has fallen apart, with the side of each replica.
    pub(super) fn apart(&mut self, sides: Vec<usize>) -> Result<LinkCondition, ProcessesError> {
        let processes = (0..sides.len()).map(|of| self.process(of).map(|process| process.id()));
        let processes = processes.collect::<Result<_, _>>()?;
        Ok(LinkCondition::Apart(Arc::new(PartitionSides { processes, sides })))
    }

    /// Changes the links to one replica, or to all.
    pub(super) fn set_links(&self, to: Option<usize>, condition: &LinkCondition) {
        let Self::Linked { proxies, .. } = self else { return };
        let chosen = proxies.iter().enumerate().filter(|(of, _)| to.is_none_or(|to| to == *of));
        chosen.for_each(|(_, proxy)| proxy.set(condition.clone()));
    }
}

impl LeavingPicker {
    /// Waits for its exit.
    pub(super) async fn ended(self) -> Result<(), ProcessesError> {
        match self {
            Self::Linked(replica) => Ok(replica.ended().await?),
            Self::Separate(mut process) => {
                let ended = process.exited(EXIT_TIMEOUT).await;
                let (name, log) = (process.name().to_owned(), process.log_tail(20));
                let ended =
                    ended.map_err(|source| TestClusterError::NotExited { name, log, source });
                Ok(ended.map(drop)?)
            }
        }
    }
}

fn down(position: usize) -> ProcessesError {
    TestClusterError::Down { position }.into()
}

/// Has replicas reach each other through proxies.
pub(super) async fn put_proxies(
    launches: &mut [EppLaunch],
) -> Result<Vec<LinkProxy>, ProcessesError> {
    let mut proxies = Vec::new();
    for (position, launch) in launches.iter().enumerate() {
        let listens = launch.flags.iter().find_map(|flag| flag.strip_prefix("--cluster-listen="));
        let address = listens.and_then(|address| address.parse().ok());
        let address = address.ok_or_else(|| std::io::Error::other("a replica without peers"))?;
        proxies.push(LinkProxy::start(position, address).await?);
    }
    let peers: Vec<_> = proxies.iter().map(|proxy| proxy.address.to_string()).collect();
    for (launch, proxy) in launches.iter_mut().zip(&proxies) {
        // Of a flag given twice the last counts.
        launch.flags.push(format!("--cluster-peers={}", peers.join(",")));
        launch.flags.push(format!("--cluster-advertise={}", proxy.address));
    }
    Ok(proxies)
}
