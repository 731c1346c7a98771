//! Gathers what problems follow from, beside the status.

use std::time::Instant;

use convoy_proto::admin::StatusReport;

use super::{Sources, attention::Facts};

impl Sources {
    pub(super) fn facts(&self, status: &StatusReport, siblings: usize, now: Instant) -> Facts {
        let (view, published) = (self.log.view(), self.log.published());
        let silent = view.silent.iter().map(|one| (one.address.to_string(), one.why.clone()));
        let refusals = self.log.links().map(|links| links.refusals(now));
        let scrapes = &self.limits.scrapes;
        let age_max_ms = self.service.behaviour.load_age_max.as_millis();
        let look = self.look.0.load();
        let troubled = status.endpoints.iter().filter(|endpoint| endpoint.problem.is_some());
        let of_endpoints = troubled.filter_map(|one| look.traffic.of_endpoints.get(&one.address));
        let (all, others) = (look.replicas.iter(), look.replicas.iter().skip(1));
        Facts {
            siblings,
            late_loads_ms: age_max_ms..4 * age_max_ms,
            was_whole: 0 < look.grace_looks,
            silent: silent.collect(),
            refusals: refusals.unwrap_or_default(),
            ignored: view.ignored.clone(),
            is_stopped: published.is_some_and(|published| published.stopped.is_some()),
            unheard: self.listing.unheard(),
            objectives: self.unknown_objectives(),
            scrapes_max: scrapes.take_turns().then(|| scrapes.connections_max()),
            merged: self.service.requests.merged(),
            of_traffic: of_endpoints.chain(&look.traffic.of_gateways).cloned().collect(),
            log_troubles: others
                .filter_map(|one| Some((one.name.clone(), one.log_trouble.clone()?)))
                .collect(),
            configurations: all
                .filter_map(|one| Some((one.name.clone(), one.configuration?)))
                .collect(),
        }
    }

    /// The models that the configuration gives an objective that does not exist, each with that objective's name.
    fn unknown_objectives(&self) -> Vec<(String, String)> {
        let policies = self.service.policies.load();
        let named = self.service.config.model_objectives.iter();
        let unknown = named.filter(|(_, objective)| !policies.has_objective(objective));
        unknown.map(|(model, objective)| (model.clone(), objective.clone())).collect()
    }
}
