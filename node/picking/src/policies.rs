//! What operators decide about requests by objective and by model: how important they are, and which model serves them.

use std::collections::BTreeMap;

/// Priorities and rewrites in force. Published whole, read by every request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policies {
    /// By the objective's name.
    priorities: BTreeMap<String, i32>,
    /// By the model that a request names, for requests that name no objective.
    model_priorities: BTreeMap<String, i32>,
    /// For requests whose model has none, where models have priorities at all.
    unlisted_priority: i32,
    /// By the model that a request names.
    rewrites: BTreeMap<String, Rewrite>,
    /// For every other model.
    rewrite_of_others: Option<Rewrite>,
}

/// One model or several, among which requests are divided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewrite {
    /// The object that says so.
    pub name: String,
    /// Never empty.
    targets: Vec<WeightedModel>,
    /// Of all targets together; 0: all alike.
    weight_sum: u64,
}

/// A model and its share of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WeightedModel {
    pub model: String,
    /// In proportion to the other targets' weights. `None` counts as 0 if another target has one.
    pub weight: Option<u32>,
}

impl Rewrite {
    /// `None` without targets.
    pub fn new(name: String, targets: Vec<WeightedModel>) -> Option<Self> {
        let weights = targets.iter().filter_map(|target| target.weight);
        let weight_sum = weights.map(u64::from).sum();
        (!targets.is_empty()).then_some(Self { name, targets, weight_sum })
    }

    /// The model that serves a request. `draw` returns a random number below the one given.
    fn choose(&self, draw: impl FnOnce(u64) -> u64) -> Option<&str> {
        let [first, rest @ ..] = self.targets.as_slice() else { return None };
        if rest.is_empty() {
            return Some(&first.model);
        }
        if self.weight_sum == 0 {
            let place = usize::try_from(draw(self.targets.len() as u64)).unwrap_or(0);
            return self.targets.get(place).map(|target| target.model.as_str());
        }
        let mut left = draw(self.weight_sum);
        let chosen = self.targets.iter().find(|target| {
            let weight = u64::from(target.weight.unwrap_or(0));
            let is_here = left < weight;
            left = left.saturating_sub(weight);
            is_here
        });
        chosen.map(|target| target.model.as_str())
    }
}

impl Policies {
    pub fn has_objective(&self, name: &str) -> bool {
        self.priorities.contains_key(name)
    }

    /// Gives an objective its priority. The first of several of one name counts.
    pub fn add_objective(&mut self, name: String, priority: i32) {
        self.priorities.entry(name).or_insert(priority);
    }

    /// Gives requests for `model` that name no objective a priority; `unlisted` is that of all other models.
    pub fn add_model_priority(&mut self, model: String, priority: i32, unlisted: i32) {
        self.model_priorities.entry(model).or_insert(priority);
        self.unlisted_priority = unlisted;
    }

    /// Rewrites requests for `model`, or for every model without a rewrite of its own. The first of
    /// several for one model counts.
    pub fn add_rewrite(&mut self, model: Option<String>, rewrite: Rewrite) {
        match model {
            Some(model) => drop(self.rewrites.entry(model).or_insert(rewrite)),
            None => drop(self.rewrite_of_others.get_or_insert(rewrite)),
        }
    }

    /// How important a request is: by its objective, else by its model. An objective that nobody declared counts as 0.
    pub fn priority(&self, objective: Option<&str>, model: &str) -> i32 {
        if let Some(objective) = objective {
            return self.priorities.get(objective).copied().unwrap_or(0);
        }
        self.model_priorities.get(model).copied().unwrap_or(self.unlisted_priority)
    }

    /// Which model serves requests for `model`, and what says so. `draw` returns a random number below the one
    /// given.
    pub fn rewrite(&self, model: &str, draw: impl FnOnce(u64) -> u64) -> Option<(&str, &str)> {
        let rewrite = self.rewrites.get(model).or(self.rewrite_of_others.as_ref())?;
        rewrite.choose(draw).map(|target| (target, rewrite.name.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewrite(targets: &[(&str, Option<u32>)]) -> Rewrite {
        let target =
            |&(model, weight): &(&str, _)| WeightedModel { model: model.to_owned(), weight };
        Rewrite::new("r".to_owned(), targets.iter().map(target).collect()).unwrap()
    }

    /// What each number that can be drawn chooses.
    fn choices(rewrite: &Rewrite) -> Vec<&str> {
        let mut below = 0;
        rewrite.choose(|sum| {
            below = sum;
            0
        });
        (0..below.max(1)).map(|number| rewrite.choose(|_| number).unwrap()).collect()
    }

    #[test]
    fn targets_share_requests_by_their_weights() {
        assert_eq!(choices(&rewrite(&[("a", Some(2)), ("b", Some(1))])), ["a", "a", "b"]);
        assert_eq!(choices(&rewrite(&[("a", Some(0)), ("b", Some(1))])), ["b"]);
    }

    #[test]
    fn without_weights_all_targets_are_alike() {
        assert_eq!(choices(&rewrite(&[("a", None), ("b", None), ("c", Some(0))])), ["a", "b", "c"]);
    }

    #[test]
    fn a_target_without_a_weight_gets_nothing_where_others_have_one() {
        assert_eq!(choices(&rewrite(&[("a", None), ("b", Some(1))])), ["b"]);
    }

    #[test]
    fn a_rewrite_of_one_model_goes_before_that_of_all() {
        let mut policies = Policies::default();
        policies.add_rewrite(None, rewrite(&[("any", None)]));
        policies.add_rewrite(Some("chat".to_owned()), rewrite(&[("chat-v2", None)]));
        policies.add_rewrite(Some("chat".to_owned()), rewrite(&[("too late", None)]));
        let target = |model| policies.rewrite(model, |_| 0).map(|(target, _)| target);
        assert_eq!((target("chat"), target("other")), (Some("chat-v2"), Some("any")));
        assert_eq!(Policies::default().rewrite("chat", |_| 0), None);
    }

    #[test]
    fn a_priority_is_that_of_the_objective_else_of_the_model() {
        let mut policies = Policies::default();
        policies.add_objective("urgent".to_owned(), 10);
        assert_eq!(policies.priority(Some("urgent"), "m"), 10);
        assert_eq!(policies.priority(Some("unknown"), "m"), 0);
        assert_eq!(policies.priority(None, "m"), 0);
        policies.add_model_priority("m".to_owned(), 1, -2);
        assert_eq!(policies.priority(None, "m"), 1);
        assert_eq!(policies.priority(None, "other"), -2);
        assert_eq!(policies.priority(Some("unknown"), "m"), 0);
    }
}
