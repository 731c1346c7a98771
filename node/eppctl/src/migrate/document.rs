//! Converts one document: finds the objects of v1alpha2 in it, and what refers to them.

use convoy_kubernetes::objects::KindGroup;
use convoy_notation::yaml::{YamlNode, YamlValue};

use super::{
    edits::Edits, leftovers, model, notes::MigrationNotes, picker, pool, rights, stream, validity,
};

/// What the objects written depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestSettings {
    /// The image that pickers run; `None`: as before.
    pub image: Option<String>,
    /// The group of objectives and rewrites, whose definitions the cluster has.
    pub policies: KindGroup,
}

/// Converts the document `text`. One without anything to convert is returned as it is.
pub(super) fn convert(
    text: &str,
    settings: &ManifestSettings,
    notes: &mut MigrationNotes,
) -> String {
    let root = match YamlNode::parse(text) {
        Ok(Some(root)) => root,
        Ok(None) => return text.to_owned(),
        Err(error) => {
            notes.object.line += error.marker().line().saturating_sub(1);
            let remedy = "correct it, or if it is a template, migrate what it renders: helm template ... | eppctl migrate -";
            notes.refused(format!("not YAML: {}", error.info()), remedy);
            return text.to_owned();
        }
    };
    let mut conversion =
        Conversion { text, edits: Edits::new(text), more: Vec::new(), settings, notes };
    conversion.visit(&root, Surroundings::Document);
    let Conversion { edits, more, .. } = conversion;
    let mut result = edits.apply(0..text.len());
    for document in more {
        stream::add(&mut result, &document);
        result.push('\n');
    }
    leftovers::find(&result, notes);
    if result != text {
        validity::check(&result, notes);
    }
    result
}

