//! Replicas ask each other for a short report, so that each can show the whole cluster.
//!
//! The question goes over the links, beside those of the log, and begins as none of them does. A replica of a version
//! without reports refuses it.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use convoy_raft::{
    cluster::ClusterView,
    transport::{Destination, LinkError},
};
use futures_util::future::{BoxFuture, join_all};

use crate::links::ReplicaNetwork;

/// Messages of the log begin with their format, a small number. A topic may follow this.
const QUESTION: &[u8] = b"\xffreport";

/// For the answers of all other replicas.
const ANSWERS_TIMEOUT: Duration = Duration::from_millis(800);

/// Makes this replica's report on a topic; none while it stops, or if it does not know the topic.
pub type ReportSource = Arc<dyn Fn(&[u8]) -> Option<Bytes> + Send + Sync>;

/// Where this replica's report comes from, once it has started.
#[derive(Default)]
pub(super) struct OwnReport(OnceLock<ReportSource>);

impl OwnReport {
    pub(super) fn set(&self, source: ReportSource) {
        let is_first = self.0.set(source).is_ok();
        debug_assert!(is_first, "there is one report");
    }

    /// The answer, if `question` asks for the report.
    pub(super) fn answer(
        &self,
        question: &Bytes,
    ) -> Option<BoxFuture<'static, Result<Bytes, LinkError>>> {
        let topic = question.strip_prefix(QUESTION)?.to_vec();
        let source = self.0.get().cloned();
        Some(Box::pin(async move {
            let source = source.ok_or(LinkError::Closed)?;
            // A large pool takes some milliseconds.
            let made = tokio::task::spawn_blocking(move || source(&topic)).await;
            made.ok().flatten().ok_or(LinkError::Closed)
        }))
    }
}

/// The reports of the other replicas in `view` that answer in time. One that has left the log may still say why.
pub(super) async fn ask(
    links: &dyn ReplicaNetwork,
    view: &ClusterView,
    topic: &[u8],
) -> Vec<Bytes> {
    let own = links.origin().name;
    let others = view.replicas.iter().filter(|replica| replica.name != own);
    let asked = others.filter_map(|replica| {
        let to =
            Destination { address: replica.address.clone()?, name: Some(replica.name.clone()) };
        Some(links.call(&to, [QUESTION, topic].concat().into(), ANSWERS_TIMEOUT))
    });
    join_all(asked).await.into_iter().filter_map(Result::ok).collect()
}

impl fmt::Debug for OwnReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnReport").finish_non_exhaustive()
    }
}
