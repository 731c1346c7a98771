//! The source: follows every kind that matters to one pool, or to several, and tells what changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
};

use convoy_picking::policies::Policies;
use futures_util::future::join_all;
use kube::Client;
use tokio::sync::{mpsc, watch};

use crate::{
    objects::{InferencePool, Kind, KindGroup, Pod},
    policies::{POLICY_KINDS, PolicyIndex, PolicyObject},
    pool::PoolIndex,
    pools,
    updates::{FailingWatches, UPDATES_WAITING_MAX},
    watch::{Update, Watched, follow},
};

pub use crate::{policies::PoolIdentity, updates::WatchUpdate, watch::WatchFailure};

impl SourceSettings {
    /// The kinds that are followed.
    pub fn kinds(&self) -> Vec<Kind> {
        let group = match &self.endpoints {
            PodChoice::Pool(PoolIdentity { group, .. }) | PodChoice::Pools { group, .. } => group,
            PodChoice::Selector { .. } => return vec![Kind::Pod],
        };
        [Kind::Pod, group.pool_kind()].into_iter().chain(POLICY_KINDS).collect()
    }
}

/// Follows what `settings` names for ever. `tell` is called with each change, in order.
pub async fn run(client: Client, settings: SourceSettings, tell: impl FnMut(WatchUpdate)) {
    if let PodChoice::Pools { group, labels } = settings.endpoints {
        return pools::run(client, settings.namespace, group, labels, tell).await;
    }
    let (heard, mut updates) = mpsc::channel(UPDATES_WAITING_MAX);
    let (selector, selected) = watch::channel(None);
    let mut state = WatchedPool::new(&settings, selector, tell);
    let keep = async {
        while let Some(update) = updates.recv().await {
            state.on(update);
        }
    };
    let SourceSettings { namespace, endpoints } = settings;
    let pods = follow_pods(client.clone(), namespace.clone(), selected, heard.clone());
    let PodChoice::Pool(pool) = endpoints else {
        tokio::join!(pods, keep);
        return;
    };
    let kind = pool.group.pool_kind();
    let name = Some(pool.name);
    let watched = Watched { kind, namespace: namespace.clone(), labels: None, name };
    let pools = follow(client.clone(), watched, InferencePool::read, heard.clone(), Heard::Pool);
    let policies = POLICY_KINDS.map(|kind| {
        let watched = Watched { kind, namespace: namespace.clone(), labels: None, name: None };
        follow(client.clone(), watched, PolicyObject::read, heard.clone(), Heard::Policy)
    });
    tokio::join!(pods, pools, join_all(policies), keep);
}

/// Follows the pods that carry the pool's labels. When the pool selects others, they are listed afresh.
async fn follow_pods(
    client: Client,
    namespace: String,
    mut selector: watch::Receiver<Option<String>>,
    heard: mpsc::Sender<Heard>,
) {
    loop {
        let labels = selector.borrow_and_update().clone();
        let followed = async {
            if labels.is_none() {
                return pending().await;
            }
            let kind = Kind::Pod;
            let watched = Watched { kind, namespace: namespace.clone(), labels, name: None };
            let wrap = |_, update| Heard::Pods(update);
            follow(client.clone(), watched, |_, object| Pod::read(object), heard.clone(), wrap)
                .await;
        };
        tokio::select! {
            () = followed => {}
            changed = selector.changed() => if changed.is_err() { return },
        }
    }
}

/// What is followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceSettings {
    pub namespace: String,
    pub endpoints: PodChoice,
}

/// What selects the pods that serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodChoice {
    /// An `InferencePool`. Objectives and rewrites that name it are followed, too.
    Pool(PoolIdentity),
    /// Every `InferencePool` that carries `labels`, each for its own pods.
    Pools { group: KindGroup, labels: String },
    /// The settings: there is no pool object, and so no objective or rewrite.
    Selector {
        /// Any label selector that the API server understands.
        labels: String,
        ports: Vec<u16>,
    },
}

/// What the watches send to [`WatchedPool`].
#[derive(Debug)]
pub(crate) enum Heard {
    Pool(Kind, Update<InferencePool>),
    Pods(Update<Pod>),
    Policy(Kind, Update<PolicyObject>),
}

/// Everything that the watches have reported. It does no I/O, and calls `tell` with each change.
pub(crate) struct WatchedPool<T> {
    pool: PoolIndex,
    identity: PoolIdentity,
    /// The pool's own labels. A pool that is gone leaves those that it had.
    labels: BTreeMap<String, String>,
    policies: PolicyIndex,
    /// `None` until they were told.
    in_force: Option<Policies>,
    /// The kinds whose objects nobody has answered for yet. Until all are, what was in force before goes on.
    policies_awaited: BTreeSet<Kind>,
    /// The labels by which pods are followed.
    selector: watch::Sender<Option<String>>,
    /// Whether pods were listed since the pool last selected others.
    pods_listed: bool,
    synced: bool,
    missing_told: bool,
    failing: FailingWatches,
    tell: T,
}

