//! Sightings that turn out to be wrong.

use convoy_prefix_index::BlockHash;
use convoy_serving::prefix::Withdrawn;
use convoy_supervision::rewire;

use super::*;
use crate::sightings::hints::Withdrawal;

#[tokio::test]
async fn what_a_withdrawn_sighting_added_is_gone_and_what_was_held_before_stays() {
    let (a, b) = (endpoint("a", 0), endpoint("b", 1));
    let fixture = Fixture::new(&[&a, &b]);
    let mut state = OverlayState::new(fixture.roads.clone(), clock::now());
    for (text, to) in [("ab", &a), ("abcd", &b)] {
        state.sighted(&fixture.send(&prompt(text), to).unwrap()).await;
    }
    let wrong = fixture.send(&prompt("abcd"), &a).unwrap();
    state.sighted(&wrong).await;
    assert_eq!(fixture.matched(&prompt("abcd")), [4, 4]);
    state.withdrawn(&Withdrawn(wrong));
    assert_eq!(fixture.matched(&prompt("abcd")), [2, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_sighting_can_be_withdrawn_before_the_overlay_has_it() {
    let a = endpoint("a", 0);
    let fixture = Fixture::new(&[&a]);
    let overlay = fixture.start().await;
    rewire(&fixture.prefixes.withdrawals, overlay);
    let wrong = fixture.send(&prompt("ab"), &a).unwrap();
    fixture.prefixes.withdraw(&wrong);
    assert_eq!(fixture.matched(&prompt("ab")), [0]);
    eventually(|| fixture.metric("convoy_overlay_commands_applied_total") == Some(2)).await;
    eventually(|| fixture.matched(&prompt("ab")) == [0]).await;
}

#[tokio::test]
async fn other_replicas_take_back_what_they_were_told() {
    let a = endpoint("a", 0);
    let fixture = Fixture::new(&[&a]);
    let mut state = OverlayState::new(fixture.roads.clone(), clock::now());
    state.check(clock::now());
    let query = fixture.look_up(&prompt("abcd"));
    let chain: Vec<BlockHash> = query.chains().names().to_vec();
    let address = a.key.address;
    let mut hints = hints::HintBatch::default();
    hints.add(address, None, &chain);
    state.hinted(&hints.take().unwrap()).await;
    assert_eq!(fixture.matched(&prompt("abcd")), [4]);
    let withdrawal = Withdrawal { address, incarnation: None, last: chain[3], blocks: 3 };
    state.hinted(&withdrawal.batch().unwrap()).await;
    assert_eq!(fixture.matched(&prompt("abcd")), [1]);
}
