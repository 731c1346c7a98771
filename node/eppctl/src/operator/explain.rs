//! The text of `eppctl explain`: a pick's endpoint, the reason, and the scores of the candidates.
//! `MATCHED` is the predicted prefix cache hit. The routing cost is the seconds of waiting that the
//! request would add to the pool; `convoy_proto::admin::RequestCostReport` defines its terms.

use convoy_proto::admin::{
    CandidateReport, HeldStats, PickReport, PicksReport, QueuedBehind, ScorerReport, UnparsedPrompt,
};

use super::table::{TextTable, duration, line, or_dash, percent};

/// The last picks, one per line.
pub(super) fn list_to_text(report: &PicksReport, width: Option<usize>) -> String {
    if report.picks.is_empty() {
        return "no picks yet\n".to_owned();
    }
    let mut table = TextTable::new(&["AGE", "REQUEST", "MODEL", "ENDPOINT", "MATCHED", "WHY"]);
    for pick in &report.picks {
        let rejection = || pick.rejection.clone().unwrap_or_default();
        table.row([
            duration(pick.age_ms),
            pick.request_id.clone(),
            pick.model.clone(),
            or_dash(pick.endpoint),
            matched(pick),
            if pick.endpoint.is_some() { pick.why.clone() } else { rejection() },
        ]);
    }
    let mut text = String::new();
    table.write(&mut text, width);
    text
}

/// Every pick in detail.
pub(super) fn to_text(report: &PicksReport, width: Option<usize>) -> String {
    let picks = report.picks.iter().map(|pick| pick_to_text(pick, &report.scorers, width));
    picks.collect::<Vec<_>>().join("\n")
}

fn pick_to_text(pick: &PickReport, scorers: &[ScorerReport], width: Option<usize>) -> String {
    let mut text = String::new();
    let mut push = |part: String| line(&mut text, &part);
    let PickReport { request_id, model, age_ms, took_us, .. } = pick;
    let model = if model.is_empty() { "no model" } else { model };
    let age = duration(*age_ms);
    let by = if pick.replica.is_empty() { String::new() } else { format!(" by {}", pick.replica) };
    let pool = pick.pool.as_ref().map(|pool| format!(" in pool {pool}")).unwrap_or_default();
    push(format!("request {request_id} for {model}{pool}, {age} ago, decided{by} in {took_us} us"));
    if let Some(queued_ms) = pick.stats.queued_ms.filter(|&queued_ms| queued_ms > 0) {
        let position = pick.stats.queued_behind.map(queue_position).unwrap_or_default();
        push(format!("waited {} in the flow control queue{position}", duration(queued_ms)));
    }
    if let Some(held) = pick.stats.held {
        push(hold(held));
    }
    match (&pick.endpoint, &pick.rejection) {
        (Some(endpoint), _) => push(format!("went to {endpoint}: {}", pick.why)),
        (None, rejection) => push(format!("was rejected: {}", or_dash(rejection.as_ref()))),
    }
    if pick.stats.prompt_blocks > 0 {
        let (blocks, tokens) = (pick.stats.prompt_blocks, pick.stats.block_tokens);
        push(format!("its prompt has {blocks} blocks of {tokens} tokens"));
    }
    if let Some(reason) = pick.stats.unparsed {
        push(format!("its prompt was not used: {}", why_unused(reason)));
    }
    if pick.stats.ejected > 0 {
        let named = pick.ejected_endpoints.iter().map(ToString::to_string);
        let others = (pick.stats.ejected as usize).saturating_sub(named.len());
        let all: Vec<_> = named.chain((others > 0).then(|| format!("{others} others"))).collect();
        push(format!("skipped (ejected, asleep or in slow start): {}", all.join(", ")));
    }
    if pick.stats.not_admitted > 0 {
        push(format!("endpoints that admission left out: {}", pick.stats.not_admitted));
    }
    if pick.stats.filtered_out > 0 {
        push(format!("endpoints removed by filters: {}", pick.stats.filtered_out));
    }
    if pick.candidates.is_empty() {
        return text;
    }
    tables(&pick.candidates, scorers, &mut text, width);
    let others = (pick.stats.candidates_total as usize).saturating_sub(pick.candidates.len());
    if others > 0 {
        line(&mut text, &format!("and {others} that scored less"));
    }
    if let Some(stage) = &pick.prefill {
        let endpoint = or_dash(stage.candidates.first().map(|first| first.endpoint));
        line(&mut text, &format!("\nits prompt went to {endpoint} for prefill: {}", stage.why));
        tables(&stage.candidates, &stage.scorers, &mut text, width);
    }
    text
}

