//! The worker that periodically fits each pool's latency model, and updates its working sets.
//!
//! It publishes each pool's coefficients, and each engine's slowdown factor and batch slots. After
//! a restart it starts from the prior, which the next responses correct. The slowdown factor
//! compares an engine with the pool's median, and batch slots are the requests that it can run at
//! once. Updating the working sets also releases the held requests that fit.

use std::{collections::BTreeMap, time::Duration};

use convoy_picking::endpoints::LatencyEstimator;
use convoy_runtime::clock;
use convoy_serving::{pools::PublishedPools, working_sets::PoolWorkingSets};
use convoy_supervision::{ChildSpec, RestartPolicy};
use tokio::time::{MissedTickBehavior, interval};

/// The time between two fits, which is shorter than most prefills.
const FIT_INTERVAL: Duration = Duration::from_millis(100);

/// The worker as a supervisor's child. Its name is a metric label value, kept for compatibility.
pub(crate) fn latency_estimator(pools: PublishedPools) -> ChildSpec {
    ChildSpec::worker("speed-keeper", RestartPolicy::ESSENTIAL, move || run(pools.clone()))
}

async fn run(pools: PublishedPools) {
    let (mut estimators, mut ticks) =
        (BTreeMap::<String, (LatencyEstimator, PoolWorkingSets)>::new(), interval(FIT_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut previous = std::mem::take(&mut estimators);
        for pool in pools.load().served().iter().map(|pool| &pool.service) {
            let (name, mut estimator) = match previous.remove_entry(&pool.name) {
                Some((name, (estimator, working_sets))) => {
                    // The pool may have been removed and created again since the last tick.
                    if !working_sets.is_same(&pool.working_sets) {
                        working_sets.reject_all(clock::now());
                    }
                    (name, estimator)
                }
                None => (pool.name.clone(), LatencyEstimator::default()),
            };
            let current = estimator.update(pool.view.load().observed(), clock::now());
            if current != pool.latency.load() {
                pool.latency.store(current);
            }
            pool.update_working_sets(clock::now());
            estimators.insert(name, (estimator, pool.working_sets.clone()));
        }
        // Nothing would release the held requests of a pool that is gone.
        for (_, working_sets) in previous.into_values() {
            working_sets.reject_all(clock::now());
        }
    }
}
