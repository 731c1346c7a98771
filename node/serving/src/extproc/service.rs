//! What all serving threads share: settings, published state and counters.

use std::time::Duration;

use convoy_picking::config::Checked;

use super::{observation::ResponseObservation, recent_picks::RecentPicks};
use crate::{
    bounds::Bounds,
    metrics::{PickMetrics, RequestMetrics, StreamMetrics},
    prefix::Prefixes,
    published::{PublishedModels, PublishedPolicies, PublishedSpeeds, PublishedView},
    queue::RequestQueue,
    spans::Traces,
    tenants::TenantAccounts,
};

/// Settings, published state and counters, of which there is one for the process.
#[derive(Debug)]
pub struct Service {
    pub view: PublishedView,
    /// How fast the pool's engines are.
    pub speeds: PublishedSpeeds,
    /// The configuration, with its plugins.
    pub config: Checked,
    /// Priorities and rewrites of models.
    pub policies: PublishedPolicies,
    /// The prefix index; `None` if no plugin uses it.
    pub prefixes: Option<Prefixes>,
    pub behaviour: Behaviour,
    /// Where requests wait while the pool is full; `None` if they do not.
    pub queue: Option<RequestQueue>,
    /// What tenants have used; `None` if they have no limits.
    pub tenants: Option<TenantAccounts>,
    /// The pool's models, for clients that ask; `None` if their requests go to model servers.
    pub models: Option<PublishedModels>,
    pub bounds: Bounds,
    pub streams: StreamMetrics,
    pub picks: PickMetrics,
    /// The last picks, for the admin port.
    pub recent_picks: RecentPicks,
    pub requests: RequestMetrics,
    /// `None`: no request is traced.
    pub traces: Option<Traces>,
}

/// How exchanges are served.
#[derive(Clone, Copy, Debug)]
pub struct Behaviour {
    /// Older samples are unknown.
    pub load_age_max: Duration,
    pub observation: ResponseObservation,
    /// A request that is not whole so long after its first message is refused.
    pub request_deadline: Duration,
    /// Whether a gateway may confine a request to a subset of the endpoints.
    pub apply_subset: bool,
    /// Whether the gateway is sent each candidate's score.
    pub emit_scores: bool,
    /// Whether a response header names the endpoint that served, for conformance tests.
    pub report_served: bool,
}

impl Service {
    /// Accounts for a stream whose held bodies grew or shrank from `before` to `after` bytes; false if
    /// all streams together hold too much.
    pub fn held(&self, before: usize, after: usize) -> bool {
        if before == after {
            return true;
        }
        self.streams.held(before, after);
        self.bounds.held(before, after)
    }
}
