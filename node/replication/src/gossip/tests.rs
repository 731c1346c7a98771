//! Tests of gossip between several replicas, under faults of the replicas and of their network.
//! `GossipSimulation` is the simulator. A replica *lists* the endpoints that it has discovered, and
//! an endpoint's *owner* is the replica that scrapes it. A *projection* is a scraped load, adjusted
//! for the requests since then.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use convoy_picking::{
    config::{ConfigSource, Overrides, load},
    endpoints::{ScrapeAssignment, ScrapePace, View},
    scheduling::{PickContext, PickScratch, candidates},
};
use convoy_proto::hot::HeaderList;
use convoy_raft::identity::ReplicaName;
use convoy_runtime::{clock, mailbox::BoundedMailbox};
use convoy_serving::published::PublishedView;
use convoy_supervision::{ActorMetrics, Supervisor, SupervisorArguments, SupervisorMessage};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use prometheus_client::registry::Registry;
use prost::Message as _;
use ractor::{Actor, ActorRef};
use tokio::sync::{mpsc, watch};

use self::world::{GossipSimulation, INTERVAL};
use super::{Cursor, GossipHandle, GossipIdentity, GossiperParts, Mesh};
use crate::links::{Gossip, PeerProcess};

mod frames;
mod world;

const SECOND: Duration = Duration::from_secs(1);

/// Runs `case` for `CONVOY_SEEDS` seeds (by default a few), or for the one in `CONVOY_SEED`.
fn for_seeds(case: impl Fn(u64)) {
    let variable = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let count = variable("CONVOY_SEEDS").unwrap_or(6);
    for seed in variable("CONVOY_SEED").map_or(0..count, |seed| seed..seed + 1) {
        if let Err(cause) = catch_unwind(AssertUnwindSafe(|| case(seed))) {
            eprintln!(
                "seed {seed} failed; replay with: CONVOY_SEED={seed} cargo test -p convoy-replication --lib \
                 gossip::tests"
            );
            resume_unwind(cause);
        }
    }
}

/// Starts a gossiper. Returns its supervisor and the scrape assignment that it publishes.
pub(super) async fn gossiper(
    handle: &GossipHandle,
    view: View,
) -> (ActorRef<SupervisorMessage>, watch::Receiver<Arc<ScrapeAssignment>>) {
    let (assignment, published) = watch::channel(Arc::new(ScrapeAssignment::All));
    let parts = GossiperParts {
        pace: ScrapePace::new(INTERVAL, SECOND),
        handle: handle.clone(),
        view: PublishedView::new(),
        store: BoundedMailbox::new(1),
        assignment,
    };
    parts.view.store(view, true);
    let children = vec![parts.child(&mut Registry::default())];
    let started = SupervisorArguments { children, metrics: ActorMetrics::default() };
    (Actor::spawn(None, Supervisor, started).await.unwrap().0, published)
}

fn origin(start: u64) -> PeerProcess {
    PeerProcess { name: ReplicaName::new(format!("epp-{start}")).unwrap(), start }
}

/// A peer's stream of frames, with the channel that feeds it.
fn peer_stream() -> (mpsc::Sender<Bytes>, PeerProcess, BoxStream<'static, Bytes>) {
    let (sender, receiver) = mpsc::channel(1);
    let frames = stream::unfold(receiver, async |mut frames| Some((frames.recv().await?, frames)));
    (sender, origin(1), frames.boxed())
}

#[tokio::test]
async fn a_restarted_gossiper_ends_the_streams_of_its_peers() {
    let handle = GossipHandle::default();
    let first = gossiper(&handle, View::default()).await.0;
    let (sender, from, frames) = peer_stream();
    let sending = async {
        let _ = sender.send(Bytes::new()).await;
        first.stop_and_wait(None, None).await.unwrap();
        let second = gossiper(&handle, View::default()).await.0;
        let _ = sender.send(Bytes::new()).await;
        second
    };
    // The stream has not ended, but its frames are no longer read.
    let ((), second) = tokio::join!(handle.receive(from, frames), sending);
    assert!(sender.is_closed());
    second.stop_and_wait(None, None).await.unwrap();
}

#[tokio::test]
async fn send_times_continue_across_a_restart_of_the_gossiper() {
    let started_at = clock::now().checked_sub(60 * SECOND).unwrap();
    let origin = GossipHandle::default().origin().clone();
    let handle = GossipHandle::new(GossipIdentity { origin, started_at });
    let gossiper = gossiper(&handle, View::default()).await.0;
    let frame = handle.frames_for(self::origin(1)).next().await.unwrap();
    let sent_ms = convoy_proto::replica::Gossip::decode(frame).unwrap().sent_ms;
    assert!(sent_ms >= Some(60_000), "{sent_ms:?} ms after a start a minute ago");
    gossiper.stop_and_wait(None, None).await.unwrap();
}

