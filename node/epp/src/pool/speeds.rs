//! The speed keeper: learns how fast the pool's engines read prompts and write answers.
//!
//! It is a worker.
//! Owns: the [`SpeedLearner`].
//! Receives: its own ticks, and what endpoints count of their answers.
//! Publishes: [`PublishedSpeeds`], which picks read, and each engine's own speed.
//! Restarts: from the assumed speeds; the next answers correct them.

use std::time::Duration;

use convoy_picking::speeds::SpeedLearner;
use convoy_serving::published::{PublishedSpeeds, PublishedView};
use convoy_supervision::{ChildSpec, Policy};
use convoy_system::clock;
use tokio::time::{MissedTickBehavior, interval};

/// Between two looks: shorter than most prompts take.
const LEARN_INTERVAL: Duration = Duration::from_millis(100);

/// The keeper as a supervisor's child.
pub fn speed_keeper(view: PublishedView, speeds: PublishedSpeeds) -> ChildSpec {
    ChildSpec::worker("speed-keeper", Policy::ESSENTIAL, move || {
        let (view, speeds) = (view.clone(), speeds.clone());
        async move {
            let (mut learner, mut ticks) = (SpeedLearner::default(), interval(LEARN_INTERVAL));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                let current = learner.update(&view.load(), clock::now());
                if current != speeds.load() {
                    speeds.store(current);
                }
            }
        }
    })
}
