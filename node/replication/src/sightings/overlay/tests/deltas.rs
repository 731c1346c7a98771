//! Tests of the hints for a long conversation, between the overlays of several replicas. The
//! conversation's chain is the blocks 1, 2, 3 and so on, and there is one endpoint.

use convoy_serving::{
    fixture::blocks,
    prefix::{Chains, MemoryBudget},
};

use super::*;

/// The blocks of a million tokens.
const MILLION: u32 = 15_625;

struct Replica {
    state: OverlayState,
    endpoint: Arc<PoolEndpoint>,
}

impl Replica {
    fn new() -> Self {
        let endpoint = endpoint("a", 0);
        let mut state = Fixture::new(&[&endpoint]).state();
        state.check(clock::now());
        Self { state, endpoint }
    }

    /// Serves a turn of `length` blocks, and returns its hints.
    async fn serve(&mut self, length: u32) -> Vec<Bytes> {
        let mut chains = Chains::default();
        chains.push(&blocks(1..=length.into()));
        let budget = Arc::new(MemoryBudget::new(usize::MAX));
        let sighting = Sighting::new(&self.endpoint, &chains, clock::now(), &budget).unwrap();
        self.state.sighted(&sighting).await;
        self.state.add_hints(&sighting);
        self.state.hints.take()
    }

    /// Returns what it sends in reply.
    async fn receive(&mut self, batches: &[Bytes]) -> Vec<Bytes> {
        let mut has_report = false;
        for batch in batches {
            has_report |= self.state.hinted(batch).await;
        }
        assert_eq!(has_report, !self.state.hints.is_empty());
        self.state.hints.take()
    }

    fn depth(&self) -> u32 {
        self.state.index.reader().known_depth(&blocks(1..=65_536))
    }
}

fn bytes(batches: &[Bytes]) -> usize {
    batches.iter().map(Bytes::len).sum()
}

#[tokio::test]
async fn a_peer_gets_millions_of_tokens_whole_and_then_only_what_is_new() {
    for first_turn in [MILLION, 4 * MILLION] {
        let (mut sender, mut receiver) = (Replica::new(), Replica::new());
        assert!(receiver.receive(&sender.serve(first_turn).await).await.is_empty());
        assert_eq!(receiver.depth(), first_turn);
        // The last turn repeats the one before.
        for length in [10, 20, 20].map(|more| first_turn + more) {
            std::mem::swap(&mut sender, &mut receiver);
            let hints = sender.serve(length).await;
            assert!((1..200).contains(&bytes(&hints)), "{} bytes", bytes(&hints));
            assert!(receiver.receive(&hints).await.is_empty());
            assert_eq!(receiver.depth(), length);
        }
    }
}

#[tokio::test]
async fn a_peer_that_lacks_the_base_gets_the_next_turn_whole_from_any_replica() {
    let (mut first, mut second, mut restarted) = (Replica::new(), Replica::new(), Replica::new());
    second.receive(&first.serve(MILLION).await).await;
    let delta = first.serve(MILLION + 10).await;
    second.receive(&delta).await;
    let report = restarted.receive(&delta).await;
    assert_eq!(restarted.depth(), 0);
    first.receive(&report).await;
    second.receive(&report).await;

    let whole = second.serve(MILLION + 20).await;
    first.receive(&whole).await;
    assert!(restarted.receive(&whole).await.is_empty());
    assert_eq!(restarted.depth(), MILLION + 20);
    for replica in [&mut first, &mut second] {
        assert!(bytes(&replica.serve(MILLION + 30).await) < 200, "one repair is enough");
    }
}

#[tokio::test]
async fn chains_are_sent_whole_while_a_peer_of_the_previous_release_sends_hints() {
    let mut replica = Replica::new();
    let hint = Replica::new().serve(1000).await.remove(0);
    let without_marker = hint.slice(..hint.len() - 4);
    replica.receive(&[without_marker]).await;
    let sent = hints::read(&replica.serve(1010).await[0]);
    assert_eq!(sent.hints[0].chain, blocks(1..=1010));
    replica.state.delta_policy.expire(clock::now() + Duration::from_hours(1));
    assert!(bytes(&replica.serve(1020).await) < 200);
}

#[tokio::test]
async fn a_long_chain_is_withdrawn_from_a_peer() {
    for cached_before in [0, 100, MILLION - 10] {
        let mut peer = Replica::new();
        peer.receive(&Replica::new().serve(MILLION).await).await;
        // The peer lacks the last blocks, as if it had evicted them.
        let (address, chain) = (peer.endpoint.key.address, blocks(1..=u64::from(MILLION) + 5));
        let sighted = hints::Hint { address, incarnation: None, chain };
        peer.receive(&Withdrawal { sighted, cached_before }.batches()).await;
        assert_eq!(peer.depth(), cached_before);
    }
}
