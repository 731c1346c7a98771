//! Builds the response to `GET /v1/picks`: recent picks, each with an explanation. A profile is a
//! sequence of filters, weighted scorers and a picker, which makes the final choice. With
//! disaggregation a pick has two stages, decode and prefill, each with a profile. Costs are in
//! seconds; `RequestCostReport` describes the terms.

use std::{collections::BTreeSet, net::SocketAddr, slice::Iter, sync::Arc, time::Instant};

use convoy_picking::scheduling::{NOISE, Profile, Weighted, score_min};
use convoy_proto::admin::{CandidateReport, PickReport, PicksReport, ScorerReport, StageReport};
use convoy_serving::extproc::{CandidateRecord, PickOutcome, RecentPick, RecentPicks};

use super::{Reporter, elapsed_ms};

impl Reporter {
    /// Reports the local picks that `find` selects, merged with the reports of `others`.
    pub fn picks(
        &self,
        find: impl Fn(&RecentPicks) -> Vec<Arc<RecentPick>>,
        others: Vec<PicksReport>,
        now: Instant,
    ) -> PicksReport {
        let all = self.pools.load_full();
        let pools =
            if self.name().is_some() { std::slice::from_ref(&self.pool) } else { all.served() };
        let (mut picks, mut scorers, mut own) = (Vec::new(), Vec::new(), Vec::new());
        for service in pools.iter().map(|pool| &pool.service) {
            let (profiles, found) =
                (service.config.scheduler.profiles(), find(&service.recent_picks));
            let pool = all.named.as_ref().map(|_| &service.name);
            picks.extend(
                found
                    .iter()
                    .map(|recent| report(&self.replica, pool.cloned(), recent, profiles, now)),
            );
            if pools.len() == 1 || !found.is_empty() {
                own.extend(profiles.iter().flat_map(scorers_of));
            }
        }
        for other in others.into_iter().filter(|other| !other.picks.is_empty()) {
            scorers.extend(other.scorers);
            picks.extend(other.picks);
        }
        picks.sort_by_key(|pick| pick.age_ms);
        scorers.extend(own);
        let mut names = BTreeSet::new();
        scorers.retain(|scorer| names.insert(scorer.name.clone()));
        PicksReport { scorers, picks }
    }
}

fn scorers_of(profile: &Profile) -> Vec<ScorerReport> {
    let scorer = |Weighted { scorer, weight }: &Weighted| ScorerReport {
        name: scorer.name.to_string(),
        weight: weight.get(),
    };
    profile.scorers.iter().map(scorer).collect()
}

/// Explains how `profile` picked among `considered`, consuming their scores from `all_scores`.
fn stage(
    profile: Option<&Profile>,
    considered: &[CandidateRecord],
    all_scores: &mut Iter<'_, f32>,
) -> StageReport {
    let scorers = profile.map(scorers_of).unwrap_or_default();
    let candidates: Vec<_> =
        considered.iter().map(|endpoint| candidate(endpoint, all_scores, &scorers)).collect();
    let why = why(&candidates, &scorers, profile.map_or(NOISE, Profile::noise));
    StageReport { why, scorers, candidates }
}

