//! Everything that can be wrong with a replica and its cluster, derived from a status.

pub(super) mod kinds;

mod pool;

mod cluster;

use std::{collections::BTreeMap, ops::Range};

use convoy_proto::admin::{ActorStatus, BoundStatus, ProblemStatus, StatusReport};

use crate::pool::UnheardReason;

pub(super) use kinds::ProblemKind;

/// A problem of some kind, as a sentence that names what it is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) kind: &'static ProblemKind,
    pub(super) what: String,
    /// The replicas or endpoints that it concerns; empty if it concerns all.
    pub(super) about: Vec<String>,
    /// Whether problems of other kinds may follow from it.
    has_consequences: bool,
}

/// What problems follow from and a status does not show.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    /// Replicas beside this one that are no peers of it.
    pub(super) siblings: usize,
    /// Addresses in `--cluster-peers` that lead to no other replica, and why.
    pub(super) silent: Vec<(String, String)>,
    /// Replicas that this one refuses or that refuse it, by address, and why.
    pub(super) refusals: Vec<(String, String)>,
    /// Why replicas that respond are ignored.
    pub(super) ignored: Vec<String>,
    /// This replica could not apply an entry.
    pub(super) is_stopped: bool,
    /// Resources of which the API server does not tell.
    pub(super) unheard: Vec<(String, UnheardReason)>,
    /// Models whose objective does not exist, with its name.
    pub(super) objectives: Vec<(String, String)>,
    /// The number of connections to model servers, if there are more of those.
    pub(super) scrapes_max: Option<usize>,
    /// Label sets that the metrics page shows together with others.
    pub(super) merged: u64,
    /// The cluster had a leader and all its replicas a few seconds ago.
    pub(super) was_whole: bool,
    /// Ages of loads that picks do not use any more, and that a late page or two explain.
    pub(super) late_loads_ms: Range<u128>,
    /// What the last requests show.
    pub(super) of_traffic: Vec<Problem>,
    /// Other replicas that cannot keep their log, and why.
    pub(super) log_troubles: Vec<(String, String)>,
    /// The digest of each replica's configuration, by its name.
    pub(super) configurations: BTreeMap<String, u64>,
}

/// Lists the problems, the most urgent first.
pub(super) fn problems(status: &StatusReport, facts: &Facts) -> Vec<Problem> {
    let mut found = facts.of_traffic.clone();
    if !status.ready {
        found.push(
            kinds::NOT_READY.problem("this replica is not ready: it is starting or stopping"),
        );
    }
    found.extend(status.bounds.iter().filter_map(reached));
    pool::find(status, facts, &mut found);
    cluster::find(status, facts, &mut found);
    if 0 < facts.merged {
        let merged = facts.merged;
        found.push(kinds::SERIES_MERGED.problem(format!(
            "the metrics page shows {merged} combinations of model and tenant together with others"
        )));
    }
    let failed = status.actors.iter().filter(|actor| 0 < actor.restarts);
    found.extend(failed.map(|ActorStatus { name, restarts }| {
        let what = format!("{name} failed and was restarted ({restarts}x); the log says why");
        kinds::ACTOR_RESTARTED.problem(what)
    }));
    let urgency = |problem: &Problem| kinds::ALL.iter().position(|kind| *kind == problem.kind);
    found.sort_by_key(urgency);
    found
}

/// The bounds beyond which requests are refused. The others are reached in normal operation.
const REFUSING: [&str; 4] =
    ["connections-max", "streams-max", "bodies-bytes-max", "transit-bytes-max"];

fn reached(BoundStatus { name, used, max, flag, .. }: &BoundStatus) -> Option<Problem> {
    let flag = flag.as_ref().filter(|flag| REFUSING.contains(&flag.as_str()))?;
    let is_reached = max.is_some_and(|max| max <= *used);
    is_reached.then(|| {
        kinds::BOUND_REACHED
            .problem(format!("{name} are at their bound of {used}, which --{flag} sets"))
    })
}

/// Sentences under one entry. A large pool can have a thousand.
const CONSEQUENCES_MAX: usize = 8;

/// One entry for each cause among `problems`, which are in order, with what follows from it.
pub(super) fn entries(problems: Vec<Problem>, in_kubernetes: bool) -> Vec<ProblemStatus> {
    let mut causes: Vec<(Problem, Vec<String>)> = Vec::new();
    for problem in problems {
        match causes.iter_mut().find(|(cause, _)| cause.explains(&problem)) {
            Some((cause, consequences)) => {
                if cause.kind == problem.kind {
                    cause.about.extend(problem.about);
                }
                consequences.push(problem.what);
            }
            None => causes.push((problem, Vec::new())),
        }
    }
    let entry = |(Problem { kind, what, .. }, mut consequences): (Problem, Vec<String>)| {
        if let more @ 1.. = consequences.len().saturating_sub(CONSEQUENCES_MAX) {
            consequences.truncate(CONSEQUENCES_MAX);
            consequences.push(format!("{more} more"));
        }
        let anywhere = kind.next.split(": kubectl").next().filter(|_| !in_kubernetes);
        let [kind, effect, next] =
            [kind.name, kind.effect, anywhere.unwrap_or(kind.next)].map(str::to_owned);
        ProblemStatus { kind, what, effect, next, consequences }
    };
    causes.into_iter().map(entry).collect()
}

impl ProblemKind {
    pub(super) fn problem(&'static self, what: impl Into<String>) -> Problem {
        Problem { kind: self, what: what.into(), about: Vec::new(), has_consequences: true }
    }
}

impl Problem {
    pub(super) fn about(self, names: impl IntoIterator<Item = String>) -> Self {
        Self { about: names.into_iter().collect(), ..self }
    }

    fn without_consequences(self) -> Self {
        Self { has_consequences: false, ..self }
    }

    /// Whether `other` follows from this one, or is the same at another replica or endpoint.
    fn explains(&self, other: &Self) -> bool {
        if self.kind == other.kind {
            return !self.about.is_empty();
        }
        let mut rules = kinds::CONSEQUENCES.iter();
        let follows =
            rules.any(|(causes, then)| causes.contains(&self.kind) && then.contains(&other.kind));
        self.has_consequences
            && follows
            && (self.about.is_empty() || other.about.iter().all(|one| self.about.contains(one)))
    }
}

#[cfg(test)]
mod tests;
