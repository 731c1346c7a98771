//! The scenario of a run: what happens in addition to the basic faults.
//!
//! The scenario is computed from the seed instead of being drawn, so that adding one does not
//! change the runs of other seeds.

use std::{ops::Range, time::Duration};

use super::{
    REPLICAS_MAX,
    faults::{OperatorMistake, SimulatedFault},
    release::{AFTER_ROLLOUT, BEFORE_ROLLOUT, Release},
};

/// The seeds whose runs test routing, with odd clients and servers instead of the basic faults.
pub const ROUTING_SEEDS: Range<u64> = 9_000_000_000..10_000_000_000;

/// Whether an operator makes mistakes in the run of `seed`.
pub fn has_mistakes(seed: u64) -> bool {
    !ROUTING_SEEDS.contains(&seed)
        && matches!(Scenario::for_seed(seed, false), Scenario::Mistakes | Scenario::Reconfigured)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    Basic,
    /// The number of replicas changes.
    Scaled,
    /// Hosts freeze for a while.
    Frozen,
    /// All replicas start on the previous release, and each restart picks one of the two releases.
    RolledOut,
    /// An operator makes mistakes.
    Mistakes,
    /// An operator makes mistakes, and also changes configurations and releases.
    Reconfigured,
}

impl Scenario {
    pub(super) fn for_seed(seed: u64, has_flow_control: bool) -> Self {
        match seed % 16 {
            2 | 10 => Self::Scaled,
            // Not with flow control: queued requests on a frozen replica would outlast their TTL.
            0 | 8 if !has_flow_control => Self::Frozen,
            14 => Self::RolledOut,
            3 | 5 | 12 if seed % 64 >= 48 => Self::Reconfigured,
            3 | 5 | 12 => Self::Mistakes,
            _ => Self::Basic,
        }
    }

    /// The releases with which the replicas first start.
    pub(super) fn first_releases(self) -> &'static [Release] {
        if self == Self::RolledOut { BEFORE_ROLLOUT } else { AFTER_ROLLOUT }
    }

    /// Whether the number of replicas may change.
    pub(super) fn is_scalable(self) -> bool {
        matches!(self, Self::Scaled | Self::Mistakes | Self::Reconfigured)
    }

    /// Draws the next fault.
    pub(super) fn draw(
        self,
        random: &mut fastrand::Rng,
        replicas: usize,
        servers: usize,
    ) -> SimulatedFault {
        match self {
            Self::Scaled if random.u8(..4) == 0 => {
                SimulatedFault::Scale(random.usize(1..=REPLICAS_MAX))
            }
            Self::Frozen if random.u8(..4) == 0 => {
                let time = Duration::from_millis(random.u64(100..15_000));
                SimulatedFault::Freeze(random.usize(..replicas), time)
            }
            Self::Reconfigured if random.u8(..4) == 0 => {
                SimulatedFault::Mistake(OperatorMistake::draw_change(random, replicas))
            }
            Self::Mistakes | Self::Reconfigured if random.u8(..2) == 0 => {
                SimulatedFault::Mistake(OperatorMistake::draw(random, replicas))
            }
            Self::Basic
            | Self::Scaled
            | Self::Frozen
            | Self::RolledOut
            | Self::Mistakes
            | Self::Reconfigured => SimulatedFault::draw(random, replicas, servers),
        }
    }
}
