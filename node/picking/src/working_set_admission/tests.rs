//! Tests of the admission rule, of the price of eviction, and of the order of held requests.

use std::{cell::Cell, sync::Arc, time::Instant};

use super::*;
use crate::{
    endpoints::{LeaseRequest, LeaseTracker, WorkingSetModel},
    scheduling::{
        CandidateLoads,
        fixture::{PickFixture, kv_used},
    },
};

/// Each endpoint has room for 1,000 blocks, and a typical conversation has 200.
const MODEL: WorkingSetModel = WorkingSetModel {
    reuse: 0.9,
    capacity_tokens: Some(64_000.0),
    context_tokens: 12_800.0,
    ..WorkingSetModel::PRIOR
};

thread_local! {
    /// The time at which responses end.
    static NOW: Cell<Instant> = Cell::new(convoy_runtime::clock::now());
}

/// A prompt of `conversation`. All prompts have the same first block.
fn prompt(conversation: u64, blocks: u32) -> Fingerprint {
    let hash = |at: usize| (at < blocks as usize).then_some(if at == 0 { 0 } else { conversation });
    Fingerprint::new(hash, 64, blocks * 64).unwrap()
}

fn set(pool: &PickFixture, endpoint: usize) -> &WorkingSet {
    &pool.view.members[endpoint].endpoint.state.working_set
}

/// A pool whose endpoints have idle conversations of these lengths, numbered from 1.
fn pool(endpoints: &[&[u32]]) -> PickFixture {
    let (mut pool, mut id) = (PickFixture::of(&vec![kv_used(0.0); endpoints.len()]), 0);
    NOW.set(pool.now);
    for (member, conversations) in pool.view.members.iter().zip(endpoints) {
        for &blocks in *conversations {
            id += 1;
            let request = LeaseRequest {
                id,
                prompt: Arc::new(prompt(id, blocks)),
                earlier: None,
                is_same_endpoint: false,
                predicted_tokens: 0,
                waited: crate::endpoints::PickerWait::default(),
            };
            drop(LeaseTracker::start(&member.endpoint.state, request, pool.now, || NOW.get()));
        }
    }
    advance(&mut pool, Duration::ZERO);
    pool
}

fn advance(pool: &mut PickFixture, time: Duration) {
    pool.now += time;
    for member in &pool.view.members {
        member.endpoint.state.working_set.refresh(&MODEL, MODEL.capacity_tokens, pool.now);
    }
}

fn context(pool: &PickFixture) -> PickContext<'_> {
    PickContext { working_sets: MODEL, ..pool.context() }
}

fn first(prompt: &Fingerprint) -> AdmissionRequest<'_> {
    AdmissionRequest { prompt, is_first: true, must_yield: false }
}

fn behind(prompt: &Fingerprint) -> AdmissionRequest<'_> {
    AdmissionRequest { is_first: false, ..first(prompt) }
}

fn admitted(pool: &PickFixture, admission: AdmissionRequest<'_>) -> Vec<u32> {
    let mut admitted = Vec::new();
    admission.admit(&context(pool), &pool.candidates(), &mut admitted);
    admitted.iter().map(|candidate| candidate.0).collect()
}

const HELD: [u32; 0] = [];

#[test]
fn a_new_conversation_goes_where_it_leaves_headroom_once_it_is_first() {
    let (pool, new) = (pool(&[&[390, 390], &[300, 300], &[]]), prompt(99, 200));
    assert_eq!(admitted(&pool, first(&new)), [1, 2]);
    assert_eq!(admitted(&pool, behind(&new)), HELD);
    assert_eq!(admitted(&pool, first(&prompt(99, 5000))), [2], "it fits nowhere else");
}

#[test]
fn the_pool_does_not_drain_for_a_very_long_prompt() {
    assert_eq!(admitted(&pool(&[&[240, 240], &[300, 300]]), first(&prompt(99, 5000))), [0]);
}

#[test]
fn a_running_conversation_passes_the_queue_unless_it_must_yield() {
    let (pool, turn) = (pool(&[&[300, 300, 300], &[]]), prompt(1, 380));
    assert_eq!(admitted(&pool, behind(&turn)), [0]);
    assert_eq!(admitted(&pool, first(&turn)), [0, 1]);
    assert_eq!(admitted(&pool, AdmissionRequest { must_yield: true, ..behind(&turn) }), HELD);
}

#[test]
fn a_conversation_that_outgrows_its_endpoint_is_paused_so_that_the_others_go_on() {
    let (pool, turn) = (pool(&[&[300, 300, 300]]), prompt(1, 450));
    assert_eq!(admitted(&pool, first(&turn)), HELD);
    first(&turn).pause(&context(&pool), &pool.candidates());
    assert_eq!(admitted(&pool, first(&turn)), HELD);
    assert_eq!(admitted(&pool, behind(&prompt(2, 450))), [0]);
}

#[test]
fn a_conversation_alone_may_outgrow_the_capacity() {
    assert_eq!(admitted(&pool(&[&[900]]), behind(&prompt(1, 1500))), [0]);
}

#[test]
fn a_conversation_that_returns_after_its_lease_passes_the_queue_only_if_it_is_cached() {
    let (mut pool, turn) = (pool(&[&[300]]), prompt(1, 320));
    advance(&mut pool, MODEL.lease * 2);
    assert_eq!(admitted(&pool, behind(&turn)), HELD);
    (pool.prompt, pool.matched) = (Some((320, 64)), vec![300]);
    assert_eq!(admitted(&pool, behind(&turn)), [0]);
}

