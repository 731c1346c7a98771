//! Tests of the fairness and ordering policies. A *turn* is one request of a conversation, and a
//! tenant's *demand* is the summary of its waiting and served requests that a replica gossips.

use super::*;

const ONE_FREE: PoolCapacity = PoolCapacity { requests_max: 1.0, requests: 0.0 };

fn push(queue: &mut FlowQueue, tenant: &str, arrived_at: Instant) -> QueueTicket {
    queue.push(&request(tenant, arrived_at)).unwrap()
}

/// The request that is released when there is headroom for one.
fn next(queue: &mut FlowQueue, now: Instant) -> QueueTicket {
    let released = queue.release(ONE_FREE, now);
    assert_eq!(released.len(), 1);
    released[0]
}

#[test]
fn a_tenant_with_long_responses_comes_after_one_with_short_ones() {
    let start = clock::now();
    let mut queue = queue(Fairness::LeastServed { half_life: Duration::from_mins(1) }, start);
    for (tenant, tokens) in [("long", 5000), ("short", 50)] {
        push(&mut queue, tenant, start);
        next(&mut queue, start);
        let request =
            FinishedRequest { response_tokens: tokens, uncounted_bytes: None, escape_bytes: 0 };
        queue.request_finished(&key(tenant), request, start);
    }
    let long = push(&mut queue, "long", start);
    let short = push(&mut queue, "short", start + Duration::from_secs(1));
    assert_eq!([next(&mut queue, start), next(&mut queue, start)], [short, long]);
}

#[test]
fn a_session_with_more_turns_goes_first_until_others_have_waited_long() {
    let priority = TurnPriority { turns_per_second: 0.5, inactivity: Duration::from_mins(2) };
    let start = clock::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    let mut queue = queue(Fairness::MostTurns(priority), start);
    for _ in 0..3 {
        push(&mut queue, "deep", start);
        next(&mut queue, start);
    }
    let new = push(&mut queue, "new", start);
    let deep = push(&mut queue, "deep", after(1));
    assert_eq!([next(&mut queue, after(1)), next(&mut queue, after(1))], [deep, new]);

    let new = push(&mut queue, "another", after(1));
    push(&mut queue, "deep", after(10));
    assert_eq!(next(&mut queue, after(10)), new, "nine seconds count as four turns");
}

#[test]
fn turns_on_other_replicas_count_and_old_ones_do_not() {
    let priority = TurnPriority { turns_per_second: 0.0, inactivity: Duration::from_mins(2) };
    let start = clock::now();
    let mut queue = queue(Fairness::MostTurns(priority), start);
    let demand =
        TenantDemand { served: 3.0, released: 3, last_turn_at: Some(start), ..demand(0, start) };
    queue.set_peer_demand(7, &key("deep"), &demand, start);
    let first = push(&mut queue, "new", start);
    let deep = push(&mut queue, "deep", start);
    assert_eq!([next(&mut queue, start), next(&mut queue, start)], [deep, first]);

    let later = start + Duration::from_mins(3);
    let first = push(&mut queue, "new", later);
    push(&mut queue, "deep", later + Duration::from_secs(1));
    assert_eq!(next(&mut queue, later), first);
}

#[test]
fn requests_that_did_not_wait_count_as_well() {
    let priority = TurnPriority { turns_per_second: 0.0, inactivity: Duration::from_mins(2) };
    let half_life = Duration::from_mins(1);
    for fairness in [Fairness::MostTurns(priority), Fairness::LeastServed { half_life }] {
        let start = clock::now();
        let mut queue = queue(fairness, start);
        for _ in 0..3 {
            let request = FinishedRequest {
                response_tokens: 0,
                uncounted_bytes: Some(12_000),
                escape_bytes: 8000,
            };
            queue.request_finished(&key("known"), request, start);
        }
        let new = push(&mut queue, "new", start);
        let known = push(&mut queue, "known", start);
        let is_by_turns = fairness == Fairness::MostTurns(priority);
        let expected = if is_by_turns { [known, new] } else { [new, known] };
        assert_eq!([next(&mut queue, start), next(&mut queue, start)], expected);
    }
}

#[test]
fn short_prompts_go_first_on_any_replica_until_a_long_one_has_waited_ten_times_its_length() {
    let start = clock::now();
    let default_band =
        BandSettings { ordering: Ordering::ShortestPrompt, ..BandSettings::default() };
    let settings = FlowSettings { default_band, ..FlowSettings::default() };
    let [mut local, mut peer] = [(); 2].map(|()| FlowQueue::new(settings.clone(), start));
    let request = |after_ms, prefill_ms| WaitingRequest {
        prefill_time: Duration::from_millis(prefill_ms),
        ..request("a", start + Duration::from_millis(after_ms))
    };
    let [long, short, late] = [request(0, 1000), request(9000, 10), request(10_000, 10)]
        .map(|request| local.push(&request).unwrap());
    let now = start + Duration::from_secs(10);
    peer.push(&request(9000, 5)).unwrap();
    for (key, [demand, _]) in peer.demands(now) {
        local.set_peer_demand(1, &key, &demand, now);
    }
    assert_eq!(local.release(ONE_FREE, now), []);
    local.remove_peer(1);
    assert_eq!([(); 3].map(|()| next(&mut local, now)), [short, long, late]);
}
