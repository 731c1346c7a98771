//! Tests of the pool changes that the leader proposes. A `View` has the endpoints that a replica
//! has discovered ("lists"), and `Pool` has those in the Raft log.

use std::sync::Arc;

use convoy_picking::endpoints::{Load, PoolEndpoint, Sample};
use convoy_prefix_index::Stamp;
use convoy_raft::state_machine::IndexedEndpoint;
use convoy_runtime::clock;
use convoy_serving::fixture::{endpoint, settings, view};

use super::*;

/// The replicated pool, whether another replica lists all of its endpoints, and the bytes per token
/// if they have been learned.
#[derive(Default)]
struct Pool(IndexedEndpoints, bool, Option<f64>);

impl Pool {
    /// Applies the diff to the replicated pool, and returns the changes as text.
    fn reconcile(&mut self, diff: &mut PoolDiff, view: &View, now: Instant) -> Vec<String> {
        let listed_elsewhere = |_| self.1;
        let sizes = TextSizes {
            block_bytes: settings().block_bytes(),
            bytes_per_token: self.2.unwrap_or(4.0),
        };
        let pool = IndexedPool {
            endpoints: &self.0,
            sizes,
            are_sizes_settled: self.2.is_some(),
            is_full: &|_| true,
            caps: &BTreeMap::new(),
        };
        let changes = diff.find(view, &listed_elsewhere, pool, now);
        changes.into_iter().map(|change| self.apply(change)).collect()
    }

    fn apply(&mut self, change: EndpointChange) -> String {
        let address = change.endpoint().address();
        let indexed = |capacity_blocks| IndexedEndpoint {
            slot: EndpointSlot(0),
            capacity_blocks,
            joined_at: Stamp(0),
        };
        match change {
            EndpointChange::Joined { endpoint, replaces, capacity_blocks } => {
                let before =
                    self.0.insert(address, (endpoint.incarnation(), indexed(capacity_blocks)));
                assert_eq!(before.map(|(incarnation, _)| incarnation), replaces);
                let word = if replaces.is_some() { "again" } else { "joined" };
                format!("{address} {word} {capacity_blocks}")
            }
            EndpointChange::Left { endpoint } => {
                let (incarnation, _) = self.0.remove(&address).unwrap();
                assert_eq!(incarnation, endpoint.incarnation());
                format!("{address} left")
            }
            EndpointChange::CapacityChanged { capacity_blocks, .. } => {
                self.0.get_mut(&address).unwrap().1.capacity_blocks = capacity_blocks;
                format!("{address} holds {capacity_blocks}")
            }
        }
    }
}

/// Adds these scraped metrics to every endpoint of `view`.
fn with_metrics(mut view: View, cache_blocks: u32, process_start_s: Option<f64>) -> View {
    for member in &mut view.members {
        let load = Load {
            cache_blocks: Some(cache_blocks),
            cache_block_tokens: Some(64),
            process_start_s,
            ..Default::default()
        };
        member.sample = Some(Arc::new(Sample::new(load, clock::now())));
    }
    view
}

const NOTHING: [&str; 0] = [];

#[test]
fn an_endpoint_joins_after_its_first_scrape_and_leaves_after_a_delay() {
    let (mut pool, mut diff) = (Pool::default(), PoolDiff::new(settings()));
    let start = clock::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    let a = endpoint("a", 0);
    let unscraped = view(&[&a]);
    assert_eq!(pool.reconcile(&mut diff, &unscraped, start), NOTHING);
    let scraped = with_metrics(unscraped, 500, Some(1e9));
    assert_eq!(pool.reconcile(&mut diff, &scraped, after(1)), ["10.0.0.0:8000 joined 500"]);
    assert_eq!(pool.reconcile(&mut diff, &scraped, after(2)), NOTHING);
    let empty = View::default();
    assert_eq!(pool.reconcile(&mut diff, &empty, after(3)), NOTHING, "others may list it");
    assert_eq!(pool.reconcile(&mut diff, &scraped, after(9)), NOTHING, "it is back, and warm");
    assert_eq!(pool.reconcile(&mut diff, &empty, after(18)), NOTHING);
    pool.1 = true;
    assert_eq!(pool.reconcile(&mut diff, &empty, after(19)), NOTHING, "another lists it");
    pool.1 = false;
    assert_eq!(pool.reconcile(&mut diff, &empty, after(19)), ["10.0.0.0:8000 left"]);
    assert_eq!(pool.reconcile(&mut diff, &empty, after(20)), NOTHING);
}

#[test]
fn an_endpoint_without_metrics_joins_after_a_timeout() {
    let (mut pool, mut diff) = (Pool::default(), PoolDiff::new(settings()));
    let (start, unscraped) = (clock::now(), view(&[&endpoint("a", 0)]));
    assert_eq!(pool.reconcile(&mut diff, &unscraped, start), NOTHING);
    let joined = pool.reconcile(&mut diff, &unscraped, start + FIRST_SCRAPE_TIMEOUT);
    assert_eq!(joined, ["10.0.0.0:8000 joined 100000"]);
}