fn tables(
    all: &[CandidateReport],
    scorers: &[ScorerReport],
    text: &mut String,
    width: Option<usize>,
) {
    text.push('\n');
    candidates(all, scorers).write(text, width);
    if all.iter().any(|candidate| candidate.cost.is_some()) {
        text.push_str("\nrouting cost in seconds:\n");
        costs(all).write(text, width);
    }
}

fn why_unused(reason: UnparsedPrompt) -> &'static str {
    match reason {
        UnparsedPrompt::Path => "its path belongs to no known API",
        UnparsedPrompt::Encoding => "the body is compressed, or not UTF-8",
        UnparsedPrompt::Syntax => "the body is malformed for the path's API",
        UnparsedPrompt::Prompt => "the body's prompt fields have no text or token ids",
        UnparsedPrompt::Body => "the gateway sends no body before the pick",
    }
}

fn hold(HeldStats { waited_ms, total_ms, behind }: HeldStats) -> String {
    let position = match behind {
        0 => "as the only one".to_owned(),
        behind => format!("behind {behind} others"),
    };
    let (waited, total) = (duration(waited_ms), duration(total_ms));
    let retried =
        if total == waited { String::new() } else { format!("; {total} with earlier tries") };
    format!("was held for {waited} for KV cache capacity, {position}{retried}")
}

fn queue_position(QueuedBehind { higher_priority, same_priority }: QueuedBehind) -> String {
    match (higher_priority, same_priority) {
        (0, 0) => ", at its front".to_owned(),
        (0, same) => format!(", behind {same} of its priority"),
        (higher, 0) => format!(", behind {higher} of higher priority"),
        (higher, same) => format!(", behind {higher} of higher priority and {same} of its own"),
    }
}

/// One row for each candidate, with a column for each scorer.
fn candidates(all: &[CandidateReport], scorers: &[ScorerReport]) -> TextTable {
    let has_scored = |scorer: &&ScorerReport| {
        all.iter().any(|candidate| candidate.scores.contains_key(&scorer.name))
    };
    let scorers: Vec<_> = scorers.iter().filter(has_scored).cloned().collect();
    let short = |scorer: &ScorerReport| {
        let name = scorer.name.strip_suffix("-scorer").unwrap_or(&scorer.name);
        format!("{name} x{}", scorer.weight)
    };
    let names: Vec<String> = scorers.iter().map(short).collect();
    let fixed_columns =
        ["SCORE", "MATCHED", "WAITING", "RUNNING", "KV", "WORKING SET", "IN FLIGHT"];
    let heading = ["CANDIDATE"].into_iter().chain(names.iter().map(String::as_str));
    let mut table = TextTable::new(&heading.chain(fixed_columns).collect::<Vec<_>>());
    for candidate in all {
        let score = |scorer: &ScorerReport| candidate.scores.get(&scorer.name).copied();
        let cells = scorers.iter().map(|scorer| format!("{:.2}", score(scorer).unwrap_or(0.0)));
        let rest = [
            format!("{:.2}", candidate.score),
            candidate.matched_blocks.to_string(),
            or_dash(candidate.waiting),
            or_dash(candidate.running),
            or_dash(candidate.kv_used.map(f64::from).map(percent)),
            or_dash(candidate.working_set.map(f64::from).map(percent)),
            candidate.in_flight.to_string(),
        ];
        table.row([candidate.endpoint.to_string()].into_iter().chain(cells).chain(rest));
    }
    table
}

