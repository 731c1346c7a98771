//! Any object of the API: its name and labels read, the rest left as text until somebody needs it.

use std::collections::BTreeMap;

use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time},
    jiff::Timestamp,
};
use kube::{
    Resource,
    core::{ApiResource, DynamicResourceScope},
};
use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::value::RawValue;

use super::{Kind, Unreadable};

/// An object as it arrived. Its metadata lacks `managedFields`, which are most of a pod's text.
#[derive(Clone, Debug, Default)]
pub struct ApiObject {
    pub metadata: ObjectMeta,
    pub spec: Option<Box<RawValue>>,
    pub status: Option<Box<RawValue>>,
    /// Of a `ConfigMap`.
    pub data: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
struct WireObject {
    #[serde(default)]
    metadata: WireMetadata,
    #[serde(default)]
    spec: Option<Box<RawValue>>,
    #[serde(default)]
    status: Option<Box<RawValue>>,
    #[serde(default)]
    data: Option<Box<RawValue>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WireMetadata {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    owner_references: Option<Vec<OwnerReference>>,
    creation_timestamp: Option<Timestamp>,
    deletion_timestamp: Option<Timestamp>,
}

impl<'de> Deserialize<'de> for ApiObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let WireObject { metadata, spec, status, data } = WireObject::deserialize(deserializer)?;
        let metadata = ObjectMeta {
            name: metadata.name,
            namespace: metadata.namespace,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
            labels: metadata.labels,
            annotations: metadata.annotations,
            owner_references: metadata.owner_references,
            creation_timestamp: metadata.creation_timestamp.map(Time),
            deletion_timestamp: metadata.deletion_timestamp.map(Time),
            ..ObjectMeta::default()
        };
        Ok(Self { metadata, spec, status, data })
    }
}

impl ApiObject {
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// It is being deleted, though it is still there.
    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// When it was made, in nanoseconds since the Unix epoch; the oldest of several goes first where they contradict
    /// each other.
    pub fn created_at(&self) -> i128 {
        self.metadata.creation_timestamp.as_ref().map_or(i128::MAX, |time| time.0.as_nanosecond())
    }

    pub(super) fn read_spec<T: DeserializeOwned + Default>(
        &self,
        kind: Kind,
    ) -> Result<T, Unreadable> {
        self.read_part(kind, "spec", self.spec.as_deref())
    }

    pub(super) fn read_status<T: DeserializeOwned + Default>(
        &self,
        kind: Kind,
    ) -> Result<T, Unreadable> {
        self.read_part(kind, "status", self.status.as_deref())
    }

    pub(super) fn read_data<T: DeserializeOwned + Default>(
        &self,
        kind: Kind,
    ) -> Result<T, Unreadable> {
        self.read_part(kind, "data", self.data.as_deref())
    }

    fn read_part<T: DeserializeOwned + Default>(
        &self,
        kind: Kind,
        part: &'static str,
        text: Option<&RawValue>,
    ) -> Result<T, Unreadable> {
        let Some(text) = text else { return Ok(T::default()) };
        serde_json::from_str(text.get()).map_err(|source| {
            let name = self.name().to_owned();
            Unreadable::Part { kind, name, part, source }
        })
    }
}

impl Resource for ApiObject {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(of: &ApiResource) -> std::borrow::Cow<'_, str> {
        of.kind.as_str().into()
    }

    fn group(of: &ApiResource) -> std::borrow::Cow<'_, str> {
        of.group.as_str().into()
    }

    fn version(of: &ApiResource) -> std::borrow::Cow<'_, str> {
        of.version.as_str().into()
    }

    fn plural(of: &ApiResource) -> std::borrow::Cow<'_, str> {
        of.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
