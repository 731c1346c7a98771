//! What operators do to a cluster: replicas that are added while others are away, older disks, lost replicas.

use std::{collections::BTreeSet, time::Duration};

use convoy_raft::{
    cluster::Cluster,
    identity::ReplicaName,
    peers::{Address, SizeSource},
};

use crate::{
    clusters::{REFORM_TIMEOUT, SETTLE_TIMEOUT, has, propose, settle, sighted, write},
    replay::for_seeds,
    simulated::{Simulation, simulate},
};

/// Writes an endpoint and so many blocks that it holds.
async fn fill(simulation: &Simulation, at: usize, blocks: u64) {
    propose(simulation, at, 1).await;
    for block in 1..=blocks {
        write(simulation, at, sighted(block)).await;
    }
}

fn leads(simulation: &Simulation) -> bool {
    simulation.running().any(|(_, cluster)| cluster.view().led)
}

fn memberships(cluster: &Cluster) -> u64 {
    cluster.published().map_or(0, |published| published.reader.statistics().memberships)
}

#[test]
fn replicas_that_formed_without_the_one_with_the_index_join_it() {
    for_seeds("replicas_that_formed_without_the_one_with_the_index_join_it", 3, |seed| {
        simulate(seed, 3, async |mut simulation| {
            simulation.declared = 1;
            simulation.start(0);
            settle(&simulation).await;
            fill(&simulation, 0, 20).await;
            let cluster = simulation.cluster(0).view().cluster;
            simulation.kill(0).await;
            simulation.declared = 3;
            simulation.start(1);
            simulation.start(2);
            simulation.eventually(SETTLE_TIMEOUT, leads).await;
            fill(&simulation, 1, 3).await;
            simulation.start(0);
            simulation.eventually(SETTLE_TIMEOUT, Simulation::is_settled).await;
            for (_, one) in simulation.running() {
                assert_eq!((one.view().cluster, memberships(one)), (cluster, 20));
            }
        });
    });
}

#[test]
fn a_cluster_gives_way_to_a_larger_index_without_a_leader() {
    for_seeds("a_cluster_gives_way_to_a_larger_index_without_a_leader", 3, |seed| {
        simulate(seed, 3, async |mut simulation| {
            simulation.start_all();
            settle(&simulation).await;
            fill(&simulation, 0, 20).await;
            settle(&simulation).await;
            let cluster = simulation.cluster(0).view().cluster;
            for of in 0..3 {
                simulation.kill(of).await;
            }
            simulation.wipe(1);
            simulation.wipe(2);
            simulation.start(1);
            simulation.start(2);
            simulation.eventually(SETTLE_TIMEOUT, leads).await;
            simulation.start(0);
            let is_one = |all: &Simulation| {
                all.is_settled() && all.running().all(|(_, one)| one.view().cluster == cluster)
            };
            simulation.eventually(REFORM_TIMEOUT, is_one).await;
            assert!(simulation.running().all(|(_, one)| memberships(one) == 20));
        });
    });
}

#[test]
fn a_follower_on_an_older_copy_of_its_disk_catches_up_and_counts() {
    for_seeds("a_follower_on_an_older_copy_of_its_disk_catches_up_and_counts", 3, |seed| {
        simulate(seed, 3, async |mut simulation| {
            simulation.start_all();
            settle(&simulation).await;
            propose(&simulation, 0, 1).await;
            let leader = simulation.leader().unwrap();
            let (old, other) = ((leader + 1) % 3, (leader + 2) % 3);
            simulation.kill(old).await;
            simulation.back_up(old);
            simulation.start(old);
            settle(&simulation).await;
            for port in 2..60 {
                propose(&simulation, leader, port).await;
            }
            settle(&simulation).await;
            simulation.kill(old).await;
            simulation.restore(old);
            simulation.start(old);
            simulation.pass(Duration::from_secs(2)).await;
            simulation.kill(other).await;
            propose(&simulation, leader, 60).await;
            let knows = |all: &Simulation| (1..=60).all(|port| has(all.cluster(old), port));
            simulation.eventually(SETTLE_TIMEOUT, knows).await;
        });
    });
}

#[test]
fn of_three_never_both_sides_of_a_partition_have_a_leader() {
    for_seeds("of_three_never_both_sides_of_a_partition_have_a_leader", 3, |seed| {
        simulate(seed, 3, async |mut simulation| {
            simulation.start_all();
            settle(&simulation).await;
            let away = (simulation.leader().unwrap() + 1) % 3;
            simulation.kill(away).await;
            // Longer than until a silent replica is removed.
            simulation.pass(Duration::from_mins(6)).await;
            let leader = simulation.leader().unwrap();
            simulation.net.put(&simulation.replicas[leader].address, 1);
            simulation.start(away);
            for _ in 0..100 {
                simulation.pass(Duration::from_secs(1)).await;
                let views = simulation.running().map(|(_, cluster)| cluster.view());
                let led: BTreeSet<_> = views
                    .filter(|view| view.led)
                    .map(|view| (view.generation, view.leader.clone()))
                    .collect();
                assert!(led.len() < 2, "{}", simulation.describe());
            }
            simulation.net.heal();
            simulation.eventually(REFORM_TIMEOUT, Simulation::is_settled).await;
        });
    });
}