fn report(
    replica: &str,
    pool: Option<String>,
    recent: &RecentPick,
    profiles: &[Profile],
    now: Instant,
) -> PickReport {
    let (all, mut scores) = (&recent.candidates, recent.scores.iter());
    let (decode_candidates, prefill_candidates) =
        all.split_at(recent.prefill.map_or(all.len(), |(_, first)| first));
    let StageReport { why, candidates, .. } =
        stage(profiles.get(recent.profile), decode_candidates, &mut scores);
    let prefill = recent
        .prefill
        .map(|(profile, _)| stage(profiles.get(profile), prefill_candidates, &mut scores));
    let (endpoint, rejection, why) = match &recent.pick.outcome {
        PickOutcome::Picked(endpoint) if recent.pick.is_probe => (
            Some(*endpoint),
            None,
            format!("a half-open probe of an endpoint that failed recently; {why}"),
        ),
        PickOutcome::Picked(endpoint)
            if recent.pick.is_speed_probe && candidates.iter().any(|it| it.cost.is_some()) =>
        {
            let probe = "a probe of an endpoint that seems slow, priced like the fastest";
            (Some(*endpoint), None, format!("{probe}; {why}"))
        }
        PickOutcome::Picked(endpoint)
            if recent.pick.stats.not_admitted > 0 && candidates.len() == 1 =>
        {
            (Some(*endpoint), None, "admission by working set allowed no other endpoint".to_owned())
        }
        PickOutcome::Picked(endpoint) => (Some(*endpoint), None, why),
        PickOutcome::Rejected(rejection) => {
            (None, Some(rejection.to_string()), "no endpoint was picked".into())
        }
    };
    let why = match recent.pick.avoided {
        Some((address, avoidance)) => format!("{why}; it avoided {address}, which {avoidance}"),
        None => why,
    };
    PickReport {
        replica: replica.to_owned(),
        pool,
        number: recent.number,
        request_id: recent.request_id.clone(),
        age_ms: elapsed_ms(recent.pick.started_at, now),
        took_us: u64::try_from(recent.pick.took.as_micros()).unwrap_or(u64::MAX),
        model: recent.model.clone(),
        endpoint,
        rejection,
        why,
        stats: recent.pick.stats,
        ejected_endpoints: recent.excluded.clone(),
        candidates,
        prefill,
    }
}

fn candidate(
    considered: &CandidateRecord,
    all_scores: &mut Iter<'_, f32>,
    scorers: &[ScorerReport],
) -> CandidateReport {
    let names = scorers.iter().map(|scorer| scorer.name.clone());
    CandidateReport {
        endpoint: SocketAddr::new(considered.address, considered.port),
        score: considered.total,
        scores: names.zip(all_scores.copied()).collect(),
        matched_blocks: considered.matched_blocks,
        waiting: considered.waiting_requests,
        running: considered.running_requests,
        kv_used: considered.kv_used_ratio,
        in_flight: considered.in_flight_requests,
        working_set: considered.working_set,
        cost: considered.cost,
    }
}

/// Scores that differ by less than this count as equal, since floating-point sums are inexact.
const ROUNDING_ERROR_MAX: f32 = 1e-5;

/// Explains a pick in one sentence. `candidates` begins with the picked endpoint, followed by the
/// best of the others. Scores within the fraction `noise` of the best count as equally good.
fn why(candidates: &[CandidateReport], scorers: &[ScorerReport], noise: f64) -> String {
    let [picked, others @ ..] = candidates else {
        return "no endpoint was left to be scored".to_owned();
    };
    let Some(next) = others.first() else {
        return "it was the only candidate".to_owned();
    };
    // The pick need not have the highest score: pickers break ties at random, spread requests on
    // purpose, or hash a new prompt so that all replicas agree.
    let ahead = picked.score - next.score;
    if ahead.abs() < ROUNDING_ERROR_MAX {
        let equals =
            |other: &&CandidateReport| (picked.score - other.score).abs() < ROUNDING_ERROR_MAX;
        let equals: Vec<_> = others.iter().filter(equals).collect();
        return format!("the picker's choice, tied with {}", describe(&equals));
    }
    let best = if ahead < 0.0 { next } else { picked };
    let threshold = score_min(best.score.into(), noise);
    let is_comparable = |candidate: &&CandidateReport| {
        f64::from(candidate.score) >= threshold && candidate.matched_blocks >= best.matched_blocks
    };
    let comparable: Vec<_> = others.iter().filter(is_comparable).collect();
    if is_comparable(&picked) && !comparable.is_empty() {
        return format!("the picker's choice, about as good as {}", describe(&comparable));
    }
    if ahead < 0.0 {
        let behind = -ahead;
        return format!("the picker's choice, though {} scored {behind:.2} more", next.endpoint);
    }
    if let ([_only], Some(why)) = (scorers, why_cheaper(picked, next)) {
        return why;
    }
    let lead = |scorer: &ScorerReport| {
        let score = |candidate: &CandidateReport| {
            candidate.scores.get(&scorer.name).copied().unwrap_or(0.0)
        };
        f64::from(score(picked) - score(next)) * scorer.weight
    };
    let most = scorers.iter().max_by(|a, b| lead(a).total_cmp(&lead(b)));
    let most = most.map_or("", |scorer| &scorer.name);
    format!("{ahead:.2} ahead of {}, most of it by {most}", next.endpoint)
}

