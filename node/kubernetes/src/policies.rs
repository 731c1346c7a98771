//! The priorities and rewrites in force, computed from the objects that say them.
//!
//! A pure core: lists of objects in, [`Policies`] out. Objects outlive the pool that they name: a pool that is deleted
//! and made anew has its priorities at once.

use std::collections::BTreeMap;

use convoy_picking::policies::{Policies, Rewrite, WeightedModel};

use crate::objects::{
    ApiObject, Criticality, InferenceModel, Kind, KindGroup, ModelRewrite, Objective, PoolMatch,
    Target, Unreadable,
};

/// The pool that policies are wanted for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolIdentity {
    pub group: KindGroup,
    pub name: String,
}

/// An object that says priorities or rewrites.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyObject {
    Objective(Objective),
    Rewrite(ModelRewrite),
    Model(InferenceModel),
}

impl PolicyObject {
    /// Reads an object of any of these kinds.
    pub fn read(kind: Kind, object: &ApiObject) -> Result<Self, Unreadable> {
        Ok(match kind {
            Kind::Model => Self::Model(InferenceModel::read(object)?),
            Kind::Rewrite | Kind::RewriteExperimental => {
                Self::Rewrite(ModelRewrite::read(kind, object)?)
            }
            Kind::ObjectiveV1
            | Kind::ObjectiveV1Alpha2
            | Kind::ObjectiveExperimental
            | Kind::Pod
            | Kind::ConfigMap
            | Kind::PoolV1
            | Kind::PoolV1Alpha2 => Self::Objective(Objective::read(kind, object)?),
        })
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Objective(objective) => &objective.name,
            Self::Rewrite(rewrite) => &rewrite.name,
            Self::Model(model) => &model.name,
        }
    }
}

/// Objectives, rewrites and models, by the kind that they were read from and their names.
#[derive(Debug, Default)]
pub struct PolicyIndex {
    objects: BTreeMap<Kind, BTreeMap<String, PolicyObject>>,
}

/// Kinds that say priorities and rewrites. A cluster may lack any of them, and the rights to read them.
pub const POLICY_KINDS: [Kind; 6] = [
    Kind::ObjectiveV1,
    Kind::ObjectiveV1Alpha2,
    Kind::ObjectiveExperimental,
    Kind::Rewrite,
    Kind::RewriteExperimental,
    Kind::Model,
];

/// The kinds of objectives, the one that goes first at the front.
const OBJECTIVES: [Kind; 3] =
    [Kind::ObjectiveV1, Kind::ObjectiveV1Alpha2, Kind::ObjectiveExperimental];
const REWRITES: [Kind; 2] = [Kind::Rewrite, Kind::RewriteExperimental];

impl PolicyIndex {
    /// Takes everything of one kind, listed afresh.
    pub fn set(&mut self, kind: Kind, objects: Vec<PolicyObject>) {
        let named = objects.into_iter().map(|object| (object.name().to_owned(), object));
        self.objects.insert(kind, named.collect());
    }

    /// Takes one object as it is now.
    pub fn apply(&mut self, kind: Kind, object: PolicyObject) {
        self.objects.entry(kind).or_default().insert(object.name().to_owned(), object);
    }

    /// The object of this name is gone.
    pub fn delete(&mut self, kind: Kind, name: &str) {
        self.objects.entry(kind).or_default().remove(name);
    }

    /// What is in force for `pool`, which has these `labels`.
    pub fn of(&self, pool: &PoolIdentity, labels: &BTreeMap<String, String>) -> Policies {
        PoolPolicies { objects: &self.objects, pool, labels }.policies()
    }
}

/// All objects, as one pool sees them.
struct PoolPolicies<'a> {
    objects: &'a BTreeMap<Kind, BTreeMap<String, PolicyObject>>,
    pool: &'a PoolIdentity,
    labels: &'a BTreeMap<String, String>,
}

impl PoolPolicies<'_> {
    fn policies(&self) -> Policies {
        let mut policies = Policies::default();
        for object in OBJECTIVES.iter().flat_map(|kind| self.of(*kind)) {
            if let PolicyObject::Objective(objective) = object
                && self.is_ours(&objective.pools)
            {
                policies.add_objective(objective.name.clone(), objective.priority);
            }
        }
        for kind in REWRITES {
            self.add_rewrites(kind, &mut policies);
        }
        self.add_models(&mut policies);
        policies
    }

    fn of(&self, kind: Kind) -> impl Iterator<Item = &PolicyObject> {
        self.objects.get(&kind).into_iter().flat_map(BTreeMap::values)
    }

    fn is_ours(&self, pools: &[PoolMatch]) -> bool {
        pools.iter().any(|pool| match pool {
            PoolMatch::Named { group, name } => {
                *group == self.pool.group.name() && *name == self.pool.name
            }
            PoolMatch::Labelled(labels) => {
                labels.iter().all(|(label, value)| self.labels.get(label) == Some(value))
            }
        })
    }

    /// The oldest rewrite of a model counts.
    fn add_rewrites(&self, kind: Kind, policies: &mut Policies) {
        let ours = self.of(kind).filter_map(|object| match object {
            PolicyObject::Rewrite(rewrite) => Some(rewrite),
            PolicyObject::Objective(_) | PolicyObject::Model(_) => None,
        });
        let ours = ours.filter(|rewrite| self.is_ours(std::slice::from_ref(&rewrite.pool)));
        let mut ours: Vec<&ModelRewrite> = ours.collect();
        ours.sort_by_key(|rewrite| (rewrite.created_at, &rewrite.name));
        for (rewrite, rule) in
            ours.iter().flat_map(|rewrite| rewrite.rules.iter().map(move |rule| (rewrite, rule)))
        {
            let Some(to) = weighted(&rewrite.name, &rule.targets) else { continue };
            if rule.models.is_empty() {
                policies.add_rewrite(None, to);
                continue;
            }
            for model in &rule.models {
                policies.add_rewrite(Some(model.clone()), to.clone());
            }
        }
    }

    /// The oldest `InferenceModel` of a model counts.
    fn add_models(&self, policies: &mut Policies) {
        let ours = self.of(Kind::Model).filter_map(|object| match object {
            PolicyObject::Model(model) if model.pool == self.pool.name => Some(model),
            PolicyObject::Model(_) | PolicyObject::Objective(_) | PolicyObject::Rewrite(_) => None,
        });
        let mut ours: Vec<&InferenceModel> = ours.collect();
        ours.sort_by_key(|model| (model.created_at, &model.name));
        for model in ours {
            let priority = model.criticality.priority();
            // A model without an `InferenceModel` was sheddable.
            let unlisted = Criticality::Sheddable.priority();
            policies.add_model_priority(model.model.clone(), priority, unlisted);
            if let Some(rewrite) = weighted(&model.name, &model.targets) {
                policies.add_rewrite(Some(model.model.clone()), rewrite);
            }
        }
    }
}

fn weighted(name: &str, targets: &[Target]) -> Option<Rewrite> {
    let target =
        |target: &Target| WeightedModel { model: target.model.clone(), weight: target.weight };
    Rewrite::new(name.to_owned(), targets.iter().map(target).collect())
}
