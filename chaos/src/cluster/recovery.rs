//! When an installation has got over a fault.

use std::{collections::BTreeMap, time::Duration};

use convoy_proto::admin::StatusReport;
use k8s_openapi::api::core::v1::Pod;
use tokio::time::sleep;

use super::{InstallationError, InstalledPicker, LOOK_INTERVAL};

/// For pods to be replaced and ready: each takes its time to stop, and images may have to be fetched.
const READY_TIMEOUT: Duration = Duration::from_mins(10);

/// For replicas to agree once they are ready.
const AGREE_TIMEOUT: Duration = Duration::from_mins(2);

/// Entries that a replica may lag behind while requests run.
const LAG_MAX: u64 = 100;

impl InstalledPicker {
    /// Waits until every replica runs and is ready.
    pub(super) async fn until_whole(&self) -> Result<(), InstallationError> {
        self.until("the replicas were not ready again", async || {
            let updated = self.workload.updated(&self.client, &self.namespace).await?;
            let (ready, all) = self.ready(&self.workload.selector).await?;
            let is_whole = updated == Some(ready) && ready == all;
            Ok((!is_whole).then(|| format!("{ready} of {all} pods are ready")))
        })
        .await
    }

    /// Waits until so many model servers are ready.
    pub(super) async fn until_served(
        &self,
        selector: &str,
        servers: usize,
    ) -> Result<(), InstallationError> {
        self.until("the model servers were not ready again", async || {
            let (ready, _) = self.ready(selector).await?;
            Ok((ready < servers).then(|| format!("{ready} of {servers} are ready")))
        })
        .await
    }

    /// How many of the pods that `selector` selects are ready, and how many there are.
    pub(super) async fn ready(&self, selector: &str) -> Result<(usize, usize), InstallationError> {
        let pods = self.pods(selector).await?;
        Ok((pods.iter().filter(|pod| is_ready(pod)).count(), pods.len()))
    }

    /// Looks once a second until nothing is `missing`. An API server that does not answer is asked again.
    async fn until(
        &self,
        what: &'static str,
        missing: impl AsyncFn() -> Result<Option<String>, InstallationError>,
    ) -> Result<(), InstallationError> {
        let mut state = String::new();
        for _ in 0..READY_TIMEOUT.as_secs() {
            sleep(LOOK_INTERVAL).await;
            match missing().await {
                Ok(None) => return Ok(()),
                Ok(Some(found)) => state = found,
                Err(error) => state = convoy_system::chain(&error),
            }
        }
        Err(InstallationError::TooLate { what, within: READY_TIMEOUT, state })
    }

    /// Waits until all replicas are in one cluster and have equal indexes.
    pub(super) async fn until_agreed(&self) -> Result<(), InstallationError> {
        let mut state = String::new();
        for _ in 0..AGREE_TIMEOUT.as_secs() {
            let (mut reports, mut silent) = (Vec::new(), Vec::new());
            let pods = self.pods(&self.workload.selector).await;
            silent.extend(pods.as_ref().err().map(|error| convoy_system::chain(error)));
            for pod in pods.into_iter().flatten() {
                let name = pod.metadata.name.unwrap_or_default();
                match self.status(&name).await {
                    Ok(report) => reports.push(report),
                    Err(why) => silent.push(format!("{name}: {why}")),
                }
            }
            differ(&reports)?;
            if silent.is_empty() && agree(&reports) {
                return Ok(());
            }
            let attention = reports.iter().flat_map(|report| report.attention.iter().cloned());
            state = silent.into_iter().chain(attention).collect::<Vec<_>>().join("; ");
            sleep(LOOK_INTERVAL).await;
        }
        let what = "the replicas did not agree";
        Err(InstallationError::TooLate { what, within: AGREE_TIMEOUT, state })
    }
}

fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Finds replicas with different indexes at the same entry.
fn differ(reports: &[StatusReport]) -> Result<(), InstallationError> {
    let mut seen = BTreeMap::new();
    for StatusReport { replica, cluster, .. } in reports {
        let (Some(generation), Some(digest)) = (&cluster.generation, &cluster.digest) else {
            continue;
        };
        let (other, known) = seen.entry((generation, cluster.applied)).or_insert((replica, digest));
        if *known != digest {
            let (one, other, applied) = (replica.clone(), String::clone(other), cluster.applied);
            return Err(InstallationError::Differ { one, other, applied });
        }
    }
    Ok(())
}

/// Whether replicas are in one cluster, and none lags. Requests may run, so their last entries need not be equal.
fn agree(reports: &[StatusReport]) -> bool {
    let Some(first) = reports.first() else { return false };
    let committed = reports.iter().map(|report| report.cluster.committed).max().unwrap_or(0);
    reports.iter().all(|report| {
        let (cluster, first) = (&report.cluster, &first.cluster);
        let alive = cluster.replicas.iter().filter(|replica| replica.alive).count();
        report.ready
            && cluster.leader.is_some()
            && (&cluster.leader, &cluster.generation) == (&first.leader, &first.generation)
            && alive.max(1) == reports.len()
            && committed.saturating_sub(cluster.applied) <= LAG_MAX
            && report.problems.iter().all(|problem| problem.kind != "digests-differ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use convoy_proto::admin::{ClusterStatus, ProblemStatus, ReplicaStatus};

    fn report(leader: &str, alive: usize) -> StatusReport {
        let replica = |number: usize| ReplicaStatus {
            name: number.to_string(),
            address: None,
            id: None,
            voter: true,
            alive: number < alive,
            last: None,
            digest: None,
        };
        let cluster = ClusterStatus {
            leader: Some(leader.to_owned()),
            generation: Some("1-a".to_owned()),
            replicas: (0..2).map(replica).collect(),
            ..ClusterStatus::default()
        };
        StatusReport { ready: true, cluster, ..StatusReport::default() }
    }

    #[test]
    fn replicas_agree_if_they_follow_one_leader_see_each_other_and_do_not_differ() {
        assert!(agree(&[report("a", 2), report("a", 2)]));
        assert!(!agree(&[report("a", 2), report("b", 2)]));
        assert!(!agree(&[report("a", 2), report("a", 1)]));
        assert!(!agree(&[]));
        let [text, kind] = ["", "digests-differ"].map(str::to_owned);
        let (effect, next) = (text.clone(), text.clone());
        let mut differs = report("a", 2);
        differs.problems.push(ProblemStatus {
            kind,
            what: text,
            effect,
            next,
            consequences: Vec::new(),
        });
        assert!(!agree(&[report("a", 2), differs]));
        let mut lags = report("a", 2);
        lags.cluster.committed = LAG_MAX + 1;
        assert!(!agree(&[report("a", 2), lags]));
    }

    #[test]
    fn indexes_that_differ_at_one_entry_are_found() {
        let with = |applied: u64, digest: &str| {
            let mut report = report("a", 2);
            (report.cluster.applied, report.cluster.digest) = (applied, Some(digest.to_owned()));
            report
        };
        differ(&[with(7, "x"), with(7, "x"), with(8, "y")]).unwrap();
        let found = differ(&[with(7, "x"), with(8, "y"), with(7, "z")]).unwrap_err();
        assert!(found.to_string().contains("the same 7 entries"), "{found}");
    }
}
