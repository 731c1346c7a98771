//! Follows every `InferencePool` of a namespace that carries some labels, with its pods, policies and configuration.
//!
//! Each kind has one watch, however many pools there are. `ConfigMap`s are watched once a pool names one, so nobody needs
//! the right to read them before.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use convoy_picking::endpoints::{ListedPool, PoolConfiguration};
use futures_util::future::join_all;
use kube::Client;
use tokio::{
    sync::{Notify, mpsc},
    time::sleep,
};

use crate::{
    objects::{ConfigMap, InferencePool, Kind, KindGroup, Pod},
    policies::{POLICY_KINDS, PolicyIndex, PolicyObject, PoolIdentity},
    pool,
    updates::{FailingWatches, UPDATES_WAITING_MAX, WatchUpdate},
    watch::{Update, Watched, follow},
};

/// Between two lists of all pools, so that a roll-out of many pods makes few.
const LIST_INTERVAL: Duration = Duration::from_millis(50);

/// Follows the pools of `group` that carry `labels` for ever. `tell` is called with each change, in order.
pub(crate) async fn run(
    client: Client,
    namespace: String,
    group: KindGroup,
    labels: String,
    mut tell: impl FnMut(WatchUpdate),
) {
    let (heard, mut updates) = mpsc::channel(UPDATES_WAITING_MAX);
    let all = |kind| Watched { kind, namespace: namespace.clone(), labels: None, name: None };
    let selected = Watched { labels: Some(labels), ..all(group.pool_kind()) };
    let pools =
        follow(client.clone(), selected, InferencePool::read, heard.clone(), HeardOfPools::Pools);
    let read_pod = |_, object: &_| Pod::read(object);
    let pods = follow(client.clone(), all(Kind::Pod), read_pod, heard.clone(), HeardOfPools::Pods);
    let policies = POLICY_KINDS.map(|kind| {
        follow(client.clone(), all(kind), PolicyObject::read, heard.clone(), HeardOfPools::Policies)
    });
    let maps_needed = Notify::new();
    let maps = async {
        maps_needed.notified().await;
        follow(
            client.clone(),
            all(Kind::ConfigMap),
            ConfigMap::read,
            heard.clone(),
            HeardOfPools::Maps,
        )
        .await;
    };
    let keep = async {
        let (mut known, mut told, mut batch) =
            (WatchedPools::new(namespace.clone(), group), None, Vec::new());
        while updates.recv_many(&mut batch, UPDATES_WAITING_MAX).await != 0 {
            batch.drain(..).filter_map(|update| known.on(update)).for_each(&mut tell);
            if known.needs_maps() {
                maps_needed.notify_one();
            }
            let Some(listed) = known.listed() else { continue };
            if told.as_ref() != Some(&listed) {
                told = Some(listed.clone());
                tell(WatchUpdate::Pools(listed));
                tell(WatchUpdate::Synced);
            }
            sleep(LIST_INTERVAL).await;
        }
    };
    tokio::join!(pools, pods, join_all(policies), maps, keep);
}

/// What the watches send to [`WatchedPools`].
#[derive(Debug)]
enum HeardOfPools {
    Pools(Kind, Update<InferencePool>),
    Pods(Kind, Update<Pod>),
    Policies(Kind, Update<PolicyObject>),
    Maps(Kind, Update<ConfigMap>),
}

/// Everything that the watches have reported. It does no I/O.
#[derive(Debug)]
struct WatchedPools {
    namespace: String,
    group: KindGroup,
    /// By name, here and below; `None` until they were listed.
    pools: Option<BTreeMap<String, InferencePool>>,
    pods: Option<BTreeMap<String, Pod>>,
    maps: Option<BTreeMap<String, ConfigMap>>,
    policies: PolicyIndex,
    /// The kinds of policies that the API server has not answered for yet.
    policies_awaited: BTreeSet<Kind>,
    failing: FailingWatches,
}

impl WatchedPools {
    fn new(namespace: String, group: KindGroup) -> Self {
        Self {
            namespace,
            group,
            pools: None,
            pods: None,
            maps: None,
            policies: PolicyIndex::default(),
            policies_awaited: POLICY_KINDS.into(),
            failing: FailingWatches::default(),
        }
    }

