//! The metrics port: the page, its forms, and who may read it.

use std::time::Duration;

use convoy_serving::metrics::{PickMetrics, RequestMetrics, current, legacy};
use convoy_supervision::{ChildSpec, Policy};
use convoy_system::version::COMMIT;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};

mod exposition;
mod page;
mod page_tls;
mod readers;

pub use exposition::OlderNames;
pub use page::{PublishedPage, port};
pub use page_tls::{PageTls, PageTlsError, PageTlsFiles};
pub use readers::{PageReaders, ReadersRule};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BuildLabels {
    commit: &'static str,
    build_ref: &'static str,
}

/// The name of the build, set when an image is built; without it, that of the release.
const BUILD_REF: Option<&str> = option_env!("CONVOY_BUILD_REF");

/// Registers the metric, whose value is always 1.
pub fn register_build(registry: &mut Registry) {
    let labels = BuildLabels {
        commit: COMMIT.unwrap_or("unknown"),
        build_ref: BUILD_REF.unwrap_or(concat!("v", env!("CARGO_PKG_VERSION"))),
    };
    let help = "Which build runs.";
    for name in [None, Some("inference_extension_info")] {
        let info: Family<BuildLabels, Gauge> = Family::default();
        info.get_or_create(&labels).set(1);
        match name {
            None => current(registry, "info", help, info),
            Some(old) => legacy(registry, old, "info", help, info),
        }
    }
}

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
