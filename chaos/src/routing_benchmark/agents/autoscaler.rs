//! A model of Kubernetes' horizontal pod autoscaler (HPA), as KEDA configures it for Convoy's
//! metrics.
//!
//! ```text
//! servers = max(ceil(demand / 0.7), ceil(prefill backlog / 10 s))
//! ```
//!
//! The tolerance, the stabilization window and the limit on growth are the HPA's defaults.

use std::{collections::VecDeque, time::Duration};

/// Each metric, with its target value per server.
const TARGETS: [(&str, f64); 2] =
    [("convoy_pool_demand_servers", 0.7), ("convoy_pool_prefill_backlog_seconds", 10.0)];

pub(super) const SYNC_PERIOD: Duration = Duration::from_secs(15);

/// A metric within this fraction of its target changes nothing.
const TOLERANCE: f64 = 0.1;

/// The pool shrinks only to the largest recommendation of this window.
const STABILIZATION_WINDOW: Duration = Duration::from_mins(5);

/// In one period the pool at most doubles, or grows by this many servers if that is more.
const GROWTH_MIN: usize = 4;

/// The time from a server's creation until it is ready.
const START_TIME: Duration = Duration::from_mins(3);

const SERVERS_MAX: u8 = u8::MAX;

#[derive(Debug)]
pub(super) struct Autoscaler {
    /// When each server is or was ready, earliest first.
    ready_at: Vec<Duration>,
    recommendations: VecDeque<(Duration, usize)>,
    has_seen_metrics: bool,
}

impl Autoscaler {
    pub(super) fn new(servers: usize) -> Self {
        Self {
            ready_at: vec![Duration::ZERO; servers],
            recommendations: [(Duration::ZERO, servers)].into(),
            has_seen_metrics: false,
        }
    }

    pub(super) fn ready_servers(&self, now: Duration) -> usize {
        self.ready_at.partition_point(|&ready_at| ready_at <= now)
    }

    /// Creates or deletes servers according to a replica's `/metrics`. A metric that is missing
    /// from the start is an error, and one that disappears later stops the scaling meanwhile.
    pub(super) fn sync(&mut self, metrics: &str, now: Duration) -> Result<(), String> {
        let (current, mut wanted) = (self.ready_at.len(), 1);
        for (name, target) in TARGETS {
            match metric_sum(metrics, name) {
                Some(value) => wanted = wanted.max(recommend(value / target, current)),
                None if self.has_seen_metrics => return Ok(()),
                None => return Err(format!("--autoscale needs {name}, which no replica exports")),
            }
        }
        self.has_seen_metrics = true;
        self.recommendations.retain(|&(at, _)| at + STABILIZATION_WINDOW > now);
        self.recommendations.push_back((now, wanted));
        let servers = if wanted > current {
            wanted.min(current + current.max(GROWTH_MIN))
        } else {
            self.recommendations.iter().map(|&(_, it)| it).fold(wanted, usize::max).min(current)
        };
        self.ready_at.resize(servers, now + START_TIME);
        Ok(())
    }
}

/// The number of servers for a metric that is `needed` times its target per server.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "the numbers are from 0 to 255"
)]
fn recommend(needed: f64, current: usize) -> usize {
    if (needed / current as f64 - 1.0).abs() <= TOLERANCE {
        current
    } else {
        needed.ceil().clamp(0.0, SERVERS_MAX.into()) as usize
    }
}

/// The sum of the series called `name` in Prometheus text format. A name with labels selects one.
pub(super) fn metric_sum(metrics: &str, name: &str) -> Option<f64> {
    let value = |line: &str| {
        let rest = line.strip_prefix(name).filter(|rest| rest.starts_with(['{', ' ']))?;
        rest.rsplit(' ').next()?.parse::<f64>().ok()
    };
    metrics.lines().filter_map(value).reduce(|sum, value| sum + value)
}
