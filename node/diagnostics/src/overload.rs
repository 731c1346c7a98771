//! Detects a pool whose conversations do not fit its KV caches, and says how many servers it lacks.
//!
//! This module is pure, and time passes in the watcher's rounds of four seconds. Its inputs are
//! gossiped, so all replicas report the same. Traffic that does not reuse its prompts, such as chats,
//! has no working set to protect; a full cache is then a finding about its endpoint.

use convoy_picking::endpoints::WorkingSetModel;
use convoy_serving::working_sets::PoolDemand;

use crate::findings::{Finding, kinds};

/// The demand per server at which the recipe in `deploy/recipes/keda` keeps a pool.
const DEMAND_TARGET: f64 = 0.7;

/// A pool is overloaded above a demand of 1 per server, and then remains so above this one.
const RECOVERED_RATIO: f64 = 0.9;

/// A condition is reported once it has held in this many rounds, ...
const ONSET_ROUNDS: u32 = 3;

/// ... and until it has been absent from this many consecutive ones.
const RECOVERY_ROUNDS: u32 = 5;

/// The overload detector of one pool.
#[derive(Debug, Default)]
pub(crate) struct OverloadDetector {
    thrashing: Debounced,
    overloaded: Debounced,
}

impl OverloadDetector {
    /// Returns this round's findings. With `has_admission`, the pool has `working-set-admission`.
    pub(crate) fn evaluate(
        &mut self,
        model: &WorkingSetModel,
        demand: &PoolDemand,
        has_admission: bool,
    ) -> Vec<Finding> {
        if demand.ready_servers == 0 {
            // A pool without servers has a finding of its own.
            *self = Self::default();
            return Vec::new();
        }
        let ratio_max = if self.overloaded.is_reported() { RECOVERED_RATIO } else { 1.0 };
        let is_overloaded =
            demand.held.requests > 0 || (model.reuse > 0.0 && demand.ratio() > ratio_max);
        self.overloaded.update(is_overloaded);
        if has_admission {
            self.thrashing = Debounced::default();
        } else {
            self.thrashing.update(model.is_thrashing);
        }
        let overloaded = || if is_overloaded { overloaded(demand) } else { recovering(demand) };
        let thrashing = self.thrashing.is_reported().then(thrashing);
        thrashing.into_iter().chain(self.overloaded.is_reported().then(overloaded)).collect()
    }
}

/// A condition with hysteresis in time, so that one that comes and goes is reported steadily.
#[derive(Debug, Default)]
struct Debounced {
    present_rounds: u32,
    absent_rounds: u32,
}

impl Debounced {
    fn update(&mut self, is_present: bool) {
        if is_present {
            let present_rounds = self.present_rounds.saturating_add(1);
            *self = Self { present_rounds, absent_rounds: 0 };
        } else if self.absent_rounds + 1 < RECOVERY_ROUNDS {
            self.absent_rounds += 1;
        } else {
            *self = Self::default();
        }
    }

    fn is_reported(&self) -> bool {
        self.present_rounds >= ONSET_ROUNDS
    }
}

fn thrashing() -> Finding {
    kinds::THRASHING.finding(
        "the KV caches thrash without working-set-admission: conversations are evicted before they return",
    )
}

fn recovering(demand: &PoolDemand) -> Finding {
    let percent = demand.ratio() * 100.0;
    kinds::OVERLOADED.finding(format!(
        "was overloaded seconds ago; demand is now {percent:.0}% of the KV caches"
    ))
}

#[expect(clippy::cast_precision_loss, reason = "thousands of servers at most")]
fn overloaded(demand: &PoolDemand) -> Finding {
    let missing = ((demand.servers / DEMAND_TARGET).ceil() - demand.ready_servers as f64).max(1.0);
    let servers = if missing > 1.0 { "servers" } else { "server" };
    let held = match demand.held.requests {
        0 => String::new(),
        1 => ", and 1 request is held".to_owned(),
        requests => format!(", and {requests} requests are held"),
    };
    let percent = demand.ratio() * 100.0;
    kinds::OVERLOADED.finding(format!(
        "overloaded: needs about {missing:.0} more {servers}; demand is {percent:.0}% of the KV caches{held}"
    ))
}

#[cfg(test)]
mod tests;
