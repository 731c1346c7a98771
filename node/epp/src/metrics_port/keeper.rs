//! The series keeper: collects the series that serving threads have made, so that they do not pile up when no
//! scraper comes.
//!
//! Owns: nothing.
//! Receives: its own ticks.
//! Publishes: the collected series, to the metrics page.
//! Restarts: without a loss; new series wait in their channel.

use std::time::Duration;

use convoy_serving::metrics::{PickMetrics, RequestMetrics};
use convoy_supervision::{ChildSpec, Policy};
use ractor::{Actor, ActorProcessingErr, ActorRef};

/// New series are few, and thousands may wait.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
struct Keeper;

/// Time to collect.
#[derive(Debug)]
struct KeeperTick;

impl Actor for Keeper {
    type Msg = KeeperTick;
    type State = (PickMetrics, RequestMetrics);
    type Arguments = (PickMetrics, RequestMetrics);

    async fn pre_start(
        &self,
        myself: ActorRef<KeeperTick>,
        kept: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        myself.send_interval(COLLECT_INTERVAL, || KeeperTick);
        Ok(kept)
    }

    async fn handle(
        &self,
        _myself: ActorRef<KeeperTick>,
        KeeperTick: KeeperTick,
        (picks, requests): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        picks.collect_series();
        requests.collect_series();
        Ok(())
    }
}

/// The keeper as a supervisor's child.
pub fn keeper(picks: PickMetrics, requests: RequestMetrics) -> ChildSpec {
    ChildSpec::actor("series-keeper", Policy::ESSENTIAL, Keeper, (picks, requests), |_| {})
}