#[test]
fn a_restarted_engine_is_another_incarnation() {
    let (mut pool, mut diff) = (Pool::default(), PoolDiff::new(settings()));
    let (now, a) = (clock::now(), endpoint("a", 0));
    let at = |started| with_metrics(view(&[&a]), 500, Some(started));
    assert_eq!(pool.reconcile(&mut diff, &at(1e9), now), ["10.0.0.0:8000 joined 500"]);
    assert_eq!(pool.reconcile(&mut diff, &at(1e9 + 1.0), now), NOTHING, "a clock was set");
    assert_eq!(pool.reconcile(&mut diff, &at(1e9 + 60.0), now), ["10.0.0.0:8000 again 500"]);
    assert_eq!(pool.reconcile(&mut diff, &at(1e9 + 60.0), now), NOTHING);
}

#[test]
fn a_restart_that_only_this_replica_observed_counts_once() {
    let (mut pool, mut diff) = (Pool::default(), PoolDiff::new(settings()));
    let now = clock::now();
    // The start time is the same after each restart.
    let observed = |restarts: Option<&str>| {
        let endpoint = PoolEndpoint::clone(&endpoint("a", 0));
        let incarnation = restarts.map(str::to_owned);
        let endpoint = Arc::new(PoolEndpoint { incarnation, ..endpoint });
        with_metrics(view(&[&endpoint]), 500, Some(1e9))
    };
    assert_eq!(pool.reconcile(&mut diff, &observed(None), now).len(), 1);
    assert_eq!(pool.reconcile(&mut diff, &observed(None), now), NOTHING);
    let again = ["10.0.0.0:8000 again 500"];
    assert_eq!(pool.reconcile(&mut diff, &observed(Some("restart-1")), now), again);
    assert_eq!(pool.reconcile(&mut diff, &observed(Some("restart-1")), now), NOTHING);
    // A new leader has no earlier count to compare with.
    let mut next = PoolDiff::new(settings());
    assert_eq!(pool.reconcile(&mut next, &observed(Some("restart-4")), now), NOTHING);
    assert_eq!(pool.reconcile(&mut next, &observed(Some("restart-5")), now), again);
}

#[test]
fn an_engine_that_has_emptied_its_cache_leaves_and_joins_as_the_same_incarnation() {
    for name in [None, Some("container-1")] {
        let (mut pool, mut diff, now) = (Pool::default(), PoolDiff::new(settings()), clock::now());
        let after = |cache_resets| {
            let (incarnation, a) =
                (name.map(str::to_owned), PoolEndpoint::clone(&endpoint("a", 0)));
            let a = Arc::new(PoolEndpoint { incarnation, cache_resets, ..a });
            with_metrics(view(&[&a]), 500, Some(1e9))
        };
        pool.reconcile(&mut diff, &after(0), now);
        let joined = pool.0.clone();
        assert_eq!(pool.reconcile(&mut diff, &after(1), now), ["10.0.0.0:8000 left"]);
        assert_eq!(pool.reconcile(&mut diff, &after(1), now), ["10.0.0.0:8000 joined 500"]);
        assert_eq!(pool.reconcile(&mut diff, &after(1), now), NOTHING);
        assert_eq!(pool.0, joined);
        assert_eq!(pool.reconcile(&mut PoolDiff::new(settings()), &after(7), now), NOTHING);
    }
}

#[test]
fn the_capacity_stays_while_a_restarted_leader_relearns_the_bytes_per_token() {
    let (mut pool, start) = (Pool::default(), clock::now());
    let scraped = with_metrics(view(&[&endpoint("a", 0)]), 125, Some(1e9));
    let mut run = || {
        let (mut diff, mut changes) = (PoolDiff::new(settings()), Vec::new());
        for (minute, bytes_per_token) in (0..).zip([None, None, Some(7.0), Some(7.0)]) {
            pool.2 = bytes_per_token;
            changes.extend(pool.reconcile(
                &mut diff,
                &scraped,
                start + Duration::from_mins(minute),
            ));
        }
        changes
    };
    assert_eq!(run(), ["10.0.0.0:8000 joined 125", "10.0.0.0:8000 holds 218"]);
    assert_eq!([run(), run()], [NOTHING; 2]);
}

#[test]
fn a_cache_size_that_keeps_changing_is_applied_at_intervals() {
    let (mut pool, mut diff) = (Pool::default(), PoolDiff::new(settings()));
    let (start, a) = (clock::now(), endpoint("a", 0));
    let mut logged = 0;
    for second in 0..60 {
        let scraped = with_metrics(view(&[&a]), 500 + second, Some(1e9));
        let now = start + Duration::from_secs(second.into());
        logged += pool.reconcile(&mut diff, &scraped, now).len();
    }
    assert_eq!(logged, 1 + 6);
}