#[test]
fn two_of_three_form_though_the_list_names_them_in_another_way() {
    simulate(1, 3, async |mut simulation| {
        (simulation.declared, simulation.size_source) = (4, SizeSource::ListedAndOwn);
        simulation.start(0);
        simulation.start(1);
        simulation.eventually(SETTLE_TIMEOUT, Simulation::is_settled).await;
        assert!(simulation.running().all(|(_, one)| one.view().declared == 3));
    });
}

#[test]
fn replicas_that_are_listed_twice_count_once() {
    for twice in [1, 3] {
        simulate(1, 3, async |mut simulation| {
            for (number, replica) in simulation.replicas.iter().enumerate().take(twice) {
                let alias: Address = format!("alias-{number}:9010").parse().unwrap();
                simulation.net.alias(alias.clone(), replica.address.clone());
                simulation.also_listed.push(alias);
                simulation.declared += 1;
            }
            simulation.size_source = SizeSource::Listed;
            // The aliases of a replica that does not run cannot be known.
            for of in 0..twice.max(2) {
                simulation.start(of);
            }
            simulation.eventually(SETTLE_TIMEOUT, Simulation::is_settled).await;
            assert!(simulation.running().all(|(_, one)| one.view().declared == 3));
        });
    }
}

#[test]
fn replicas_that_all_get_other_names_keep_their_index() {
    for count in [1, 3] {
        simulate(1, count, async |mut simulation| {
            simulation.start_all();
            settle(&simulation).await;
            fill(&simulation, 0, 20).await;
            settle(&simulation).await;
            for of in 0..usize::from(count) {
                simulation.kill(of).await;
                simulation.replicas[of].name = ReplicaName::new(format!("other-{of}")).unwrap();
            }
            simulation.start_all();
            let has_index = |all: &Simulation| {
                all.is_settled() && all.running().all(|(_, one)| memberships(one) == 20)
            };
            simulation.eventually(REFORM_TIMEOUT, has_index).await;
        });
    }
}

/// Restarts all but one replica, the leader among them, with disks from before the index was filled. Returns the
/// remaining one, which is down.
async fn restore_all_but_one(simulation: &mut Simulation) -> usize {
    let all = 0..simulation.replicas.len();
    simulation.start_all();
    settle(simulation).await;
    for of in all.clone() {
        simulation.kill(of).await;
        simulation.back_up(of);
    }
    simulation.start_all();
    settle(simulation).await;
    // The copies do not know of this election, nor of the one before.
    for of in all.clone() {
        simulation.kill(of).await;
    }
    simulation.start_all();
    settle(simulation).await;
    fill(simulation, 0, 20).await;
    settle(simulation).await;
    let kept = (simulation.leader().unwrap() + 1) % all.end;
    for of in all.clone() {
        simulation.kill(of).await;
    }
    for of in all.filter(|&of| of != kept) {
        simulation.restore(of);
        simulation.start(of);
    }
    kept
}

#[test]
fn what_a_quorum_on_older_disks_forgot_comes_back_from_the_replica_that_has_it() {
    for_seeds("what_a_quorum_on_older_disks_forgot_comes_back", 2, |seed| {
        for (count, is_late) in [(2, false), (2, true), (3, false), (3, true)] {
            simulate(seed, count, async |mut simulation| {
                let kept = restore_all_but_one(&mut simulation).await;
                if is_late {
                    simulation.eventually(SETTLE_TIMEOUT, leads).await;
                }
                simulation.start(kept);
                let has_index = |all: &Simulation| {
                    all.is_settled() && all.running().all(|(_, one)| memberships(one) == 20)
                };
                simulation.eventually(REFORM_TIMEOUT, has_index).await;
                let digests = simulation.digests().await;
                assert!(digests.iter().all(|digest| *digest == digests[0]));
            });
        }
    });
}

#[test]
fn a_copy_of_another_s_disk_that_ran_without_peers_is_a_replica_of_its_own() {
    simulate(1, 3, async |mut simulation| {
        simulation.start_all();
        settle(&simulation).await;
        simulation.kill(1).await;
        simulation.copy_from(1, 0);
        (simulation.has_peers, simulation.declared) = (false, 1);
        simulation.start(1);
        simulation.eventually(REFORM_TIMEOUT, |all| all.cluster(1).view().led).await;
        simulation.kill(1).await;
        (simulation.has_peers, simulation.declared) = (true, 3);
        simulation.start(1);
        settle(&simulation).await;
    });
}
