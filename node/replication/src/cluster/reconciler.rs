//! The pool reconciler (actor `pool-keeper`): syncs endpoints and cache sizes into the Raft log. A
//! replica *lists* the endpoints that its service discovery has found, and keeps them in its
//! `view`.
//!
//! Owns: its observations of the pool, while this replica is the leader.
//! Receives: nothing. It periodically compares the discovered pool with the replicated one.
//! Publishes: proposals that change the pool. Followers propose nothing.
//! Restarts: without observations, which only delays a change.

mod diff;

mod fair_share;
mod learned_capacity;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use convoy_picking::settings::{PrefixSettings, TextSizes};
use convoy_prefix_index::ENDPOINTS_MAX;
use convoy_raft::{
    batch::{ClusterChange, EndpointChange, Item},
    cluster::RoleView,
    state_machine::PublishedState,
};
use convoy_runtime::clock;
use convoy_serving::{pools::PublishedPools, published::PublishedView};

use self::diff::{ABSENT_MAX, IndexedPool, PoolDiff};
use super::RaftLog;
use crate::gossip;

/// A new endpoint is missing from the Raft log for up to this long, and its sightings wait.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(100);

/// Changes per entry. An entry has up to 256 KiB, and a change up to 64 bytes.
const CHANGES_MAX: usize = 1024;

/// How long to wait for a committed change to be applied locally.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct PoolReconciler {
    pub(super) log: RaftLog,
    pub(super) view: PublishedView,
    /// Tells which endpoints the other replicas have discovered.
    pub(super) gossip: gossip::GossipHandle,
    pub(super) settings: PrefixSettings,
    /// The configured size limit of the index, in (block, endpoint) pairs.
    pub(super) memberships_max: u64,
}

impl PoolReconciler {
    pub(super) async fn run(self) {
        let mut comparisons = tokio::time::interval(COMPARISON_INTERVAL);
        comparisons.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut diff, mut left_out) = (None, 0);
        loop {
            comparisons.tick().await;
            let leads = matches!(self.log.view().role, RoleView::Alone | RoleView::Leader);
            let published = if leads { self.log.published() } else { None };
            let Some(published) = published else {
                // A follower keeps no observations.
                diff = None;
                continue;
            };
            let diff = diff.get_or_insert_with(|| PoolDiff::new(self.settings));
            let mut items = self.items(diff, &published);
            let dropped = drop_excess_joins(&mut items, published.endpoints.len());
            let before = std::mem::replace(&mut left_out, dropped);
            if before == 0 && left_out != 0 {
                tracing::warn!(
                    left_out,
                    "the pool has more endpoints than the index's limit of {ENDPOINTS_MAX}; the \
                     rest are picked by load alone"
                );
            }
            for items in items.chunks(CHANGES_MAX) {
                self.commit(items.to_vec()).await;
            }
        }
    }

    /// The changes to propose.
    fn items(&self, diff: &mut PoolDiff, published: &Arc<PublishedState>) -> Vec<Item> {
        // Read first, so that a settled estimate is never paired with an earlier value.
        let are_sizes_settled = self.view.token_lengths().is_settled();
        let sizes = TextSizes {
            block_bytes: published.parameters.hash.block_bytes(),
            bytes_per_token: self.view.token_lengths().bytes_per_token(),
        };
        let is_full = |slot| {
            let cached = published.reader.endpoint(slot);
            cached.is_some_and(|cached| {
                u64::from(cached.capacity_blocks) / 16 * 15 <= cached.held_blocks
            })
        };
        let caps = self.caps(published);
        let pool = IndexedPool {
            endpoints: &published.endpoints,
            sizes,
            are_sizes_settled,
            is_full: &is_full,
            caps: &caps,
        };
        let now = clock::now();
        let observed = self.gossip.status();
        let since = now.checked_sub(ABSENT_MAX).unwrap_or(now);
        let elsewhere = |address| observed.is_listed_anywhere(address, since);
        let changes = diff.find(&self.view.load(), &elsewhere, pool, now);
        let mut items: Vec<Item> = changes.into_iter().map(Item::Endpoint).collect();
        let memberships_max = self.memberships_max;
        if published.parameters.memberships_max != memberships_max {
            items.push(Item::Cluster(ClusterChange::LimitChanged { memberships_max }));
        }
        items
    }

    /// See [`fair_share::caps`].
    fn caps(&self, published: &PublishedState) -> BTreeMap<SocketAddr, u32> {
        let pools = self.gossip.pools().map(PublishedPools::load_full);
        let cached = |address: &SocketAddr| {
            let (_, indexed) = published.endpoints.get(address)?;
            Some((*address, published.reader.endpoint(indexed.slot)?.held_blocks))
        };
        let named = pools.iter().flat_map(|pools| pools.named.iter().flatten());
        let cached: Vec<_> =
            named.map(|pool| pool.addresses.iter().filter_map(cached).collect()).collect();
        fair_share::caps(&cached, self.memberships_max)
    }

    /// Proposes `items`, and waits until they are applied so that they are not proposed twice.
    async fn commit(&self, items: Vec<Item>) {
        if let Some(index) = self.log.propose("a change of the pool", items).await
            && let Some(applier) = self.log.applier()
        {
            // A replica that has stopped applying is about to lose leadership anyway.
            let _late =
                tokio::time::timeout(APPLY_TIMEOUT, applier.reader().wait_applied(index)).await;
        }
    }
}

/// Drops the joins that do not fit in an index with `known` endpoints, and returns their number.
fn drop_excess_joins(items: &mut Vec<Item>, known: usize) -> usize {
    let (capacity, mut joining) = (ENDPOINTS_MAX.saturating_sub(known), 0);
    items.retain(|item| {
        let joins = matches!(item, Item::Endpoint(EndpointChange::Joined { replaces: None, .. }));
        joining += usize::from(joins);
        !joins || joining <= capacity
    });
    joining.saturating_sub(capacity)
}

#[cfg(test)]
mod tests {
    use convoy_prefix_index::{Endpoint, Incarnation};

    use super::*;

    #[test]
    fn joins_beyond_the_endpoint_limit_are_dropped() {
        let joins = |replaces: Option<Incarnation>| {
            let endpoint = Endpoint::new(([10, 0, 0, 1], 8000).into(), Incarnation(2));
            Item::Endpoint(EndpointChange::Joined { endpoint, replaces, capacity_blocks: 9 })
        };
        // Rows are (endpoints in the index, joins, joins dropped).
        for (known, joining, expected) in
            [(0, 9000, 9000 - ENDPOINTS_MAX), (ENDPOINTS_MAX, 1, 1), (ENDPOINTS_MAX - 1, 1, 0)]
        {
            let mut items = vec![joins(None); joining];
            items.push(joins(Some(Incarnation(1))));
            assert_eq!(drop_excess_joins(&mut items, known), expected);
            assert_eq!(items.len(), joining - expected + 1);
        }
    }
}
