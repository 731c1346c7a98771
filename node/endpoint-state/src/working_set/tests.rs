//! Tests of one endpoint's leases. A prompt is written as runs of `(text, blocks)`, so two prompts
//! share the runs with which both begin.

mod estimates;
mod outliers;
mod replicas;

use std::{cell::Cell, collections::BTreeSet, iter::repeat_n};

use proptest::{collection::vec, prelude::*};

use super::{
    lease::{GHOST_MS, RENEWAL_MS},
    table::LEASES_MAX,
    *,
};
use crate::EndpointState;

const BLOCK_TOKENS: u32 = 64;
const SECOND: Duration = Duration::from_secs(1);

/// A system prompt that conversations share.
const SYSTEM: (u64, u32) = (0, 8);

thread_local! {
    /// The simulated time. A tracker reads it when it is dropped.
    static NOW: Cell<Instant> = Cell::new(convoy_runtime::clock::now());
    static LEASE_IDS: Cell<u64> = const { Cell::new(0) };
}

fn now() -> Instant {
    NOW.get()
}

fn advance(time: Duration) {
    NOW.set(now() + time);
}

fn from_millis(millis: i64) -> Duration {
    Duration::from_millis(millis.unsigned_abs())
}

fn chain(runs: &[(u64, u32)]) -> Vec<u64> {
    let texts = runs.iter().flat_map(|&(text, blocks)| repeat_n(text, blocks as usize));
    let hash = |seed| fastrand::Rng::with_seed(seed).u64(..);
    let chained = texts.scan(0, |last, text| {
        *last = hash(*last ^ hash(text));
        Some(*last)
    });
    chained.collect()
}

fn prompt(runs: &[(u64, u32)]) -> Fingerprint {
    let (chain, blocks) = (chain(runs), runs.iter().map(|&(_, blocks)| blocks).sum::<u32>());
    Fingerprint::new(|at| chain.get(at).copied(), BLOCK_TOKENS, blocks * BLOCK_TOKENS).unwrap()
}

/// One replica's state of an endpoint.
struct Endpoint(Arc<EndpointState>);

impl Endpoint {
    fn new() -> Self {
        let endpoint = Self(Arc::default());
        endpoint.refresh();
        endpoint
    }

    fn set(&self) -> &WorkingSet {
        &self.0.working_set
    }

    fn refresh(&self) {
        let model = WorkingSetModel { reuse: 0.9, ..WorkingSetModel::PRIOR };
        self.set().refresh(&model, Some(100_000.0), now());
    }

    /// The current size of the working set, in blocks.
    fn blocks(&self) -> u64 {
        self.refresh();
        self.set().tokens() / u64::from(BLOCK_TOKENS)
    }

    fn leases(&self) -> usize {
        self.set().table.load().leases().count()
    }

    fn earlier_turn(&self, runs: &[(u64, u32)]) -> Option<EarlierTurn> {
        self.set().earlier_turn(&prompt(runs), now())
    }

    fn state(&self, runs: &[(u64, u32)]) -> Option<LeaseState> {
        self.earlier_turn(runs).map(|earlier| earlier.state)
    }

    /// Starts a request, which runs until the tracker is dropped.
    fn start(&self, runs: &[(u64, u32)]) -> Option<LeaseTracker> {
        self.start_after(PickerWait::default(), runs)
    }

    fn start_after(&self, waited: PickerWait, runs: &[(u64, u32)]) -> Option<LeaseTracker> {
        let earlier = self.earlier_turn(runs);
        let request = LeaseRequest {
            id: LEASE_IDS.replace(LEASE_IDS.get() + 1),
            prompt: Arc::new(prompt(runs)),
            earlier,
            is_same_endpoint: true,
            predicted_tokens: earlier.map_or(0, |earlier| earlier.repeated_tokens),
            waited,
        };
        LeaseTracker::start(&self.0, request, now(), now)
    }

    /// Serves a request in no time.
    fn serve(&self, runs: &[(u64, u32)]) {
        drop(self.start(runs).unwrap());
    }
}

/// A prompt of three runs, each with one of a few texts, and whether its request keeps running.
fn request(blocks_max: u32) -> impl Strategy<Value = (Vec<(u64, u32)>, bool)> {
    (vec((0..3_u64, 1..=blocks_max), 1..=3), any::<bool>())
}