#[tokio::test]
async fn the_last_replica_scrapes_all_endpoints() {
    let handle = GossipHandle::default();
    let (gossiper, mut assignments) = gossiper(&handle, View::default()).await;
    let (sender, from, frames) = peer_stream();
    let everything =
        convoy_proto::replica::Gossip { reset: true, complete: true, ..Default::default() };
    let sending = async {
        sender.send(everything.encode_to_vec().into()).await.unwrap();
        // With a peer, the assignment is a subset, even of an empty pool.
        assignments.wait_for(|assignment| **assignment != ScrapeAssignment::All).await.unwrap();
        drop(sender);
        assignments.wait_for(|assignment| **assignment == ScrapeAssignment::All).await.unwrap();
    };
    tokio::join!(handle.receive(from, frames), sending);
    gossiper.stop_and_wait(None, None).await.unwrap();
}

/// Runs for a second, and checks that each endpoint is scraped exactly once per interval.
#[track_caller]
fn check_scrape_rate(world: &mut GossipSimulation) {
    let before = world.scraped.len();
    world.run(SECOND);
    let mut counts = vec![0; world.actual().len()];
    for (_, _, endpoint) in &world.scraped[before..] {
        counts[*endpoint] += 1;
    }
    assert!(
        counts.iter().all(|&count| count == 20),
        "{} replicas: {counts:?}",
        world.replicas.len()
    );
}

#[test]
fn each_endpoint_is_scraped_once_an_interval_and_every_replica_knows_its_load() {
    for replicas in [1, 2, 3, 8] {
        let mut world = GossipSimulation::new(replicas, 50, 1);
        world.run(SECOND);
        check_scrape_rate(&mut world);
        assert!(world.oldest().unwrap() <= 2 * INTERVAL, "{:?}", world.oldest());
    }
}

#[test]
fn no_load_is_older_than_three_intervals_after_a_replica_exits_or_freezes() {
    for_seeds(|seed| {
        let mut world = GossipSimulation::new(3, 50, seed);
        world.run(SECOND);
        if seed % 2 == 0 {
            world.replicas[0].is_up = false;
            world.disconnect(0);
        } else {
            world.replicas[0].is_frozen = true;
        }
        let mut oldest = Duration::ZERO;
        for _ in 0..300 {
            world.run(Duration::from_millis(5));
            oldest = oldest.max(world.oldest().unwrap());
        }
        assert!(oldest <= 3 * INTERVAL, "{oldest:?}");
        check_scrape_rate(&mut world);
    });
}

#[test]
fn another_replica_scrapes_what_the_owner_cannot_reach() {
    let mut world = GossipSimulation::new(3, 20, 5);
    world.run(SECOND);
    world.unreachable.extend((0..20).map(|endpoint| (1, endpoint)));
    // No replica reaches this one, so each tries now and then.
    world.unreachable.extend((0..3).map(|replica| (replica, 7)));
    world.run(SECOND);
    let before = world.scraped.len();
    world.run(2 * SECOND);
    for member in &world.replicas[1].view.members {
        let age = world.now - member.sample.as_ref().unwrap().sampled_at;
        assert_eq!(age <= 3 * INTERVAL, member.endpoint.slot != 7, "{age:?}");
    }
    let dead = world.scraped[before..].iter().filter(|(_, _, endpoint)| *endpoint == 7).count();
    assert!((1..=6).contains(&dead), "{dead} attempts in two seconds");
}

#[test]
fn an_endpoint_that_is_unready_on_a_peer_still_counts_as_listed() {
    let mut world = GossipSimulation::new(2, 3, 1);
    world.replicas[1].view.members[2].ready = false;
    let left = world.replicas[0].view.members.pop().unwrap().endpoint.key.address;
    world.run(SECOND);
    let (now, mesh) = (world.now, &mut world.replicas[0].mesh);
    let status = mesh.prune(now);
    assert!(status.is_listed_anywhere(left, now));
    assert_eq!(status.endpoints[&left].owner, None);
    world.replicas[1].view.members.pop();
    world.run(SECOND);
    let (later, mesh) = (world.now, &mut world.replicas[0].mesh);
    assert!(!mesh.prune(later).is_listed_anywhere(left, later));
}

/// Sends requests while nothing is scraped, and checks that every replica knows of all.
fn check_projection(world: &mut GossipSimulation) {
    world.is_scraping_paused = true;
    for _ in 0..200 {
        let (from, to) = (world.random.usize(..world.replicas.len()), world.random.usize(..10));
        world.send(from, to);
        if world.random.bool() {
            world.end_one();
        }
        if world.random.u32(..10) == 0 {
            world.run(Duration::from_millis(5));
        }
    }
    // Rounds are 5 ms apart, and frames take 8 ms at most.
    world.run(Duration::from_millis(20));
    let actual = world.actual();
    for known in world.projected() {
        assert_eq!(known, actual);
    }
    world.is_scraping_paused = false;
}