/// Names the cost term that saves most, or returns `None` if `picked` is not known to cost less.
fn why_cheaper(picked: &CandidateReport, next: &CandidateReport) -> Option<String> {
    let (own, other) = picked.cost.zip(next.cost)?;
    if other.unknown_load_s > own.unknown_load_s && own.unknown_load_s <= 0.0 {
        return Some(format!("ahead of {}, whose load is not known", next.endpoint));
    }
    let savings = [
        (other.wait_s - own.wait_s, "its prefill backlog is shorter"),
        (
            other.prefill_s + other.decode_slowdown_s - own.prefill_s - own.decode_slowdown_s,
            if picked.matched_blocks > next.matched_blocks {
                "it has more of the prompt cached"
            } else {
                "its prefill is faster"
            },
        ),
        (other.delay_s - own.delay_s, "fewer requests are delayed there"),
        (other.kv_pressure_s - own.kv_pressure_s, "less of its KV cache is in use"),
        (other.decode_s - own.decode_s, "it decodes faster"),
        (other.unknown_load_s - own.unknown_load_s, "it has responded more recently"),
        (other.eviction_s - own.eviction_s, "it evicts less of other conversations"),
    ];
    let saved_s: f32 = savings.iter().map(|(saved_s, _)| saved_s).sum();
    let (_, reason) = savings.into_iter().max_by(|(a, _), (b, _)| a.total_cmp(b))?;
    let saved = if saved_s < 0.001 { "slightly".to_owned() } else { format!("{saved_s:.3} s") };
    (saved_s > 0.0).then(|| format!("costs {saved} less than {}: {reason}", next.endpoint))
}