/// Where a value stands.
#[derive(Clone, Copy, Debug)]
enum Surroundings<'a> {
    /// Nothing else is in the document.
    Document,
    /// In the list of a `List`.
    Items(&'a YamlNode),
    /// Under this key, or in a list under it.
    Key(&'a str),
}

struct Conversion<'a, 'b> {
    text: &'a str,
    edits: Edits<'a>,
    /// Documents to be added.
    more: Vec<String>,
    settings: &'b ManifestSettings,
    notes: &'b mut MigrationNotes,
}

impl Conversion<'_, '_> {
    fn visit(&mut self, node: &YamlNode, around: Surroundings<'_>) {
        let entries = match &node.value {
            YamlValue::Mapping { entries, .. } => entries,
            YamlValue::List { items, .. } => {
                let around = match around {
                    Surroundings::Key("items") => Surroundings::Items(node),
                    Surroundings::Key(_) | Surroundings::Document | Surroundings::Items(_) => {
                        around
                    }
                };
                return items.iter().for_each(|item| self.visit(item, around));
            }
            YamlValue::Text { .. } | YamlValue::Alias => return,
        };
        let is_object = node.get("apiVersion").is_some() && node.get("kind").is_some();
        let outer = self.notes.object.name.clone();
        if is_object && node.get("metadata").is_some() {
            self.notes.object.name = name(node);
        }
        if node.text_of("kind") == Some("CustomResourceDefinition") {
            self.definition(node);
        } else if !(is_object && self.convert_object(node, around)) {
            self.convert_reference(node, around);
            for entry in entries {
                self.visit(&entry.value, Surroundings::Key(entry.key.text().unwrap_or_default()));
            }
        }
        self.notes.object.name = outer;
    }

    /// Converts an object of v1alpha2; false if it is none.
    fn convert_object(&mut self, node: &YamlNode, around: Surroundings<'_>) -> bool {
        let is_older =
            node.text_of("apiVersion").is_some_and(is_older_version) || pool::is_mixed(node);
        let kind = node.text_of("kind").unwrap_or_default();
        if !is_older
            || node.get("spec").is_none()
            || !["InferencePool", "InferenceModel"].contains(&kind)
        {
            return false;
        }
        if self.text.get(node.place.clone()).is_some_and(|text| text.contains("{{")) {
            let remedy = "migrate what it renders: helm template ... | eppctl migrate -";
            self.notes.refused("it is a template", remedy);
        } else if node.is_shared() {
            let remedy = "write out what its anchors and aliases stand for";
            self.notes.refused("it shares parts with others", remedy);
        } else if kind == "InferencePool" {
            pool::convert(&mut self.edits, node, self.notes);
        } else {
            self.convert_model(node, around);
        }
        true
    }

    fn convert_model(&mut self, node: &YamlNode, around: Surroundings<'_>) {
        let group = self.settings.policies;
        let Some(converted) = model::convert(self.text, node, group, self.notes) else {
            return;
        };
        let model::ConvertedModel { objective, rewrite } = converted;
        let objective = objective.apply(node.place.clone());
        // Where the last lines are removed, the line break before them stays.
        self.edits.write(node, objective.trim_end());
        let Some(rewrite) = rewrite else { return };
        match around {
            Surroundings::Items(list) => {
                let rewrite = rewrite.apply(node.place.clone());
                let added = self.edits.separator(list, node) + rewrite.trim_end();
                let end = node.place.end;
                let at = if list.is_flow() { end } else { self.edits.line_end(end) };
                self.edits.insert(at, added);
            }
            Surroundings::Document => {
                let place =
                    self.edits.line_start(node.place.start)..self.edits.line_end(node.place.end);
                self.more.push(rewrite.apply(place).trim_end().to_owned());
            }
            Surroundings::Key(_) => {
                let what = "its target models need an InferenceModelRewrite, for which there is no room here";
                self.notes.decide(what, "migrate it in a document of its own");
            }
        }
    }

    /// Changes what refers to a pool of v1alpha2, and what has to do with pickers.
    fn convert_reference(&mut self, node: &YamlNode, around: Surroundings<'_>) {
        let newer = KindGroup::Networking.name();
        let is_pool = node.text_of("kind") == Some("InferencePool")
            || (node.get("kind").is_none()
                && matches!(around, Surroundings::Key("poolRef" | "poolRefs")));
        let group =
            node.get("group").filter(|group| is_pool && group.text().is_some_and(is_older_group));
        let version = node
            .get("apiVersion")
            .filter(|version| is_pool && version.text().is_some_and(is_older_version));
        if let Some(group) = group {
            self.edits.replace(group, newer);
            if let Some(version) = node.get("version") {
                self.edits.replace(version, "v1");
            }
        }
        if let Some(version) = version {
            self.edits.replace(version, &format!("{newer}/v1"));
        }
        if group.is_some() || version.is_some() {
            let pool = node.text_of("name").unwrap_or("InferencePool");
            self.notes.changed(format!("refers to {pool} of {newer}"));
        }
        if rights::convert(&mut self.edits, node, self.settings.policies) {
            self.notes.changed("may also read the objects of v1");
        }
        picker::convert(&mut self.edits, node, self.settings.image.as_deref(), self.notes);
    }

    fn definition(&mut self, node: &YamlNode) {
        let Some(spec) = node.get("spec") else { return };
        let kind = spec.get("names").and_then(|names| names.text_of("kind")).unwrap_or_default();
        if spec.text_of("group").is_some_and(is_older_group)
            && ["InferencePool", "InferenceModel"].contains(&kind)
        {
            let remedy =
                "install those of v1 beside it, and delete it when no object of it is left";
            self.notes.decide("it defines objects of v1alpha2", remedy);
        }
    }
}

/// `InferencePool models/llama`.
fn name(object: &YamlNode) -> String {
    let kind = object.text_of("kind").unwrap_or_default();
    let metadata = |key| object.get("metadata")?.text_of(key);
    let name = metadata("name").unwrap_or_default();
    match metadata("namespace") {
        Some(namespace) => format!("{kind} {namespace}/{name}"),
        None => format!("{kind} {name}"),
    }
}

fn is_older_group(group: &str) -> bool {
    group == KindGroup::NetworkingExperimental.name()
}

fn is_older_version(version: &str) -> bool {
    version.split_once('/').is_some_and(|(group, _)| is_older_group(group))
}
