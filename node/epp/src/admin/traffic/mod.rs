//! How requests went in the last twenty seconds, on all replicas, and which problems follow from that.
//!
//! All of it is pure, and time passes in looks. At each one a replica [records](TrafficJudge::record) what it has counted,
//! and [judges](TrafficJudge::judge) the sum of its own window and those of the others.

mod endpoint;

mod gateways;

mod sums;

mod metrics;

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    time::Duration,
};

use convoy_picking::endpoints::{AnswerSum, View};
use convoy_proto::admin::TrafficFigures;
use serde::{Deserialize, Serialize};

use self::{
    endpoint::{EndpointHistory, EndpointPeers},
    gateways::UsualTraffic,
};
pub(super) use self::{metrics::EndpointTrafficMetrics, sums::TrafficSums};
use super::attention::Problem;

/// Between two looks.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(4);

/// Looks in a window. What begins has filled the window of every replica within half a minute.
const WINDOW_LOOKS: usize = 5;

/// What was counted within some looks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TrafficWindow {
    endpoints: BTreeMap<SocketAddr, TrafficSums>,
    gateways: TrafficSums,
}

/// What a look has found.
#[derive(Debug, Default)]
pub(super) struct TrafficFindings {
    pub(super) pool: TrafficFigures,
    pub(super) endpoints: BTreeMap<SocketAddr, TrafficFigures>,
    /// One at most for each endpoint.
    pub(super) of_endpoints: BTreeMap<SocketAddr, Problem>,
    pub(super) of_gateways: Vec<Problem>,
    /// Gateways do not say which endpoint served.
    pub(super) is_unconfirmed: bool,
}

/// What is kept from one look to the next.
#[derive(Debug, Default)]
pub(super) struct TrafficJudge {
    /// What each of the last looks found added.
    looks: VecDeque<TrafficWindow>,
    endpoints: BTreeMap<SocketAddr, EndpointHistory>,
    faults: TrafficSums,
    usual: UsualTraffic,
}

impl TrafficJudge {
    /// Takes what was counted at the endpoints of `view`, and all `faults` of gateways. Returns this replica's window.
    pub(super) fn record(&mut self, view: &View, faults: TrafficSums) -> TrafficWindow {
        let mut added =
            TrafficWindow { gateways: faults.minus(&self.faults), ..TrafficWindow::default() };
        self.faults = faults;
        let mut known = std::mem::take(&mut self.endpoints);
        for member in &view.members {
            let address = member.endpoint.key.address;
            if self.endpoints.contains_key(&address) {
                continue;
            }
            let mut history =
                known.remove(&address).unwrap_or_else(|| EndpointHistory::new(member));
            if history.begins_anew(member) {
                for look in &mut self.looks {
                    look.endpoints.remove(&address);
                }
            }
            added.endpoints.insert(address, history.record(member));
            self.endpoints.insert(address, history);
        }
        added.endpoints.retain(|_, sums| sums.0.iter().any(|sum| 0 < *sum));
        self.looks.truncate(WINDOW_LOOKS - 1);
        // What the first look finds may be of any age.
        self.looks.push_front(if self.looks.is_empty() { TrafficWindow::default() } else { added });
        TrafficWindow::sum(&self.looks)
    }

    /// Judges the `window` of all replicas. With `may_pile_up`, the scorers can prefer a queue to an idle endpoint.
    pub(super) fn judge(
        &mut self,
        view: &View,
        window: &TrafficWindow,
        may_pile_up: bool,
    ) -> TrafficFindings {
        let (mut pool, none) = (TrafficSums::default(), TrafficSums::default());
        for sums in window.endpoints.values() {
            pool.add(sums);
        }
        let has_idle = may_pile_up && view.members.iter().any(endpoint::is_idle);
        let of_endpoints = view.members.iter().filter_map(|member| {
            let address = member.endpoint.key.address;
            let own = window.endpoints.get(&address).unwrap_or(&none);
            let peers = EndpointPeers { sums: pool.minus(own), has_idle };
            Some((address, self.endpoints.get_mut(&address)?.judge(member, own, &peers)?))
        });
        TrafficFindings {
            pool: pool.figures(),
            endpoints: window.endpoints.iter().map(|(at, sums)| (*at, sums.figures())).collect(),
            of_endpoints: of_endpoints.collect(),
            of_gateways: self.usual.judge(window, &pool),
            is_unconfirmed: pool.responses() < 2 * pool.of(AnswerSum::Unconfirmed),
        }
    }
}

impl TrafficWindow {
    pub(super) fn sum<'w>(windows: impl IntoIterator<Item = &'w Self>) -> Self {
        let mut all = Self::default();
        for window in windows {
            all.gateways.add(&window.gateways);
            for (address, sums) in &window.endpoints {
                all.endpoints.entry(*address).or_default().add(sums);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests;