proptest! {
    #[test]
    fn the_working_set_counts_each_block_once_within_the_fingerprints_resolution(
        requests in prop_oneof![vec(request(10), 0..24), vec(request(300), 0..12)],
    ) {
        let (endpoint, mut running) = (Endpoint::new(), Vec::new());
        let (mut blocks, mut tolerance) = (BTreeSet::new(), 0);
        // The requests that end come first, so that none replaces the lease of a running one.
        let (later, earlier): (Vec<_>, Vec<_>) = requests.iter().partition(|it| it.1);
        for (runs, keeps_running) in earlier.into_iter().chain(later) {
            let tracker = endpoint.start(runs);
            if *keeps_running {
                let chain = chain(runs);
                // Every one of the first 32 blocks is a mark.
                tolerance += if chain.len() <= 32 { 0 } else { chain.len() as u64 / 16 };
                blocks.extend(chain);
                running.push(tracker);
            }
        }
        advance(LEASE_MAX + SECOND);
        let (counted, exact) = (endpoint.blocks(), blocks.len() as u64);
        prop_assert!(counted.abs_diff(exact) <= tolerance, "{counted} instead of {exact}");
    }
}

#[test]
fn a_fingerprint_stays_small_and_needs_a_full_block() {
    assert_eq!(Fingerprint::new(|_| None, BLOCK_TOKENS, 10), None);
    let endless = Fingerprint::new(|at| Some(at as u64), BLOCK_TOKENS, u32::MAX).unwrap();
    assert_eq!(endless.marks.len(), fingerprint::MARKS_MAX);
}

#[test]
fn a_turn_takes_over_the_lease_that_it_extends() {
    let endpoint = Endpoint::new();
    endpoint.serve(&[SYSTEM, (1, 100)]);
    advance(5 * SECOND);
    let next = [SYSTEM, (1, 100), (2, 20)];
    let earlier = endpoint.earlier_turn(&next).unwrap();
    assert_eq!(
        (earlier.repeated_tokens, earlier.idle_for, earlier.state),
        (108 * BLOCK_TOKENS, 5 * SECOND, LeaseState::Active)
    );
    assert_eq!(endpoint.set().added_tokens(&prompt(&next), now()), 20 * BLOCK_TOKENS);
    endpoint.serve(&next);
    assert_eq!((endpoint.blocks(), endpoint.leases()), (128, 1));
}

#[test]
fn a_turn_may_rewrite_the_end_of_its_context_but_not_most_of_it() {
    let endpoint = Endpoint::new();
    endpoint.serve(&[SYSTEM, (1, 200)]);
    assert!(endpoint.earlier_turn(&[SYSTEM, (1, 190), (2, 30)]).is_some());
    assert_eq!(endpoint.earlier_turn(&[SYSTEM, (1, 40), (2, 180)]), None);
}

#[test]
fn a_shared_system_prompt_counts_once_and_continues_no_conversation() {
    // The second is long enough to look like a context whose end was rewritten.
    for system in [SYSTEM, (0, 160)] {
        let endpoint = Endpoint::new();
        (1..=3).for_each(|agent| endpoint.serve(&[system, (agent, 16)]));
        assert_eq!(endpoint.blocks(), u64::from(system.1) + 3 * 16);
        let new_agent = [system, (4, 16)];
        assert_eq!(endpoint.earlier_turn(&new_agent), None);
        assert_eq!(endpoint.set().added_tokens(&prompt(&new_agent), now()), 16 * BLOCK_TOKENS);
        let earlier = endpoint.earlier_turn(&[system, (2, 20)]).unwrap();
        assert_eq!(earlier.own_tokens, 16 * BLOCK_TOKENS);
    }
}

#[test]
fn each_branch_of_a_fork_continues_its_own_lease() {
    let endpoint = Endpoint::new();
    endpoint.serve(&[(1, 12), (2, 10)]);
    advance(SECOND);
    endpoint.serve(&[(1, 12), (3, 6)]);
    assert_eq!(endpoint.blocks(), 12 + 10 + 6);
    let found = |runs| endpoint.earlier_turn(runs).map(|it| (it.own_tokens, it.idle_for));
    assert_eq!(found(&[(1, 12), (2, 11)]), Some((10 * BLOCK_TOKENS, SECOND)));
    assert_eq!(found(&[(1, 12), (3, 7)]), Some((6 * BLOCK_TOKENS, Duration::ZERO)));
}

#[test]
fn an_idle_lease_expires_and_is_later_forgotten() {
    let (endpoint, runs) = (Endpoint::new(), [(1, 10)]);
    endpoint.serve(&runs);
    advance(LEASE_MAX);
    assert_eq!((endpoint.blocks(), endpoint.state(&runs)), (10, Some(LeaseState::Active)));
    advance(SECOND);
    assert_eq!((endpoint.blocks(), endpoint.state(&runs)), (0, Some(LeaseState::Expired)));
    assert_eq!(endpoint.set().added_tokens(&prompt(&runs), now()), 10 * BLOCK_TOKENS);
    advance(from_millis(GHOST_MS));
    assert_eq!((endpoint.blocks(), endpoint.state(&runs)), (0, None));
}