#[test]
fn small_requests_and_chats_are_never_held() {
    assert_eq!(admitted(&pool(&[&[600, 600]]), behind(&prompt(99, 5))), [0]);
    let (mut pool, new) = (pool(&[&[100; 20]]), prompt(99, 200));
    assert_eq!(admitted(&pool, behind(&new)), HELD);
    advance(&mut pool, MODEL.lease * 2);
    assert_eq!(admitted(&pool, behind(&new)), [0], "no similar conversation has returned");
}

#[test]
fn a_server_without_a_reported_size_is_taken_to_be_like_the_others() {
    let pool = pool(&[&[400, 400], &[]]);
    (0..2).for_each(|endpoint| set(&pool, endpoint).refresh(&MODEL, None, pool.now));
    assert_eq!(admitted(&pool, first(&prompt(99, 200))), [1]);
}

#[test]
fn eviction_costs_more_at_a_fuller_endpoint_and_nothing_in_a_full_pool_of_chats() {
    let mut pool = pool(&[&[450, 450], &[300]]);
    pool.prompt = Some((100, 64));
    let costs = |reuse, fill, is_new_conversation| {
        let working_sets = WorkingSetModel { reuse, fill, ..MODEL };
        let context = PickContext { working_sets, is_new_conversation, ..pool.context() };
        let among = CandidateLoads::default();
        [0, 1].map(|at| context.cost(Candidate(at), among).unwrap().eviction_s)
    };
    let ([full, roomy], [_, in_full_pool]) = (costs(0.9, 0.5, false), costs(0.9, 1.0, false));
    assert!(full > roomy && in_full_pool > roomy, "{full} {roomy} {in_full_pool}");
    assert!(costs(0.9, 0.5, true)[0] > full);
    assert!(costs(0.0, 1.0, true).iter().all(|&cost| cost <= 0.0));
}

/// The queues of two replicas. A request's value is the hash of its prompt.
struct Replicas {
    queues: [HoldQueue<u64>; 2],
    now: Instant,
}

impl Replicas {
    fn new() -> Self {
        Self { queues: [0, 1].map(HoldQueue::new), now: NOW.get() }
    }

    fn gossip(&mut self) {
        // A tenant's round changes the receiver's ranks, which must be gossiped again.
        for from in [0, 1, 0, 1] {
            let (summary, changes) =
                (self.queues[from].local(), self.queues[from].changes(Some(0)));
            self.queues[1 - from].receive(from as u64, summary, changes, self.now);
        }
    }

    fn push(&mut self, at: usize, hash: u64, priority: i32, tenant: Option<u64>) -> HoldTicket {
        self.gossip();
        self.queues[at].push(HeldPrompt { hash, priority, tenant, tokens: 1 }, hash, self.now)
    }

    /// Admits all requests, and checks that only one replica goes next at any time.
    fn drain(&mut self) -> Vec<u64> {
        let next = || {
            self.gossip();
            let firsts = self.queues.each_ref().map(HoldQueue::first);
            assert!(firsts.contains(&None));
            self.queues.iter_mut().zip(firsts).find_map(|(queue, first)| queue.admit(first?))
        };
        std::iter::from_fn(next).collect()
    }
}

#[test]
fn requests_are_admitted_by_priority_and_then_by_arrival_across_replicas() {
    let mut replicas = Replicas::new();
    for (at, hash, priority) in [(1, 1, 0), (0, 2, -1), (0, 3, 0), (1, 4, 5), (1, 5, 0)] {
        replicas.push(at, hash, priority, None);
    }
    assert_eq!(replicas.drain(), [4, 1, 3, 5, 2]);
}

#[test]
fn a_retry_through_another_replica_keeps_its_position() {
    for (after_s, expected) in [(10, [1, 2]), (3600, [2, 1])] {
        let mut replicas = Replicas::new();
        let rejected = replicas.push(0, 1, 0, None);
        replicas.push(0, 2, 0, None);
        replicas.queues[0].remove(rejected, replicas.now);
        replicas.now += Duration::from_secs(after_s);
        replicas.push(1, 1, 0, None);
        assert_eq!(replicas.drain(), expected);
    }
}

#[test]
fn tenants_take_turns_under_fair_queuing() {
    let mut replicas = Replicas::new();
    for (at, hash) in [(0, 11), (1, 12), (0, 13), (1, 21), (0, 22)] {
        replicas.push(at, hash, 0, Some(hash / 10));
    }
    assert_eq!(replicas.drain(), [11, 21, 12, 22, 13]);
}

#[test]
fn requests_do_not_wait_for_a_replica_that_is_gone() {
    let mut replicas = Replicas::new();
    replicas.push(0, 1, 0, None);
    let ticket = replicas.push(1, 2, 0, None);
    assert_eq!(replicas.queues[1].first(), None);
    let sent = replicas.queues[0].last_change();
    replicas.now += Duration::from_secs(5);
    replicas.queues.iter_mut().for_each(|queue| queue.prune(replicas.now));
    assert_eq!(replicas.queues[1].first(), Some(ticket));
    assert!(replicas.queues[0].last_change() > sent, "a replica that is alive sends it again");
}