/// Describes one endpoint by its address, and several by their number.
fn describe(others: &[&CandidateReport]) -> String {
    match others {
        [other] => other.endpoint.to_string(),
        others => format!("{} others", others.len()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use convoy_picking::scheduling::NOISE;
    use convoy_proto::admin::RequestCostReport;

    use super::*;

    /// Each row has an endpoint's scores from `queue` (weight 2) and `prefix` (weight 3). An
    /// endpoint with a prefix score has one block cached.
    #[track_caller]
    fn check(rows: &[(f32, f32)], expected: &str) {
        let scorer = |(name, weight): (&str, f64)| ScorerReport { name: name.to_owned(), weight };
        let candidate = |(number, &(queue, prefix)): (u8, &(f32, f32))| CandidateReport {
            endpoint: SocketAddr::from(([10, 0, 0, number], 80)),
            score: 2.0 * queue + 3.0 * prefix,
            scores: [("queue".to_owned(), queue), ("prefix".to_owned(), prefix)].into(),
            matched_blocks: u32::from(prefix > 0.0),
            waiting: None,
            running: None,
            kv_used: None,
            working_set: None,
            in_flight: 0,
            cost: None,
        };
        let candidates: Vec<_> = (1..).zip(rows).map(candidate).collect();
        let scorers = [("queue", 2.0), ("prefix", 3.0)].map(scorer);
        assert_eq!(why(&candidates, &scorers, NOISE), expected);
    }

    #[test]
    fn the_scorer_that_made_most_of_the_difference_is_named() {
        check(&[(0.0, 1.0), (1.0, 0.0)], "1.00 ahead of 10.0.0.2:80, most of it by prefix");
        check(&[(1.0, 0.5), (0.5, 0.5)], "1.00 ahead of 10.0.0.2:80, most of it by queue");
    }

    #[test]
    fn the_cost_term_that_saves_most_is_named() {
        let candidate = |number, score, matched_blocks, terms: [f32; 5]| {
            let [wait_s, prefill_s, decode_slowdown_s, delay_s, kv_pressure_s] = terms;
            CandidateReport {
                endpoint: SocketAddr::from(([10, 0, 0, number], 80)),
                score,
                scores: [("cost".to_owned(), score)].into(),
                matched_blocks,
                waiting: None,
                running: Some(0),
                kv_used: None,
                working_set: None,
                in_flight: 0,
                cost: Some(RequestCostReport {
                    wait_s,
                    prefill_s,
                    decode_slowdown_s,
                    delay_s,
                    kv_pressure_s,
                    ..RequestCostReport::default()
                }),
            }
        };
        let scorers = [ScorerReport { name: "cost".to_owned(), weight: 1.0 }];
        // Each row has the runner-up's matched blocks and cost terms. The picked endpoint has one
        // block cached, and each of its terms is 0.25 s.
        let rows = [
            (1, [1.0, 0.25, 0.25, 0.5, 0.25], "its prefill backlog is shorter"),
            (0, [0.75, 0.75, 0.5, 0.0, 0.25], "it has more of the prompt cached"),
            (1, [0.25, 1.25, 0.25, 0.25, 0.25], "its prefill is faster"),
            (1, [0.25, 0.25, 0.25, 1.25, 0.25], "fewer requests are delayed there"),
            (1, [0.25, 0.25, 0.25, 0.25, 1.25], "less of its KV cache is in use"),
        ];
        for (matched, terms, reason) in rows {
            let both = [candidate(1, 1.0, 1, [0.25; 5]), candidate(2, 0.5, matched, terms)];
            let expected = format!("costs 1.000 s less than 10.0.0.2:80: {reason}");
            assert_eq!(why(&both, &scorers, NOISE), expected);
        }
        let cost = Some(RequestCostReport { unknown_load_s: 2.0, ..RequestCostReport::default() });
        let unscraped = CandidateReport { running: None, cost, ..candidate(2, 0.0, 1, [0.5; 5]) };
        let why = why(&[candidate(1, 1.0, 1, [0.25; 5]), unscraped], &scorers, NOISE);
        assert_eq!(why, "ahead of 10.0.0.2:80, whose load is not known");
    }

    #[test]
    fn the_picker_decides_where_scores_do_not() {
        check(&[(0.1, 0.2), (0.1, 0.2)], "the picker's choice, tied with 10.0.0.2:80");
        check(&[(0.1, 0.2), (0.1, 0.2), (0.1, 0.2)], "the picker's choice, tied with 2 others");
        check(
            &[(0.0, 0.0), (0.5, 0.0)],
            "the picker's choice, though 10.0.0.2:80 scored 1.00 more",
        );
    }

    #[test]
    fn the_picker_decides_among_comparable_scores() {
        let candidate = "the picker's choice, about as good as 10.0.0.2:80";
        check(&[(0.50, 0.2), (0.49, 0.2)], candidate);
        check(&[(0.49, 0.2), (0.50, 0.2)], candidate);
        check(
            &[(0.50, 0.2), (0.49, 0.2), (0.49, 0.2), (0.1, 0.2)],
            &candidate.replace("10.0.0.2:80", "2 others"),
        );
    }

    #[test]
    fn an_endpoint_with_a_shorter_cached_prefix_is_not_comparable() {
        check(&[(0.0, 0.5), (0.745, 0.0)], "0.01 ahead of 10.0.0.2:80, most of it by prefix");
    }

    #[test]
    fn without_a_choice_there_is_no_reason() {
        check(&[(0.1, 0.2)], "it was the only candidate");
        check(&[], "no endpoint was left to be scored");
    }
}
