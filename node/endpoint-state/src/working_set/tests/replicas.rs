//! Tests of the leases that replicas gossip about one endpoint.

use convoy_proto::replica::{self, Gossip};

use super::*;
use crate::gossiped::PendingChanges;

struct Replica {
    endpoint: Endpoint,
    gossip: LeaseGossip,
    /// The number of the last poll.
    update: u64,
}

impl Replica {
    fn new() -> Self {
        let mut replica = Self::unattached();
        replica.gossip.attach(&replica.endpoint.0);
        replica
    }

    /// A replica that does not list the endpoint yet.
    fn unattached() -> Self {
        Self { endpoint: Endpoint::new(), gossip: LeaseGossip::default(), update: 0 }
    }

    fn poll(&mut self) -> PendingChanges {
        self.update += 1;
        self.gossip.poll(self.update)
    }

    fn messages(&self, since: Option<u64>) -> Vec<replica::Lease> {
        let mut frame = Gossip::default();
        self.gossip.write(0, since, &mut frame, now());
        frame.leases
    }

    /// The changes since the last poll.
    fn changes(&mut self) -> Vec<replica::Lease> {
        self.poll();
        self.messages(Some(self.update - 1))
    }

    fn receive(&mut self, messages: &[replica::Lease]) {
        for message in messages {
            self.gossip.receive(message.clone(), now());
        }
    }
}

/// Sends every replica's changes to all others, and returns their working sets in blocks.
fn gossip<const N: usize>(replicas: &mut [Replica; N]) -> [u64; N] {
    let changes = replicas.each_mut().map(|replica| {
        replica.endpoint.refresh();
        replica.changes()
    });
    for (from, changes) in changes.iter().enumerate() {
        (0..N).filter(|&to| to != from).for_each(|to| replicas[to].receive(changes));
    }
    replicas.each_ref().map(|replica| replica.endpoint.blocks())
}

proptest! {
    /// A step is a replica, an agent, what the agent does, and the seconds that then pass.
    #[test]
    fn replicas_agree_on_the_working_set(
        steps in vec((0..3_usize, 0..4_u8, 0..4_u8, 0..9_u32), 0..60),
    ) {
        let mut replicas = [(); 3].map(|()| Replica::new());
        let (mut blocks, mut running) = ([1; 4], [const { None }; 4]);
        for (replica, agent, action, seconds) in steps {
            let (endpoint, at) = (&replicas[replica].endpoint, usize::from(agent));
            blocks[at] += 3;
            let runs = [SYSTEM, (u64::from(agent) + 1, blocks[at])];
            match action {
                0 => endpoint.set().pause(&prompt(&runs), now()),
                1 => drop(running[at].take()),
                _ => running[at] = endpoint.start(&runs),
            }
            gossip(&mut replicas);
            advance(seconds * SECOND);
            let [a, b, c] = gossip(&mut replicas);
            prop_assert_eq!((a, b), (b, c));
        }
    }
}

#[test]
fn new_and_paused_leases_are_urgent_and_only_the_first_message_has_the_fingerprint() {
    let (mut replica, runs) = (Replica::new(), [(1, 10)]);
    let running = replica.endpoint.start(&runs);
    assert_eq!(replica.poll(), PendingChanges::Urgent);
    drop(running);
    assert_eq!(replica.poll(), PendingChanges::Deferrable);
    assert_eq!(replica.poll(), PendingChanges::None);
    replica.endpoint.set().pause(&prompt(&runs), now());
    assert_eq!(replica.poll(), PendingChanges::Urgent);
    let marks: Vec<_> = replica.messages(Some(0)).iter().map(|it| it.marks.len()).collect();
    assert_eq!(marks, [10, 0, 0]);
}

#[test]
fn a_running_lease_is_renewed_on_peers_and_expires_there_after_a_crash() {
    let mut replicas = [Replica::new(), Replica::new()];
    let _running = replicas[0].endpoint.start(&[(1, 10)]);
    for _ in 0..300 {
        advance(SECOND);
        assert_eq!(gossip(&mut replicas), [10, 10]);
    }
    advance(from_millis(RENEWAL_MS) + LEASE_MAX + SECOND);
    assert_eq!(replicas[1].endpoint.blocks(), 0);
}

#[test]
fn a_restarted_replica_gets_the_leases_of_all_from_one_peer() {
    let mut replicas = [Replica::new(), Replica::new()];
    replicas[0].endpoint.serve(&[SYSTEM, (1, 10)]);
    replicas[1].endpoint.serve(&[SYSTEM, (2, 10)]);
    replicas[1].endpoint.serve(&[SYSTEM, (3, 10)]);
    replicas[1].endpoint.set().pause(&prompt(&[SYSTEM, (3, 10)]), now());
    assert_eq!(gossip(&mut replicas), [28, 28]);
    advance(10 * SECOND);

    let mut restarted = Replica::new();
    for _ in 0..2 {
        restarted.receive(&replicas[0].messages(None));
        assert_eq!((restarted.endpoint.blocks(), restarted.endpoint.leases()), (28, 3));
    }
    for agent in 1..=3 {
        let runs = [SYSTEM, (agent, 12)];
        let expected = replicas[1].endpoint.earlier_turn(&runs).unwrap();
        assert_eq!(restarted.endpoint.earlier_turn(&runs), Some(expected));
    }
}

#[test]
fn an_older_message_does_not_undo_a_newer_one() {
    let (mut sender, mut receiver) = (Replica::new(), Replica::new());
    let running = sender.endpoint.start(&[(1, 10)]);
    let started = sender.changes();
    drop(running);
    receiver.receive(&started);
    receiver.receive(&sender.changes());
    advance(LEASE_MAX + SECOND);
    receiver.receive(&started);
    assert_eq!(receiver.endpoint.blocks(), 0);
}

#[test]
fn messages_that_come_before_the_endpoint_is_listed_keep_their_times() {
    let (mut sender, mut late) = (Replica::new(), Replica::unattached());
    let running = sender.endpoint.start(&[(1, 10)]);
    late.receive(&sender.changes());
    drop(running);
    late.receive(&sender.changes());
    advance(10 * SECOND);
    late.gossip.attach(&late.endpoint.0);
    assert_eq!(late.endpoint.blocks(), 10);
    assert_eq!(late.endpoint.earlier_turn(&[(1, 12)]).unwrap().idle_for, 10 * SECOND);
}

#[test]
fn extreme_values_in_messages_overflow_nothing_and_expire() {
    let mut replica = Replica::new();
    let extremes = [(i64::MAX, 1), (i64::MIN, 2), (i64::MAX, 100_000), (0, 0), (i64::MAX, 100)];
    for (id, (used_until_ms, marks)) in (0..).zip(extremes) {
        replica.receive(&[replica::Lease {
            id,
            version: u32::MAX,
            used_until_ms,
            marks: vec![7; marks],
            block_tokens: u32::MAX,
            tokens: u32::MAX,
            ..replica::Lease::default()
        }]);
    }
    assert!(replica.endpoint.blocks() > 0);
    advance(from_millis(RENEWAL_MS) + LEASE_MAX + SECOND);
    assert_eq!(replica.endpoint.blocks(), 0);
}
