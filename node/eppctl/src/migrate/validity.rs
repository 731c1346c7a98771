//! Finds values in converted objects that an API server refuses, such as a port that is text.

use convoy_kubernetes::objects::{ApiObject, InferencePool, Kind, Unreadable};
use convoy_kubernetes::policies::PolicyObject;
use serde::Deserialize;
use serde_json::Value;

use crate::check::PoolPickerSpec;

use super::{notes::MigrationNotes, stream};

/// The kinds that a migration writes.
const WRITTEN: [Kind; 5] = [
    Kind::PoolV1,
    Kind::ObjectiveV1Alpha2,
    Kind::ObjectiveExperimental,
    Kind::Rewrite,
    Kind::RewriteExperimental,
];

/// What a gateway does without a picker.
#[derive(Deserialize)]
enum KnownFailureMode {
    FailOpen,
    FailClose,
}

/// Notes what cannot be applied of the objects in the converted `text`.
pub(super) fn check(text: &str, notes: &mut MigrationNotes) {
    for (_, document) in stream::documents(text) {
        // What is no YAML was noted when it was read.
        if let Ok(value) = serde_saphyr::from_str(document) {
            check_object(&value, notes);
        }
    }
}

fn check_object(value: &Value, notes: &mut MigrationNotes) {
    for item in value.get("items").and_then(Value::as_array).into_iter().flatten() {
        check_object(item, notes);
    }
    let text = |key| value.get(key).and_then(Value::as_str).unwrap_or_default();
    let is_it = |kind: &&Kind| {
        let resource = kind.api_resource();
        resource.api_version == text("apiVersion") && resource.kind == text("kind")
    };
    let Some(kind) = WRITTEN.iter().find(is_it) else { return };
    if let Err(fault) = read(*kind, value) {
        // The place that the error names is one in JSON.
        let fault = fault.to_string();
        let fault = fault.split(" at line ").next().unwrap_or_default();
        let name = value.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default();
        notes.object.name = format!("{} {name}", text("kind"));
        notes.decide(fault, "correct it; API servers refuse it");
    }
}

fn read(kind: Kind, value: &Value) -> Result<(), serde_json::Error> {
    let object: ApiObject = serde_json::from_str(&value.to_string())?;
    let unreadable = if kind == Kind::PoolV1 {
        if let Some(spec) = value.get("spec") {
            PoolPickerSpec::deserialize(spec)?;
        }
        if let Some(mode) = value.pointer("/spec/endpointPickerRef/failureMode") {
            KnownFailureMode::deserialize(mode)?;
        }
        InferencePool::read(kind, &object).err()
    } else {
        PolicyObject::read(kind, &object).err()
    };
    match unreadable {
        // Missing keys are noted where they are converted.
        None | Some(Unreadable::Value { .. }) => Ok(()),
        Some(Unreadable::Part { source, .. }) => Err(source),
    }
}