/// One row per candidate, with the routing cost and its terms.
fn costs(all: &[CandidateReport]) -> TextTable {
    let mut table = TextTable::new(&[
        "CANDIDATE",
        "COST",
        "BACKLOG",
        "PREFILL",
        "DECODE SLOWDOWN",
        "LATER ARRIVALS",
        "KV PRESSURE",
        "EVICTION",
        "DECODE",
        "UNKNOWN LOAD",
    ]);
    for candidate in all {
        let cost = candidate.cost.unwrap_or_default();
        let terms = [
            cost.wait_s,
            cost.prefill_s,
            cost.decode_slowdown_s,
            cost.delay_s,
            cost.kv_pressure_s,
            cost.eviction_s,
            cost.decode_s,
            cost.unknown_load_s,
        ];
        let seconds = [terms.iter().sum()]
            .into_iter()
            .chain(terms)
            .map(|seconds: f32| format!("{seconds:.3}"));
        table.row([candidate.endpoint.to_string()].into_iter().chain(seconds));
    }
    table
}

/// The predicted prefix cache hit on the picked endpoint, as a percentage of the prompt.
fn matched(pick: &PickReport) -> String {
    let cached = pick.candidates.first().map_or(0, |candidate| candidate.matched_blocks);
    match (&pick.endpoint, pick.stats.prompt_blocks) {
        (None, _) | (_, 0) => "-".to_owned(),
        (Some(_), blocks) => percent(f64::from(cached) / f64::from(blocks)),
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::RequestCostReport;

    use super::*;

    fn candidate(endpoint: &str, cost: Option<RequestCostReport>) -> CandidateReport {
        CandidateReport {
            endpoint: endpoint.parse().unwrap(),
            score: 1.0,
            scores: [].into(),
            matched_blocks: 0,
            waiting: None,
            running: None,
            kv_used: None,
            working_set: None,
            in_flight: 0,
            cost,
        }
    }

    fn text_of(candidates: &[CandidateReport]) -> String {
        let mut text = String::new();
        tables(candidates, &[], &mut text, None);
        text
    }

    #[test]
    fn the_cost_table_shows_the_sum_and_each_part() {
        let cost = RequestCostReport {
            wait_s: 0.5,
            prefill_s: 0.25,
            decode_slowdown_s: 0.125,
            delay_s: 1.0,
            kv_pressure_s: 2.0,
            eviction_s: 4.0,
            decode_s: 0.75,
            unknown_load_s: 1.25,
        };
        let text = text_of(&[candidate("10.0.0.1:8000", Some(cost))]);
        let (_, table) = text.split_once("routing cost in seconds:\n").unwrap();
        let expected = [
            "CANDIDATE       COST  BACKLOG  PREFILL  DECODE SLOWDOWN  LATER ARRIVALS  KV PRESSURE  EVICTION  DECODE  UNKNOWN LOAD",
            "10.0.0.1:8000  9.875    0.500    0.250            0.125           1.000        2.000     4.000   0.750         1.250",
        ];
        assert_eq!(table.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn each_candidate_shows_its_working_set() {
        let filled =
            CandidateReport { working_set: Some(0.87), ..candidate("10.0.0.1:8000", None) };
        let text = text_of(&[filled]);
        assert!(text.contains("WORKING SET") && text.contains("87%"), "{text}");
    }

    #[test]
    fn a_request_that_was_held_and_then_rejected_shows_its_wait() {
        let pick = serde_json::json!({
            "number": 1, "request_id": "a", "age_ms": 0, "took_us": 0, "model": "m", "why": "",
            "refusal": "the caches are full", "candidates": [],
            "held": {"waited_ms": 240_000, "total_ms": 481_000, "behind": 7},
        });
        let text = pick_to_text(&serde_json::from_value(pick).unwrap(), &[], None);
        let expected = "was held for 4m for KV cache capacity, behind 7 others; 8m with earlier tries\n\
                        was rejected: the caches are full\n";
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn there_is_no_cost_table_unless_a_scorer_uses_cost() {
        assert!(!text_of(&[candidate("10.0.0.1:8000", None)]).contains("COST"));
    }
}
