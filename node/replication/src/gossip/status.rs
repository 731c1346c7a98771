//! Which replicas are alive, which endpoints they list, and who scrapes each.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use convoy_raft::identity::ReplicaName;

/// How long an endpoint is remembered after the last replica listed it.
const UNLISTED_TIMEOUT: Duration = Duration::from_mins(1);

/// The status that gossip publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GossipStatus {
    /// The other replicas that are alive.
    pub replicas: Vec<ReplicaName>,
    pub endpoints: BTreeMap<SocketAddr, SharedEndpoint>,
}

/// An endpoint that some replica lists, or listed lately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedEndpoint {
    /// When a live replica last listed it, this one included.
    pub listed_at: Instant,
    /// The replica that scrapes it, unless another has to step in. None while it is not ready.
    pub owner: Option<ReplicaName>,
}

impl GossipStatus {
    /// Whether any live replica has listed `address` since `since`.
    pub fn listed_by_anybody(&self, address: SocketAddr, since: Instant) -> bool {
        self.endpoints.get(&address).is_some_and(|endpoint| since <= endpoint.listed_at)
    }

    /// Records the endpoints that are listed `now`, each with its owner if it is ready anywhere.
    pub(super) fn update<'a>(
        &mut self,
        listed: impl Iterator<Item = (SocketAddr, Option<&'a ReplicaName>)>,
        now: Instant,
    ) {
        self.endpoints.retain(|_, endpoint| {
            endpoint.owner = None;
            now.saturating_duration_since(endpoint.listed_at) < UNLISTED_TIMEOUT
        });
        for (address, owner) in listed {
            // Replicas may list two pods at one address for a while.
            if owner.is_none()
                && let Some(known) = self.endpoints.get_mut(&address)
            {
                known.listed_at = now;
                continue;
            }
            let endpoint = SharedEndpoint { listed_at: now, owner: owner.cloned() };
            self.endpoints.insert(address, endpoint);
        }
    }
}