#[test]
fn requests_of_any_replica_count_everywhere_before_the_next_sample() {
    for_seeds(|seed| {
        let mut world = GossipSimulation::new(4, 10, seed);
        world.run(SECOND);
        check_projection(&mut world);
    });
}

#[test]
fn after_faults_every_replica_knows_every_load_and_all_counts_agree() {
    for_seeds(|seed| {
        let mut world = GossipSimulation::new(5, 30, seed);
        for _ in 0..40 {
            let (a, b) = (world.random.usize(..5), world.random.usize(..5));
            match world.random.u32(..8) {
                0 => world.restart(a),
                1 => world.disconnect(a),
                2 => world.replicas[a].is_frozen = true,
                3 => world.replicas[a].is_frozen = false,
                4 | 5 => drop(world.cut.insert((a, b))),
                _ => drop(world.cut.pop_first()),
            }
            for _ in 0..10 {
                let to = world.random.usize(..30);
                if !world.replicas[a].is_frozen {
                    world.send(a, to);
                }
                world.end_one();
            }
            let time = Duration::from_millis(world.random.u64(..300));
            world.run(time);
        }
        world.cut.clear();
        for replica in &mut world.replicas {
            replica.is_frozen = false;
        }
        // After two intervals, all loads are known again. After one more and a frame, all samples
        // come from replicas that know each other.
        world.run(2 * INTERVAL);
        assert!(world.oldest().unwrap() <= 3 * INTERVAL, "{:?}", world.oldest());
        world.run(2 * INTERVAL);
        check_projection(&mut world);
        world.run(SECOND);
        check_scrape_rate(&mut world);
    });
}

/// Partitions all replicas from each other, for long enough that their connections break.
fn partition(world: &mut GossipSimulation, time: Duration) {
    let all = 0..world.replicas.len();
    world.cut.extend(all.clone().flat_map(|a| all.clone().map(move |b| (a, b))));
    let broken_after = 6 * SECOND;
    for second in 0..time.as_secs() {
        if second == broken_after.as_secs() {
            all.clone().for_each(|replica| world.disconnect(replica));
        }
        for _ in 0..20 {
            let (from, to) = (world.random.usize(all.clone()), world.random.usize(..30));
            world.send(from, to);
            world.end_one();
            world.run(SECOND / 20);
            // Each side scrapes all endpoints.
            assert!(world.oldest().unwrap() <= 3 * INTERVAL, "{:?}", world.oldest());
        }
    }
    world.cut.clear();
}

#[test]
fn replicas_converge_within_two_intervals_after_a_partition() {
    for_seeds(|seed| {
        let mut world = GossipSimulation::new(3, 30, seed);
        world.run(SECOND);
        partition(&mut world, 10 * SECOND);
        world.run(2 * INTERVAL);
        assert!(world.oldest().unwrap() <= 2 * INTERVAL, "{:?}", world.oldest());
        check_scrape_rate(&mut world);
        check_projection(&mut world);
    });
}

/// Five replicas send 200 requests to 16 idle endpoints within 100 ms. Returns the busiest
/// endpoint's requests over its fair share. Without `gossip`, a request counts only once a scrape
/// shows it.
fn herd(seed: u64, gossip: bool) -> f64 {
    let (replicas, endpoints, requests) = (5, 16, 200);
    let mut world = GossipSimulation::new(replicas, endpoints, seed);
    world.run(SECOND);
    let config = load(&ConfigSource::BuiltIn, &Overrides::default(), &convoy_plugins::PLUGINS);
    let scheduler = config.unwrap().scheduler;
    let (mut eligible, mut scratch) = (Vec::new(), PickScratch::default());
    for number in 0..requests {
        let from = number % replicas;
        let view = &world.replicas[from].view;
        candidates(view, None, &mut eligible);
        let headers = HeaderList::default();
        let context = PickContext::new(view, world.now, 2 * SECOND, &headers);
        let picked = scheduler.pick(&context, &eligible, &mut world.random, &mut scratch);
        let to = picked.unwrap().first().0 as usize;
        if gossip {
            world.send(from, to);
        } else {
            world.requests.push((from, to, Arc::default()));
        }
        if number % 10 == 9 {
            world.run(Duration::from_millis(5));
        }
    }
    let busiest = world.actual().into_iter().flatten().max().unwrap();
    f64::from(busiest) * 16.0 / 200.0
}

#[test]
fn a_burst_over_several_replicas_spreads_evenly_over_idle_endpoints() {
    for_seeds(|seed| {
        let share = herd(seed, true);
        assert!(share <= 1.3, "the busiest gets {share} times its share");
    });
    let without = (0..10).map(|seed| herd(seed, false)).fold(0.0, f64::max);
    assert!(without > 1.3, "without gossip it gets {without} times its share at most");
}
