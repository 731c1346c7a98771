//! Sightings that only a generation has which is given up for another.

use std::time::Duration;

use convoy_prefix_index::{BlockHash, Endpoint, Incarnation, Origin, Sequence};
use convoy_raft::{
    batch::{Batch, EndpointChange, HELD_HASHES_MAX, Item, SightedBlocks, SightingItem},
    cluster::Cluster,
};

use crate::{
    clusters::{REFORM_TIMEOUT, SETTLE_TIMEOUT, settle, write},
    history::hash,
    simulated::{Simulation, simulate},
};

fn endpoint(port: u16, incarnation: u64) -> Endpoint {
    Endpoint::new(([10, 1, 0, 1], port).into(), Incarnation(incarnation))
}

fn joined(endpoint: Endpoint, replaces: Option<Incarnation>) -> Item {
    Item::Endpoint(EndpointChange::Joined { endpoint, replaces, capacity_blocks: 100_000 })
}

/// `endpoint` holds `chain`, of which the index knows the first `known` blocks.
fn held(origin: u64, endpoint: Endpoint, chain: &[BlockHash], known: usize) -> Item {
    let (before, after) = chain.split_at(known);
    let seen = SightedBlocks::Held { base: before.last().copied(), hashes: after.to_vec() };
    let origin = Origin { replica: origin, start: 1 };
    Item::Sighted(SightingItem { origin, sequence: Sequence(1), endpoint, age_ms: 0, seen })
}

async fn write_each(simulation: &Simulation, at: usize, items: Vec<Item>) {
    for item in items {
        let batch = Batch { items: vec![item], ..Batch::default() };
        write(simulation, at, batch.encode().unwrap()).await;
    }
}

/// How many blocks of `chain` the endpoint holds.
fn depth(cluster: &Cluster, endpoint: Endpoint, chain: &[BlockHash]) -> usize {
    let published = cluster.published().unwrap();
    let mut depths = vec![0; published.reader.slots()];
    published.reader.depths(chain, &mut depths);
    depths[published.places[&endpoint.address()].1.slot.0 as usize] as usize
}

/// Writes `common` to the log of two replicas, and cuts them apart until each has a generation. Returns the replica with
/// the older one, and that with the newer one.
async fn split(simulation: &mut Simulation, common: Vec<Item>) -> (usize, usize) {
    simulation.start_all();
    settle(simulation).await;
    write_each(simulation, 0, common).await;
    settle(simulation).await;
    let voter = simulation.leader().unwrap();
    let other = 1 - voter;
    simulation.net.put(&simulation.replicas[other].address, 1);
    let has_formed = |all: &Simulation| {
        let view = all.cluster(other).view();
        view.led && all.cluster(voter).view().generation < view.generation
    };
    simulation.eventually(REFORM_TIMEOUT, has_formed).await;
    (voter, other)
}

async fn merge(simulation: &Simulation) {
    simulation.net.heal();
    simulation.eventually(SETTLE_TIMEOUT, Simulation::is_settled).await;
}

#[test]
fn a_sighting_is_kept_though_the_other_log_has_forgotten_the_blocks_that_it_continues() {
    for (blocks, is_after_fork) in [(9, false), (9, true), (3 * HELD_HASHES_MAX, false)] {
        simulate(1, 2, async |mut simulation| {
            let chain: Vec<_> = (0..blocks as u64).map(hash).collect();
            let (third, restarts, stays) = (blocks / 3, endpoint(1, 1), endpoint(2, 1));
            let mut common = vec![joined(restarts, None), joined(stays, None)];
            let mut given_up = Vec::new();
            let first = if is_after_fork { &mut given_up } else { &mut common };
            first.push(held(1, restarts, &chain[..third], 0));
            first.push(held(2, restarts, &chain[..2 * third], third));
            // It leaves the other endpoint's chain before that ends.
            let own = [&chain[..2 * third - 1], &chain[2 * third..]].concat();
            given_up.push(held(3, stays, &own, 2 * third - 1));
            let kept = vec![joined(endpoint(1, 2), Some(Incarnation(1)))];
            let (older, newer) = split(&mut simulation, common).await;
            write_each(&simulation, older, given_up).await;
            write_each(&simulation, newer, kept).await;
            merge(&simulation).await;
            for (_, cluster) in simulation.running() {
                assert_eq!(depth(cluster, stays, &own), own.len(), "of {blocks} blocks");
                assert_eq!(depth(cluster, restarts, &own), 0);
            }
        });
    }
}

#[test]
fn what_only_the_snapshot_of_the_older_generation_has_is_kept() {
    simulate(1, 2, async |mut simulation| {
        let (holder, chain) = (endpoint(1, 1), (0..9).map(hash).collect::<Vec<_>>());
        let (voter, _) = split(&mut simulation, vec![joined(holder, None)]).await;
        write_each(&simulation, voter, vec![held(1, holder, &chain, 0)]).await;
        // The only voter starts with a snapshot and an empty log.
        simulation.kill(voter).await;
        simulation.start(voter);
        simulation.eventually(SETTLE_TIMEOUT, |all| all.cluster(voter).view().led).await;
        merge(&simulation).await;
        assert!(simulation.running().all(|(_, cluster)| depth(cluster, holder, &chain) == 9));
    });
}

#[test]
fn what_a_replica_brings_back_is_as_old_as_its_absence() {
    simulate(1, 2, async |mut simulation| {
        let (holder, chain) = (endpoint(1, 1), [hash(1)]);
        let (older, newer) = split(&mut simulation, vec![joined(holder, None)]).await;
        write_each(&simulation, older, vec![held(1, holder, &chain, 0)]).await;
        simulation.kill(older).await;
        simulation.pass(Duration::from_mins(5)).await;
        write_each(&simulation, newer, vec![joined(endpoint(2, 1), None)]).await;
        simulation.start(older);
        merge(&simulation).await;
        let published = simulation.cluster(newer).published().unwrap();
        let held = published.reader.endpoint(published.places[&holder.address()].1.slot).unwrap();
        let age = Duration::from_millis(published.time.0 - held.oldest.unwrap().0);
        assert!(Duration::from_mins(3) < age, "{age:?}");
    });
}
