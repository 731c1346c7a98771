//! Invariants about replies (A2, A3, P1), endpoint loads (G1, G2), privacy (S2) and crashes (S3).
//!
//! The ids refer to `super::ALL`. A load is an endpoint's scraped metrics, and `Recovery` is what
//! was observed after all faults had ended.

use std::time::Duration;

use super::{Check, ClusterObservation, Recovery, Reply, ReplyOutcome, ensure};

/// The status of a request that expired in the queue, or found it full.
const SATURATED: u16 = 429;

/// How long after its TTL a queued request may still await its rejection.
const EXPIRY_GRACE: Duration = Duration::from_secs(1);

/// A scrape may still be in transit when its server becomes unreachable.
const SCRAPE_GRACE: Duration = Duration::from_millis(500);

/// How soon after the faults all loads must be known. Scrapers back off to one attempt per second.
const LOADS_RETURN_WITHIN: Duration = Duration::from_secs(4);

/// A2: a request is rejected only if there is no endpoint, or the pool is saturated.
pub(super) fn rejection_is_justified(reply: &Reply) -> Check {
    let Reply { replica, candidates, pool_had_capacity, .. } = reply;
    let ReplyOutcome::Rejected(status) = reply.outcome else { return Ok(()) };
    let (endpoints, note) =
        (candidates.len(), if status == SATURATED { " and spare capacity" } else { "" });
    ensure!(
        endpoints == 0 || (status == SATURATED && !pool_had_capacity),
        "{replica} replied {status} despite {endpoints} endpoints{note}"
    );
    Ok(())
}

/// A3: the replies are either one rejection, or one pick followed by the body.
pub(super) fn reply_is_well_formed(reply: &Reply) -> Check {
    let ReplyOutcome::Malformed(detail) = &reply.outcome else { return Ok(()) };
    Err(format!("{} sent {detail}", reply.replica))
}

/// A3: a queued request gets its reply when its TTL expires, at the latest.
pub(super) fn queued_requests_expire(cluster: &ClusterObservation, ttl: Duration) -> Check {
    for replica in &cluster.replicas {
        let (name, wait) = (&replica.name, replica.longest_wait);
        ensure!(wait <= ttl + EXPIRY_GRACE, "a request has been queued on {name} for {wait:?}");
    }
    Ok(())
}

/// P1: the picked endpoint is ready and in the pool.
pub(super) fn pick_is_in_pool(reply: &Reply) -> Check {
    let Reply { replica, candidates, .. } = reply;
    let ReplyOutcome::Picked(endpoint) = reply.outcome else { return Ok(()) };
    ensure!(candidates.contains(&endpoint), "{replica} picked {endpoint}, which is not ready");
    Ok(())
}

/// G1: an endpoint that is known to be idle is preferred to one that shows no sign of life.
pub(super) fn pick_prefers_known_load(reply: &Reply, age_max: Duration) -> Check {
    let Reply { replica, outcome, unreachable_for, .. } = reply;
    ensure!(
        *unreachable_for <= age_max + SCRAPE_GRACE,
        "{replica} replied {outcome:?}, unreachable for {unreachable_for:?}, but knew other loads"
    );
    Ok(())
}

/// G1: no replica has a load for an endpoint that has been unreachable for longer than `age_max`.
pub(super) fn stale_loads_are_unknown(cluster: &ClusterObservation, age_max: Duration) -> Check {
    for replica in &cluster.replicas {
        for endpoint in replica.endpoints.iter().filter(|endpoint| endpoint.has_load) {
            let (name, address, age) = (&replica.name, endpoint.address, endpoint.unreachable_for);
            ensure!(
                age <= age_max + SCRAPE_GRACE,
                "{name} has a load for {address}, which has been unreachable for {age:?}"
            );
        }
    }
    Ok(())
}

/// G2: all loads are known again soon after the faults.
pub(super) fn loads_return(recovery: &Recovery) -> Check {
    let after = recovery.loads_known_after.ok_or("some loads stay unknown")?;
    ensure!(after <= LOADS_RETURN_WITHIN, "loads were known only after {after:?}");
    Ok(())
}

/// S2: prompt text is found neither on a disk nor on the network between replicas.
pub(super) fn prompts_do_not_leak(recovery: &Recovery) -> Check {
    recovery.leaks.first().map_or(Ok(()), |location| Err(format!("prompt text is in {location}")))
}

/// S3: no replica's supervisor gives up.
pub(super) fn no_replica_exits(cluster: &ClusterObservation) -> Check {
    for replica in &cluster.replicas {
        ensure!(!replica.has_exited, "{} has exited", replica.name);
    }
    Ok(())
}
