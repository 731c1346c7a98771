//! The answer to `GET /v1/picks`: the last picks with their reasons.

use std::{collections::BTreeSet, net::SocketAddr, slice::Iter, sync::Arc, time::Instant};

use convoy_picking::scheduling::{NOISE, Profile, Weighted};
use convoy_proto::admin::{CandidateReport, PickReport, PicksReport, ScorerReport, StageReport};
use convoy_serving::extproc::{Considered, PickOutcome, RecentPick};

use super::{gather::Sources, why::why};

impl Sources {
    /// The report of `picks`, and of those in the reports of `others`.
    pub(super) fn report(
        &self,
        picks: &[Arc<RecentPick>],
        others: Vec<PicksReport>,
        now: Instant,
    ) -> PicksReport {
        let profiles = self.service.config.scheduler.profiles();
        let mut picks: Vec<_> =
            picks.iter().map(|recent| report(&self.replica, recent, profiles, now)).collect();
        let mut scorers = Vec::new();
        for other in others.into_iter().filter(|other| !other.picks.is_empty()) {
            scorers.extend(other.scorers);
            picks.extend(other.picks);
            picks.sort_by_key(|pick| pick.age_ms);
        }
        scorers.extend(profiles.iter().flat_map(scorers_of));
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

/// How `profile` picked among `considered`, whose scores are the next ones.
fn stage(
    profile: Option<&Profile>,
    considered: &[Considered],
    scores: &mut Iter<'_, f32>,
) -> StageReport {
    let by = profile.map(scorers_of).unwrap_or_default();
    let candidates: Vec<_> = considered.iter().map(|seen| candidate(seen, scores, &by)).collect();
    let why = why(&candidates, &by, profile.map_or(NOISE, Profile::noise));
    StageReport { why, scorers: by, candidates }
}

fn report(replica: &str, recent: &RecentPick, profiles: &[Profile], now: Instant) -> PickReport {
    let age = now.saturating_duration_since(recent.pick.started_at);
    let (all, mut scores) = (&recent.considered, recent.scores.iter());
    let (answering, reading) = all.split_at(recent.prefill.map_or(all.len(), |(_, first)| first));
    let StageReport { why, candidates, .. } =
        stage(profiles.get(recent.profile), answering, &mut scores);
    let prefill =
        recent.prefill.map(|(profile, _)| stage(profiles.get(profile), reading, &mut scores));
    let (endpoint, refusal, why) = match &recent.pick.outcome {
        PickOutcome::Picked(endpoint) => (Some(*endpoint), None, why),
        PickOutcome::Refused(refusal) => {
            (None, Some(refusal.to_string()), "no endpoint was picked".into())
        }
    };
    PickReport {
        replica: replica.to_owned(),
        number: recent.number,
        request_id: recent.request_id.clone(),
        age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        took_us: u64::try_from(recent.pick.took.as_micros()).unwrap_or(u64::MAX),
        model: recent.model.clone(),
        endpoint,
        refusal,
        why,
        figures: recent.pick.figures,
        candidates,
        prefill,
    }
}

fn candidate(
    seen: &Considered,
    scores: &mut Iter<'_, f32>,
    by: &[ScorerReport],
) -> CandidateReport {
    let names = by.iter().map(|scorer| scorer.name.clone());
    CandidateReport {
        endpoint: SocketAddr::new(seen.address, seen.port),
        score: seen.total,
        scores: names.zip(scores.copied()).collect(),
        matched_blocks: seen.matched_blocks,
        waiting: seen.waiting_requests,
        running: seen.running_requests,
        kv_used: seen.kv_used_ratio,
        in_flight: seen.in_flight_requests,
        cost: seen.cost,
    }
}