    /// Takes in what a watch heard. Returns what there is to say of the watch itself.
    fn on(&mut self, heard: HeardOfPools) -> Option<WatchUpdate> {
        let failing = &mut self.failing;
        match heard {
            HeardOfPools::Pools(kind, update) => {
                keep(&mut self.pools, kind, update, |pool| &pool.name, failing)
            }
            HeardOfPools::Pods(kind, update) => {
                keep(&mut self.pods, kind, update, |pod| &pod.name, failing)
            }
            HeardOfPools::Maps(kind, update) => {
                keep(&mut self.maps, kind, update, |map| &map.name, failing)
            }
            HeardOfPools::Policies(kind, update) => {
                self.policies_awaited.remove(&kind);
                match update {
                    Update::Failed(failure) => return failing.failed(kind, failure),
                    Update::Watching => return failing.watching(kind),
                    Update::Listed(objects) => self.policies.set(kind, objects),
                    Update::Applied(object) => self.policies.apply(kind, object),
                    Update::Deleted(name) => self.policies.delete(kind, &name),
                }
                None
            }
        }
    }

    fn needs_maps(&self) -> bool {
        self.pools.iter().flatten().any(|(_, pool)| pool.configuration.is_some())
    }

    /// All pools; `None` while an answer is awaited without which one would be served wrongly.
    fn listed(&self) -> Option<Vec<ListedPool>> {
        let (pools, pods) = (self.pools.as_ref()?, self.pods.as_ref()?);
        let awaits_maps = self.maps.is_none() && !self.failing.contains(Kind::ConfigMap);
        if !self.policies_awaited.is_empty() || (awaits_maps && self.needs_maps()) {
            return None;
        }
        let listed = |pool: &InferencePool| {
            let identity = PoolIdentity { group: self.group, name: pool.name.clone() };
            let endpoints =
                pods.values().flat_map(|pod| pool::endpoints(&self.namespace, pool, pod));
            ListedPool {
                name: pool.name.clone(),
                service: pool.picker.clone(),
                configuration: pool.configuration.as_deref().map(|named| self.configuration(named)),
                endpoints: endpoints.collect(),
                policies: self.policies.of(&identity, &pool.labels),
            }
        };
        Some(pools.values().map(listed).collect())
    }

    /// The configuration that a pool has `named` as `CONFIGMAP` or `CONFIGMAP/KEY`.
    fn configuration(&self, named: &str) -> PoolConfiguration {
        let (name, key) =
            named.split_once('/').map_or((named, None), |(name, key)| (name, Some(key)));
        let found = match self.maps.as_ref().map(|maps| maps.get(name)) {
            Some(Some(map)) => map.configuration(key),
            Some(None) => {
                Err(format!("there is no ConfigMap {name} in the namespace {}", self.namespace))
            }
            None => Err(format!(
                "ConfigMap {name} cannot be read, since the API server does not list configmaps"
            )),
        };
        match found {
            Ok(text) => PoolConfiguration::Text {
                origin: format!("ConfigMap {named}"),
                text: text.to_owned(),
            },
            Err(why) => PoolConfiguration::Unreadable(why),
        }
    }
}

/// Applies `update` to the `objects` of one kind. Returns what there is to say of their watch.
fn keep<T>(
    objects: &mut Option<BTreeMap<String, T>>,
    kind: Kind,
    update: Update<T>,
    name: fn(&T) -> &String,
    failing: &mut FailingWatches,
) -> Option<WatchUpdate> {
    let named = |object: T| (name(&object).clone(), object);
    match update {
        Update::Failed(failure) => return failing.failed(kind, failure),
        Update::Watching => return failing.watching(kind),
        Update::Listed(all) => *objects = Some(all.into_iter().map(named).collect()),
        Update::Applied(object) => objects.as_mut()?.extend([named(object)]),
        Update::Deleted(name) => drop(objects.as_mut()?.remove(&name)),
    }
    None
}
