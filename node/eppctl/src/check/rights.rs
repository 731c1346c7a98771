//! What a picker may read.

use std::collections::BTreeSet;

use convoy_kubernetes::objects::Kind;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::{
    Api, Client,
    api::{ApiResource, PostParams},
};

use super::{cluster::ClusterObjects, finding::ClusterFindings, picker::PickerPod};

/// What a picker has to do with the objects that it follows.
const VERBS: [&str; 2] = ["list", "watch"];

/// Without these it picks nobody.
const REQUIRED: [Kind; 2] = [Kind::Pod, Kind::PoolV1];

/// Asks the API server whether the service accounts of `pods` have the rights that a picker needs.
pub(super) async fn check(
    client: &Client,
    cluster: &ClusterObjects,
    pods: &[PickerPod],
    findings: &mut ClusterFindings,
) {
    let accounts: BTreeSet<_> = pods.iter().map(|pod| pod.service_account.as_str()).collect();
    for account in accounts {
        let required = missing(client, &cluster.namespace, account, REQUIRED).await;
        let optional =
            missing(client, &cluster.namespace, account, cluster.policies.iter().copied()).await;
        let (required, optional) = match (required, optional) {
            (Ok(required), Ok(optional)) => (required, optional),
            (Err(error), _) | (_, Err(error)) => {
                let what = format!("the rights of service account {account} are unknown: {error}");
                return findings.warning(what, "ask for the right to create subjectaccessreviews");
            }
        };
        if required.is_empty() {
            findings.ok(format!("service account {account} may read pods and pools"));
        } else {
            let missing: Vec<_> = required
                .iter()
                .map(|(verb, kind)| format!("{verb} {}", kind.api_resource().plural))
                .collect();
            let what = format!("service account {account} may not {}", missing.join(", "));
            let remedy = "bind it to a Role that allows get, list and watch of pods and of \
                          inferencepools.inference.networking.k8s.io";
            findings.error(what, remedy);
        }
        let optional: BTreeSet<_> =
            optional.into_iter().map(|(_, kind)| kind.resource_name()).collect();
        for resource in optional {
            let what = format!(
                "service account {account} may not read {resource}, so these objects have no effect"
            );
            let remedy = "add the resource to its Role, with the verbs get, list and watch";
            findings.warning(what, remedy);
        }
    }
}

/// The rights to `kinds` that an account lacks.
async fn missing(
    client: &Client,
    namespace: &str,
    account: &str,
    kinds: impl IntoIterator<Item = Kind>,
) -> kube::Result<Vec<(&'static str, Kind)>> {
    let mut missing = Vec::new();
    for kind in kinds {
        let resource = kind.api_resource();
        for verb in VERBS {
            if !may(client, namespace, account, verb, &resource).await? {
                missing.push((verb, kind));
            }
        }
    }
    Ok(missing)
}

async fn may(
    client: &Client,
    namespace: &str,
    account: &str,
    verb: &str,
    resource: &ApiResource,
) -> kube::Result<bool> {
    let groups = [
        "system:serviceaccounts".to_owned(),
        format!("system:serviceaccounts:{namespace}"),
        "system:authenticated".to_owned(),
    ];
    let attributes = ResourceAttributes {
        namespace: Some(namespace.to_owned()),
        verb: Some(verb.to_owned()),
        group: Some(resource.group.clone()),
        resource: Some(resource.plural.clone()),
        ..ResourceAttributes::default()
    };
    let spec = SubjectAccessReviewSpec {
        user: Some(format!("system:serviceaccount:{namespace}:{account}")),
        groups: Some(groups.into()),
        resource_attributes: Some(attributes),
        ..SubjectAccessReviewSpec::default()
    };
    let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
    let reviews: Api<SubjectAccessReview> = Api::all(client.clone());
    let answered = reviews.create(&PostParams::default(), &review).await?;
    Ok(answered.status.is_some_and(|status| status.allowed))
}