#[test]
fn a_lease_lasts_for_as_long_as_its_request_runs() {
    let endpoint = Endpoint::new();
    let running = endpoint.start(&[(1, 10)]);
    for _ in 0..3600 {
        advance(SECOND);
        assert_eq!(endpoint.blocks(), 10);
    }
    drop(running);
    advance(LEASE_MAX + SECOND);
    assert_eq!(endpoint.blocks(), 0);
}

#[test]
fn a_failed_request_keeps_a_lease_only_for_a_running_conversation() {
    let endpoint = Endpoint::new();
    endpoint.start(&[(1, 10)]).unwrap().discard();
    assert_eq!(endpoint.blocks(), 0);
    endpoint.serve(&[(2, 10)]);
    endpoint.start(&[(2, 12)]).unwrap().discard();
    assert_eq!(endpoint.state(&[(2, 12)]), Some(LeaseState::Active));
}

#[test]
fn pausing_frees_only_an_idle_conversations_own_blocks() {
    let endpoint = Endpoint::new();
    (1..=2).for_each(|agent| endpoint.serve(&[SYSTEM, (agent, 10)]));
    let _running = endpoint.start(&[SYSTEM, (3, 10)]);
    for (agent, blocks) in [(1, 12), (3, 10)] {
        endpoint.set().pause(&prompt(&[SYSTEM, (agent, blocks)]), now());
    }
    assert_eq!(endpoint.blocks(), 8 + 2 * 10);
    assert_eq!(endpoint.state(&[SYSTEM, (1, 12)]), Some(LeaseState::Paused));
    endpoint.serve(&[SYSTEM, (1, 12)]);
    assert_eq!((endpoint.blocks(), endpoint.leases()), (8 + 2 * 10 + 12, 3));
}

#[test]
fn the_next_turn_replaces_or_pauses_a_lease_whose_end_nobody_saw() {
    let endpoint = Endpoint::new();
    for turn in 1..=5 {
        endpoint.start(&[(1, 10 + turn)]).unwrap().stop_observing();
        advance(SECOND);
    }
    assert_eq!((endpoint.blocks(), endpoint.leases()), (15, 1));
    endpoint.set().pause(&prompt(&[(1, 16)]), now());
    assert_eq!(endpoint.blocks(), 0);
}

#[test]
fn a_full_table_drops_a_short_prompt_for_a_longer_one() {
    let endpoint = Endpoint::new();
    (1..).take(LEASES_MAX).for_each(|text| endpoint.serve(&[(text, 1)]));
    endpoint.serve(&[(0, 100)]);
    assert_eq!((endpoint.blocks(), endpoint.leases()), (LEASES_MAX as u64 + 99, LEASES_MAX));
}

#[test]
fn pausing_a_prompt_that_was_sent_many_times_at_once_pauses_no_other_conversation() {
    let endpoint = Endpoint::new();
    endpoint.serve(&[SYSTEM, (1, 10)]);
    drop([(); 20].map(|()| endpoint.start(&[SYSTEM, (2, 10)])));
    endpoint.set().pause(&prompt(&[SYSTEM, (2, 12)]), now());
    assert_eq!(endpoint.state(&[SYSTEM, (1, 12)]), Some(LeaseState::Active));
    assert_eq!(endpoint.blocks(), 8 + 10);
}

#[test]
fn return_stats_tell_chats_from_agents() {
    let (endpoint, chat, agent) = (Endpoint::new(), (100, 2), (200, 2));
    for conversation in 0..4 {
        endpoint.serve(&[chat, (conversation, 10)]);
        endpoint.serve(&[agent, (conversation, 10)]);
        endpoint.serve(&[agent, (conversation, 12)]);
    }
    let stats = |system| endpoint.set().return_stats(&prompt(&[system, (9, 10)]), now());
    assert_eq!(stats(chat), ReturnStats::default(), "they may still return");
    advance(LEASE_MAX + SECOND);
    assert_eq!(stats(chat), ReturnStats { conversations: 4, returned: 0 });
    assert_eq!(stats(agent), ReturnStats { conversations: 4, returned: 4 });
}

#[test]
fn a_flood_of_prompts_neither_grows_the_table_nor_displaces_a_conversation() {
    let (endpoint, mut texts) = (Endpoint::new(), 1..);
    for turn in 1..=4 {
        endpoint.serve(&[(0, turn)]);
        for text in texts.by_ref().take(LEASES_MAX + 10) {
            drop(endpoint.start(&[(text, 1)]));
        }
        assert!(endpoint.start(&[(u64::MAX, 1)]).is_none());
        endpoint.serve(&[(0, turn + 1)]);
        assert!(endpoint.leases() < 2 * LEASES_MAX, "{} leases", endpoint.leases());
        advance(LEASE_MAX + SECOND);
    }
}
