//! The speed keeper: learns how fast each pool's engines read prompts and write answers.
//!
//! It is a worker.
//! Owns: a [`SpeedLearner`] for each pool.
//! Receives: its own ticks, and what endpoints count of their answers.
//! Publishes: each pool's speeds, which picks read, and each engine's own speed.
//! Restarts: from the assumed speeds; the next answers correct them.

use std::{collections::BTreeMap, time::Duration};

use convoy_picking::speeds::SpeedLearner;
use convoy_serving::pools::PublishedPools;
use convoy_supervision::{ChildSpec, Policy};
use convoy_system::clock;
use tokio::time::{MissedTickBehavior, interval};

/// Between two looks: shorter than most prompts take.
const LEARN_INTERVAL: Duration = Duration::from_millis(100);

/// The keeper as a supervisor's child.
pub fn speed_keeper(pools: PublishedPools) -> ChildSpec {
    ChildSpec::worker("speed-keeper", Policy::ESSENTIAL, move || learn(pools.clone()))
}

async fn learn(pools: PublishedPools) {
    let (mut learners, mut ticks) =
        (BTreeMap::<String, SpeedLearner>::new(), interval(LEARN_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut before = std::mem::take(&mut learners);
        for pool in pools.load().served().iter().map(|pool| &pool.service) {
            let (name, mut learner) = before
                .remove_entry(&pool.name)
                .unwrap_or_else(|| (pool.name.clone(), SpeedLearner::default()));
            let current = learner.update(&pool.view.load(), clock::now());
            if current != pool.speeds.load() {
                pool.speeds.store(current);
            }
            learners.insert(name, learner);
        }
    }
}
