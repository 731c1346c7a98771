//! The invariants that must hold under faults, and the checker that a simulation reports to.
//!
//! To add one, give it a row in [`ALL`] and in `docs/chaos.md`, call its check from [`Checker`],
//! and add an `InjectedBug` that violates it.

mod attempts;
mod flow_control;
mod observations;
mod replication;
mod requests;
mod routing;

use std::time::Duration;

pub use self::{attempts::*, observations::*, routing::has_regained_traffic};

/// The id and the statement of every invariant, as in `docs/chaos.md`.
#[rustfmt::skip]
pub const ALL: [(&str, &str); 24] = [
    ("A2", "A replica keeps picking while there is an endpoint, whatever happens to disks and other replicas"),
    ("A3", "Every request from a gateway gets exactly one reply, and its body back unchanged"),
    ("C1", "Replicas that have applied the same Raft log index hold the same prefix index"),
    ("C2", "Within a generation, no committed entry is lost while a majority of disks survives, even if all replicas restart at once"),
    ("C3", "The prefix index never exceeds its configured size, on any replica"),
    ("C4", "Every replica's prefix index has exactly the endpoints of the pool, up to 4,096"),
    ("C5", "After faults, every replica knows where all replicas sent their prompts"),
    ("C6", "After faults, all replicas form one cluster again without an operator. A replica without peers becomes leader within five seconds"),
    ("C7", "A rolling restart, a rollback or scaling loses nothing from the prefix index"),
    ("C8", "When the network partitions three replicas, at most one side has a leader, even after one of them was down for long"),
    ("F1", "With flow control, no request overtakes one of higher priority, whichever replicas they are queued on"),
    ("F2", "With `round-robin-fairness-policy`, tenants get equal shares of a saturated pool, however their requests are spread over replicas"),
    ("F3", "With flow control, connected replicas do not exceed the pool's capacity"),
    ("F4", "With flow control, replicas that are partitioned from others use no more than their share of the pool's capacity"),
    ("F5", "With flow control, no request stays queued while its replicas leave part of their share unused"),
    ("G1", "A stale load counts as unknown"),
    ("G2", "When faults stop, every replica soon knows the load of every endpoint"),
    ("J1", "No request queues for long at one server while a healthy one that could respond as soon is idle"),
    ("J2", "A server that fails, rejects, hangs or is slow loses its traffic within seconds, on all replicas, and regains it after it heals"),
    ("J3", "A cached prompt counts as its actual number of tokens, even after `blockSizeTokens` changes"),
    ("J4", "One client's requests, however odd, do not change where other clients' requests go, beyond the load that they cause"),
    ("P1", "A picked endpoint is in the pool, and ready"),
    ("S2", "Prompt text is neither stored nor sent to other replicas"),
    ("S3", "No fault and no input ends a process"),
];

/// The invariants that [`check_routing`] checks.
pub const ROUTING: [&str; 3] = ["J1", "J2", "J4"];

/// The result of checking one invariant. The error describes the violation.
type Check = Result<(), String>;

/// The id of the first violated invariant, and a description of the violation.
pub type Verdict = Result<(), (&'static str, String)>;

/// The replicas' settings that the invariants depend on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// The most (block, endpoint) pairs that the prefix index may hold.
    pub memberships_max: u64,
    /// A load that is older than this is stale.
    pub load_age_max: Duration,
    /// The TTL of a queued request.
    pub queue_time_max: Duration,
}

/// Checks all invariants against the observations of one simulation run.
#[derive(Debug, Default)]
pub struct Checker {
    pub limits: Limits,
    digests: replication::Digests,
    commits: replication::Commits,
    leaderless: replication::Leaderless,
    idle_capacity: flow_control::IdleCapacity,
}

impl Checker {
    pub fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Checks the reply to a request.
    pub fn on_reply(&self, reply: &Reply) -> Verdict {
        first_violation([
            ("A2", requests::rejection_is_justified(reply)),
            ("A3", requests::reply_is_well_formed(reply)),
            ("G1", requests::pick_prefers_known_load(reply, self.limits.load_age_max)),
            ("P1", requests::pick_is_in_pool(reply)),
        ])
    }

    /// Checks the state of all replicas at one moment.
    pub fn on_observation(&mut self, cluster: &ClusterObservation) -> Verdict {
        first_violation([
            ("A3", requests::queued_requests_expire(cluster, self.limits.queue_time_max)),
            ("C1", self.digests.check(cluster)),
            ("C2", self.commits.check(cluster)),
            ("C3", replication::index_is_within_limit(cluster, self.limits.memberships_max)),
            ("C6", self.leaderless.check(cluster)),
            ("F1", flow_control::priorities_hold(cluster)),
            ("F3", flow_control::capacity_holds(cluster)),
            ("F4", flow_control::partitions_keep_to_their_share(cluster)),
            ("F5", self.idle_capacity.check(cluster)),
            ("G1", requests::stale_loads_are_unknown(cluster, self.limits.load_age_max)),
            ("S3", requests::no_replica_exits(cluster)),
        ])
    }
}

/// Checks the state after all faults have ended and the replicas have had time to recover.
pub fn check_recovery(recovery: &Recovery) -> Verdict {
    first_violation([
        ("C4", replication::index_matches_pool(recovery)),
        ("C5", replication::sightings_reach_all(recovery)),
        ("C6", replication::cluster_converges(recovery)),
        ("C7", replication::rollout_keeps_index(recovery)),
        ("F2", flow_control::tenants_share_equally(recovery)),
        ("G2", requests::loads_return(recovery)),
        ("S2", requests::prompts_do_not_leak(recovery)),
    ])
}

/// Checks the invariant that an experiment tests.
pub fn check_experiment(outcome: &ExperimentOutcome) -> Verdict {
    match outcome {
        ExperimentOutcome::LargePool { listed, indexed, idle_entries } => {
            first_violation([("C4", replication::large_pool_fits(*listed, indexed, *idle_entries))])
        }
        ExperimentOutcome::RolledBack { changed } => changed.first().map_or(Ok(()), |path| {
            Err(("C7", format!("{} of a newer release was changed or removed", path.display())))
        }),
        ExperimentOutcome::Split { led_generations: count @ 2.. } => {
            Err(("C8", format!("{count} generations have a leader at once")))
        }
        ExperimentOutcome::Matched { actual, counted } if actual != counted => {
            Err(("J3", format!("a prompt of {actual} tokens counts as {counted}")))
        }
        ExperimentOutcome::Split { .. } | ExperimentOutcome::Matched { .. } => Ok(()),
    }
}

/// Checks where the requests of a run with odd clients or servers have gone so far.
pub fn check_routing(run: &RoutingObservation) -> Verdict {
    first_violation([
        ("J2", routing::traffic_follows_health(run)),
        ("J1", routing::nobody_queues_beside_an_idle_server(run)),
        ("J4", routing::odd_client_affects_nobody(run)),
    ])
}

fn first_violation<const N: usize>(checks: [(&'static str, Check); N]) -> Verdict {
    checks.into_iter().try_for_each(|(id, check)| check.map_err(|detail| (id, detail)))
}

/// Returns a violation with the formatted description unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($description:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($description)+));
        }
    };
}
use ensure;
