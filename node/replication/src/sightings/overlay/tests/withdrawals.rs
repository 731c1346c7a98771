//! Tests of withdrawing (undoing) sightings whose prompt the endpoint never prefilled. Each letter
//! of a prompt stands for one block, and `memberships` counts (block, endpoint) pairs.

use convoy_prefix_index::BlockHash;
use convoy_serving::prefix::Withdrawn;
use convoy_supervision::rewire;

use super::*;
use crate::sightings::hints::Withdrawal;

#[tokio::test]
async fn a_withdrawal_removes_only_the_blocks_that_its_sighting_added() {
    let (a, b) = (endpoint("a", 0), endpoint("b", 1));
    let fixture = Fixture::new(&[&a, &b]);
    let mut state = fixture.state();
    for (text, to) in [("ab", &a), ("abcd", &b)] {
        state.sighted(&fixture.send(&prompt(text), to).unwrap()).await;
    }
    let wrong = fixture.send(&prompt("abcd"), &a).unwrap();
    state.sighted(&wrong).await;
    assert_eq!(fixture.matched(&prompt("abcd")), [4, 4]);
    state.withdrawn(&Withdrawn(wrong));
    assert_eq!(fixture.matched(&prompt("abcd")), [2, 4]);
}

/// Sends `prompts` to an endpoint with a capacity of six blocks, withdraws those at the indexes
/// `rejected`, and returns the number of blocks that remain.
async fn left_after(prompts: &[&str], rejected: &[usize]) -> u64 {
    let a = endpoint("a", 0);
    let fixture = Fixture::new(&[&a]);
    let mut state = fixture.state();
    state.sync_view();
    state.index.resize(&state.synced_view, |_| Some(6), 4.0, clock::now());
    let mut sightings = Vec::new();
    for text in prompts {
        let sighting = fixture.send(&prompt(text), &a).unwrap();
        state.sighted(&sighting).await;
        sightings.push(sighting);
    }
    for &at in rejected {
        state.withdrawn(&Withdrawn(sightings[at].clone()));
    }
    state.index.reader().statistics().memberships
}

#[tokio::test]
async fn a_prompt_is_withdrawn_even_if_its_suffix_was_evicted_or_truncated() {
    assert_eq!(left_after(&["abcd", "efgh"], &[0, 1]).await, 0);
    assert_eq!(left_after(&["ab", "abcdefgh"], &[1]).await, 2);
}

#[tokio::test]
async fn a_shared_prefix_is_removed_with_the_last_withdrawn_prompt() {
    let prompts = ["a", "abcx", "abcy", "abcz"];
    for rejected in [[1, 2, 3], [3, 2, 1], [2, 1, 3]] {
        assert_eq!(left_after(&prompts, &rejected).await, 1, "{rejected:?}");
    }
    assert_eq!(left_after(&prompts, &[1, 2]).await, 4);
}

#[tokio::test(start_paused = true)]
async fn a_sighting_can_be_withdrawn_before_the_overlay_has_it() {
    let a = endpoint("a", 0);
    let fixture = Fixture::new(&[&a]);
    let overlay = fixture.start().await;
    rewire(&fixture.prefixes.withdrawals, overlay, OverlayMessage::Withdrawn);
    let wrong = fixture.send(&prompt("ab"), &a).unwrap();
    fixture.prefixes.withdraw(&wrong);
    assert_eq!(fixture.matched(&prompt("ab")), [0]);
    eventually(|| fixture.metric("convoy_overlay_commands_applied_total") == Some(2)).await;
    eventually(|| fixture.matched(&prompt("ab")) == [0]).await;
}

#[tokio::test]
async fn a_peers_withdrawal_undoes_its_hint() {
    let a = endpoint("a", 0);
    let fixture = Fixture::new(&[&a]);
    let mut state = fixture.state();
    state.check(clock::now());
    let query = fixture.look_up(&prompt("abcd"));
    let chain: Vec<BlockHash> = query.chains().hashes().to_vec();
    let address = a.key.address;
    let mut hints = hints::HintBatch::default();
    hints.add(address, None, &chain, 0);
    state.hinted(&hints.take()[0]).await;
    assert_eq!(fixture.matched(&prompt("abcd")), [4]);
    let withdrawal =
        Withdrawal { sighted: hints::Hint { address, incarnation: None, chain }, cached_before: 1 };
    state.hinted(&withdrawal.batches()[0]).await;
    assert_eq!(fixture.matched(&prompt("abcd")), [1]);
}
