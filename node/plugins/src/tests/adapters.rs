//! How `cost-scorer` routes the requests of LoRA adapters.

use convoy_picking::scheduling::CandidateLoads;

use super::*;

#[test]
fn an_adapter_costs_its_load_an_eviction_and_the_wait_for_a_slot() {
    let rows = [lora(&["a"], &[], 2), lora(&["x"], &[], 2), lora(&["x", "y"], &[], 2)];
    let mut world = PickFixture::of(&rows);
    let mut costs = |model: &str| {
        model.clone_into(&mut world.model);
        let cost = |at| world.context().cost(Candidate(at), CandidateLoads::default());
        [0, 1, 2].map(|at| cost(at).unwrap().total())
    };
    let (base, adapter) = (costs("base"), costs("a"));
    let added = [0, 1, 2].map(|at| adapter[at] - base[at]);
    assert_eq!(format!("{added:.1?}"), "[0.0, 0.5, 3.0]");
}

#[test]
fn more_adapters_than_an_engine_holds_are_each_loaded_once() {
    let mut world = PickFixture::of(&vec![lora(&[], &[], 2); 4]);
    let (plugin, mut random) = (role!("cost-scorer", "", Scorer), fastrand::Rng::with_seed(1));
    let mut loaded = std::collections::BTreeSet::new();
    for _ in 0..200 {
        world.model = format!("adapter-{}", random.u8(0..8));
        let (scores, mut order) = (scores(&world, "cost-scorer", ""), [0_u32, 1, 2, 3]);
        random.shuffle(&mut order);
        let best = order.into_iter().max_by_key(|&at| scores[at as usize].to_bits()).unwrap();
        plugin.picked(&world.context(), Candidate(best));
        loaded.insert((world.model.clone(), best));
    }
    assert_eq!(loaded.len(), 8, "{loaded:?}");
}
