//! Tests of the table's limit and of gossip. `convoy_serving` tests the rule with whole requests.

use std::{sync::Arc, time::Duration};

use convoy_proto::replica::Gossip;
use convoy_runtime::clock;

use super::*;
use crate::gossip::{EndpointGossip, PeerRows, ReceiveContext, read_rows};

fn attempt(prompt: u64, model: u64, sent_at: Instant) -> Attempt {
    let signature = Signature { prompt, model, client: model, ..Signature::default() };
    Attempt { signature, sent_at, has_affinity: false }
}

#[test]
fn a_flood_of_failures_is_bounded_displaces_no_open_breaker_and_expires() {
    let (state, now) = (EndpointState::default(), clock::now());
    for prompt in 0..2 {
        state.record_failure(&attempt(prompt, 1, now), Cause::NotFound, now, 0);
    }
    for number in 2..500 {
        let at = now + Duration::from_millis(number);
        state.record_failure(&attempt(number, number, at), Cause::Error, at, 0);
    }
    assert_eq!(state.scoped.table.load().len(), BREAKERS_MAX);
    let request = attempt(9, 1, now).signature;
    assert!(state.scoped.any(&request, now, ScopedBreaker::lacks_model));
    let later = now + Duration::from_mins(2);
    state.record_success(&attempt(0, 0, later), later, 0);
    assert!(!state.scoped.is_in_use());
}

#[test]
fn an_earlier_request_ends_a_backoff_only_if_the_failures_are_not_this_endpoints_alone() {
    let (state, earlier) = (EndpointState::default(), clock::now());
    let now = earlier + Duration::from_secs(1);
    for prompt in 0..2 {
        state.record_failure(&attempt(prompt, 1, now), Cause::Rejected, now, 0);
    }
    let is_avoided_after_success = || {
        state.record_success(&attempt(5, 1, earlier), now, 0);
        state.scoped.avoidance(&attempt(9, 1, now).signature, false, now).is_some()
    };
    assert!(is_avoided_after_success());
    state.record_elsewhere(&attempt(6, 1, now), Some(Cause::Error), now, 0);
    assert!(!is_avoided_after_success());
}

#[test]
fn a_peer_learns_of_failures_proofs_and_successes() {
    let (states, now) = ([(); 2].map(|()| Arc::<EndpointState>::default()), clock::now());
    let [mut sender, mut receiver] = [(); 2].map(|()| EndpointGossip::default());
    sender.attach(&states[0]);
    receiver.attach(&states[1]);
    let (mut peer, mut update) = (PeerRows::default(), 0);
    let context = ReceiveContext {
        sent_at: now,
        now,
        starts_full_state: false,
        has_joined: true,
        jitter: || 0,
    };
    let mut avoided_by_peer = |prompt| {
        let mut frame = Gossip::default();
        sender.poll(update + 1);
        sender.write(0, Some(update), &mut frame);
        update += 1;
        for (_, row) in read_rows(&frame).unwrap() {
            receiver.receive(&mut peer, row, &context);
        }
        let avoidance = states[1].scoped.avoidance(&attempt(prompt, 1, now).signature, true, now);
        avoidance.map(|avoidance| avoidance.scope)
    };
    states[0].record_failure(&attempt(1, 1, now), Cause::NotFound, now, 0);
    assert_eq!([1, 9].map(&mut avoided_by_peer), [Some(Scope::Prompt), None]);
    states[0].record_failure(&attempt(2, 1, now), Cause::NotFound, now, 0);
    for prompt in 10..30 {
        states[0].record_elsewhere(&attempt(prompt, 1, now), None, now, 0);
    }
    assert_eq!(avoided_by_peer(9), Some(Scope::Class));
    states[0].record_success(&attempt(3, 1, now), now, 0);
    assert_eq!(avoided_by_peer(9), None);
}
