//! Problems of the pool and its endpoints.

use convoy_proto::admin::{EndpointStatus, SetAsideReason, StatusReport};

use super::{Facts, Problem, kinds};
use crate::pool::UnheardReason;

pub(super) fn find(status: &StatusReport, facts: &Facts, found: &mut Vec<Problem>) {
    if status.list_refused {
        found.push(kinds::LIST_REFUSED.problem(
            "the list of endpoints is invalid; the last valid one stays in force, and the log says why",
        ));
    }
    endpoints(&status.endpoints, status.queue.is_some(), facts, found);
    if let Some(connections) = facts.scrapes_max {
        found.push(kinds::SCRAPES_IN_TURN.problem(format!(
            "metrics pages are read in turn, over {connections} connections: the process may open too few files"
        )));
    }
    found.extend(facts.unheard.iter().map(|(resource, reason)| {
        match reason {
            UnheardReason::Denied => kinds::RIGHT_MISSING
                .problem(format!("the service account may not get, list and watch {resource}")),
            UnheardReason::Failing => {
                kinds::API_SILENT.problem(format!("the API server does not tell of {resource}"))
            }
        }
    }));
    found.extend(facts.objectives.iter().map(|(model, objective)| {
        kinds::OBJECTIVE_UNKNOWN.problem(format!(
            "modelObjectives gives {model} the objective {objective}, which does not exist"
        ))
    }));
}

fn endpoints(
    endpoints: &[EndpointStatus],
    requests_wait: bool,
    facts: &Facts,
    found: &mut Vec<Problem>,
) {
    let so = if requests_wait { "requests wait for one" } else { "every request is refused" };
    if endpoints.is_empty() {
        found.push(kinds::POOL_EMPTY.problem(format!("the pool has no endpoints, so {so}")));
        return;
    }
    let unready: Vec<_> = endpoints.iter().filter(|endpoint| !endpoint.ready).collect();
    if unready.len() == endpoints.len() {
        found.push(kinds::NONE_READY.problem(format!("no endpoint is ready, so {so}")));
    } else if let Some(first) = unready.first() {
        let what = format!("{} not ready, and not picked", several(unready.len(), first));
        found.push(kinds::ENDPOINTS_UNREADY.problem(what));
    }
    found.extend(endpoints.iter().filter(|endpoint| is_gone(endpoint)).map(
        |EndpointStatus { address, .. }| {
            let what = format!("{address} is gone: connections are refused");
            kinds::ENDPOINTS_FAILING.problem(what).about([address.to_string()])
        },
    ));
    let is_unknown = |endpoint: &&EndpointStatus| {
        let EndpointStatus { waiting, running, kv_used, .. } = endpoint;
        let is_unknown = waiting.is_none() && running.is_none() && kv_used.is_none();
        let hangs = endpoint.problem.as_deref() == Some(kinds::ENDPOINT_HANGS.name);
        let is_late = endpoint.age_ms.is_some_and(|age| facts.late_loads_ms.contains(&age.into()));
        endpoint.ready && is_unknown && !is_late && !is_gone(endpoint) && !hangs
    };
    let unknown: Vec<_> = endpoints.iter().filter(is_unknown).collect();
    if let Some(first) = unknown.first() {
        let several = several(unknown.len(), first);
        let what = format!("{several} of unknown load, and picked last: check the metrics page");
        found.push(kinds::LOADS_UNKNOWN.problem(what));
    }
}

fn is_gone(endpoint: &EndpointStatus) -> bool {
    endpoint.set_aside == Some(SetAsideReason::Gone)
}

/// Names one endpoint by its address, several by their number and the first address.
fn several(count: usize, first: &EndpointStatus) -> String {
    match count {
        1 => format!("{} is", first.address),
        _ => format!("{count} endpoints, {} among them, are", first.address),
    }
}