impl<T: FnMut(WatchUpdate)> WatchedPool<T> {
    pub(crate) fn new(
        settings: &SourceSettings,
        selector: watch::Sender<Option<String>>,
        tell: T,
    ) -> Self {
        let mut pool = PoolIndex::new(settings.namespace.clone());
        let identity = match &settings.endpoints {
            PodChoice::Pool(identity) => identity.clone(),
            PodChoice::Pools { group, .. } => PoolIdentity { group: *group, name: String::new() },
            PodChoice::Selector { labels, ports } => {
                // The server selects. No pod is known yet, so the event says nothing.
                let selected = InferencePool { ports: ports.clone(), ..InferencePool::default() };
                let _ = pool.set_pool(Some(selected));
                selector.send_replace(Some(labels.clone()));
                PoolIdentity { group: KindGroup::Networking, name: String::new() }
            }
        };
        Self {
            pool,
            identity,
            labels: BTreeMap::new(),
            policies: PolicyIndex::default(),
            in_force: None,
            policies_awaited: POLICY_KINDS.into(),
            selector,
            pods_listed: false,
            synced: false,
            missing_told: false,
            failing: FailingWatches::default(),
            tell,
        }
    }

    /// Takes in what a watch heard, and tells what follows from it.
    pub(crate) fn on(&mut self, heard: Heard) {
        match heard {
            Heard::Pool(kind, update) => self.on_pool(kind, update),
            Heard::Pods(update) => self.on_pods(update),
            Heard::Policy(kind, update) => self.on_policy(kind, update),
        }
    }

    fn on_pool(&mut self, kind: Kind, update: Update<InferencePool>) {
        let pool = match update {
            Update::Failed(failure) => return self.on_failure(kind, failure),
            Update::Watching => return self.on_watching(kind),
            Update::Listed(pools) => pools.into_iter().next(),
            Update::Applied(pool) => Some(pool),
            Update::Deleted(_) => None,
        };
        if pool.is_none() && !std::mem::replace(&mut self.missing_told, true) {
            (self.tell)(WatchUpdate::PoolMissing);
        }
        if pool.is_some() {
            self.missing_told = false;
        }
        if let Some(pool) = &pool {
            self.labels.clone_from(&pool.labels);
        }
        let selector = pool.as_ref().map(InferencePool::label_selector);
        if let Some(event) = self.pool.set_pool(pool) {
            (self.tell)(WatchUpdate::Pool(event));
        }
        let changes = |known: &mut Option<String>| {
            let changes = selector.is_some() && *known != selector;
            if changes {
                known.clone_from(&selector);
            }
            changes
        };
        if self.selector.send_if_modified(changes) {
            self.pods_listed = false;
        }
        self.publish_policies();
        self.check_synced();
    }

    fn on_pods(&mut self, update: Update<Pod>) {
        let events = match update {
            Update::Failed(failure) => return self.on_failure(Kind::Pod, failure),
            Update::Watching => return self.on_watching(Kind::Pod),
            Update::Listed(pods) => {
                self.pods_listed = true;
                vec![self.pool.set_pods(pods)]
            }
            Update::Applied(pod) => self.pool.apply(pod),
            Update::Deleted(name) => self.pool.delete(&name),
        };
        for event in events {
            (self.tell)(WatchUpdate::Pool(event));
        }
        self.check_synced();
    }

    fn on_policy(&mut self, kind: Kind, update: Update<PolicyObject>) {
        self.policies_awaited.remove(&kind);
        match update {
            Update::Failed(failure) => {
                self.on_failure(kind, failure);
                return self.publish_policies();
            }
            Update::Watching => return self.on_watching(kind),
            Update::Listed(objects) => self.policies.set(kind, objects),
            Update::Applied(object) => self.policies.apply(kind, object),
            Update::Deleted(name) => self.policies.delete(kind, &name),
        }
        self.publish_policies();
    }

    fn publish_policies(&mut self) {
        if !self.policies_awaited.is_empty() {
            return;
        }
        let policies = self.policies.of(&self.identity, &self.labels);
        if self.in_force.as_ref() != Some(&policies) {
            self.in_force = Some(policies.clone());
            (self.tell)(WatchUpdate::Policies(policies));
        }
    }

    fn check_synced(&mut self) {
        if !self.synced && self.pods_listed && self.pool.pool().is_some() {
            self.synced = true;
            (self.tell)(WatchUpdate::Synced);
        }
    }

    fn on_failure(&mut self, kind: Kind, failure: WatchFailure) {
        self.failing.failed(kind, failure).into_iter().for_each(&mut self.tell);
    }

    fn on_watching(&mut self, kind: Kind) {
        self.failing.watching(kind).into_iter().for_each(&mut self.tell);
    }
}
