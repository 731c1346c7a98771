//! What the API server says of a namespace and of the gateways that lead there.

use std::{collections::BTreeSet, time::Duration};

use convoy_kubernetes::{
    objects::{ApiObject, Kind, KindGroup},
    policies::POLICY_KINDS,
};
use kube::{
    Api, Client,
    api::ListParams,
    core::{ApiResource, GroupVersionKind},
};
use tokio::time::timeout;

/// For one answer. The server answers in milliseconds unless it is overloaded.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The objects of one kind.
#[derive(Clone, Debug)]
pub(super) enum ListedObjects {
    Listed(Vec<ApiObject>),
    /// Those of the pool's namespace; others may not be listed.
    Partly(Vec<ApiObject>),
    /// The cluster has no definition of the kind.
    Undefined,
    /// They cannot be listed, and why.
    Refused(String),
}

impl ListedObjects {
    /// The objects, unless none could be listed.
    pub(super) fn listed(&self) -> Option<&[ApiObject]> {
        match self {
            Self::Listed(objects) | Self::Partly(objects) => Some(objects),
            Self::Undefined | Self::Refused(_) => None,
        }
    }

    /// The objects that could be listed.
    pub(super) fn all(&self) -> &[ApiObject] {
        self.listed().unwrap_or_default()
    }

    /// Whether there may be objects in other namespaces.
    pub(super) fn is_partial(&self) -> bool {
        matches!(self, Self::Partly(_))
    }

    pub(super) fn named(&self, name: &str) -> Option<&ApiObject> {
        self.all().iter().find(|object| object.name() == name)
    }
}

/// Everything that the checks look at.
#[derive(Clone, Debug)]
pub(super) struct ClusterObjects {
    pub(super) namespace: String,
    pub(super) pools: ListedObjects,
    pub(super) older_pools: ListedObjects,
    pub(super) pods: ListedObjects,
    pub(super) services: ListedObjects,
    /// Of all namespaces, if they may be read.
    pub(super) routes: ListedObjects,
    /// Of all namespaces, if they may be read.
    pub(super) gateways: ListedObjects,
    /// Of all namespaces, if they may be read.
    pub(super) destination_rules: ListedObjects,
    /// GKE's, like the next.
    pub(super) backend_policies: ListedObjects,
    pub(super) health_policies: ListedObjects,
    /// Resources with priorities and rewrites that the cluster defines.
    pub(super) policies: BTreeSet<Kind>,
}

/// Reads what there is. A kind that cannot be listed does not stop the others.
pub(super) async fn read(client: &Client, namespace: &str) -> ClusterObjects {
    let resource =
        |group, version, kind| ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    let gateway_api = "gateway.networking.k8s.io";
    let gke = "networking.gke.io";
    let here = async |resource| list(client, Some(namespace), &resource).await;
    let everywhere = async |resource| list_everywhere(client, namespace, &resource).await;
    let (pools, older_pools, pods, services) = tokio::join!(
        here(Kind::PoolV1.api_resource()),
        here(Kind::PoolV1Alpha2.api_resource()),
        here(Kind::Pod.api_resource()),
        here(resource("", "v1", "Service")),
    );
    let (destination_rules, backend_policies, health_policies, routes, gateways) = tokio::join!(
        everywhere(resource("networking.istio.io", "v1", "DestinationRule")),
        here(resource(gke, "v1", "GCPBackendPolicy")),
        here(resource(gke, "v1", "HealthCheckPolicy")),
        everywhere(resource(gateway_api, "v1", "HTTPRoute")),
        everywhere(resource(gateway_api, "v1", "Gateway")),
    );
    let mut policies = BTreeSet::new();
    for kind in POLICY_KINDS {
        if !matches!(here(kind.api_resource()).await, ListedObjects::Undefined) {
            policies.insert(kind);
        }
    }
    ClusterObjects {
        namespace: namespace.to_owned(),
        pools,
        older_pools,
        pods,
        services,
        routes,
        gateways,
        destination_rules,
        backend_policies,
        health_policies,
        policies,
    }
}

/// The group whose objectives the cluster defines; the newer one, if it has both.
pub(super) async fn policy_group(client: &Client) -> Option<KindGroup> {
    let kinds = [
        (Kind::ObjectiveV1Alpha2, KindGroup::LlmD),
        (Kind::ObjectiveExperimental, KindGroup::NetworkingExperimental),
    ];
    for (kind, group) in kinds {
        let listed = list(client, Some(client.default_namespace()), &kind.api_resource()).await;
        if !matches!(listed, ListedObjects::Undefined) {
            return Some(group);
        }
    }
    None
}

/// Lists all namespaces, or else the one.
async fn list_everywhere(
    client: &Client,
    namespace: &str,
    resource: &ApiResource,
) -> ListedObjects {
    let listed = list(client, None, resource).await;
    if !matches!(listed, ListedObjects::Refused(_)) {
        return listed;
    }
    let here = list(client, Some(namespace), resource).await;
    if let ListedObjects::Listed(objects) = here { ListedObjects::Partly(objects) } else { here }
}

async fn list(client: &Client, namespace: Option<&str>, resource: &ApiResource) -> ListedObjects {
    let api: Api<ApiObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, resource),
        None => Api::all_with(client.clone(), resource),
    };
    match timeout(ANSWER_TIMEOUT, api.list(&ListParams::default())).await {
        Ok(Ok(list)) => ListedObjects::Listed(list.items),
        Ok(Err(kube::Error::Api(status))) if status.code == 404 => ListedObjects::Undefined,
        Ok(Err(error)) => ListedObjects::Refused(convoy_system::chain(&error)),
        Err(_) => ListedObjects::Refused(format!("no answer within {ANSWER_TIMEOUT:?}")),
    }
}
