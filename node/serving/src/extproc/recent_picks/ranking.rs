//! The best candidates of a pick, copied from memory that the next pick overwrites.

use std::{
    cmp::Ordering,
    time::{Duration, Instant},
};

use convoy_picking::{
    endpoints::{Member, PoolSpeeds, ProjectedLoad, PromptWork, View},
    scheduling::{Candidate, Decision, PromptMatch, RequestCost, Scored},
};
use convoy_proto::admin::RequestCostReport;

use super::{Considered, RecentPick};

/// What a pick scored its candidates by.
#[derive(Clone, Copy)]
pub(in crate::extproc) struct PickScores<'p> {
    pub(in crate::extproc) decision: Decision<'p>,
    pub(in crate::extproc) view: &'p View,
    pub(in crate::extproc) load_age_max: Duration,
    pub(in crate::extproc) prompt: Option<PromptMatch<'p>>,
    pub(in crate::extproc) prompt_tokens: u32,
    pub(in crate::extproc) speeds: PoolSpeeds,
}

impl PickScores<'_> {
    /// Copies the best `kept` candidates, as the pick saw them at `now`.
    pub(super) fn copy_best(
        &self,
        kept: usize,
        now: Instant,
        ranking: &mut Vec<(usize, Scored)>,
        recent: &mut RecentPick,
    ) {
        rank(&self.decision, kept, ranking);
        for &(position, scored) in &*ranking {
            let Some(considered) = self.considered(scored, now) else { continue };
            recent.considered.push(considered);
            let scores = self.decision.scores().map(|row| short(row.scores.get(position).copied()));
            recent.scores.extend(scores);
        }
    }

    fn considered(&self, Scored { candidate, score }: Scored, now: Instant) -> Option<Considered> {
        let member = self.view.members.get(candidate.0 as usize)?;
        let load = member.load(now, self.load_age_max);
        let kv_used_ratio = load.and_then(|load| load.kv_used_ratio());
        Some(Considered {
            address: member.endpoint.key.address.ip(),
            port: member.endpoint.key.address.port(),
            total: short(Some(score)),
            matched_blocks: self.prompt.map_or(0, |prompt| prompt.matched_blocks(candidate)),
            waiting_requests: load.and_then(|load| load.waiting_requests()),
            running_requests: load.and_then(|load| load.running_requests()),
            kv_used_ratio: kv_used_ratio.map(|ratio| short(Some(ratio))),
            in_flight_requests: member.endpoint.in_flight.requests(),
            cost: self.decision.goes_by_cost().then(|| self.cost(member, load, candidate, now)),
        })
    }

    fn cost(
        &self,
        member: &Member,
        load: Option<ProjectedLoad<'_>>,
        candidate: Candidate,
        now: Instant,
    ) -> RequestCostReport {
        let held = self.prompt.map_or(0, |prompt| prompt.matched_tokens(candidate));
        let work = PromptWork::of(self.prompt_tokens.saturating_sub(held), self.prompt_tokens);
        let cost = RequestCost::at(&member.endpoint, load, work, &self.speeds, now);
        let [wait_s, read_s, busy_s, delay_s, full_s] =
            [cost.wait_s, cost.reads_s, cost.busy_s, cost.delay_s, cost.full_s]
                .map(|seconds| short(Some(seconds)));
        RequestCostReport { wait_s, read_s, busy_s, delay_s, full_s }
    }
}

/// Leaves in `ranking` the candidates that are kept: the picked one first, then the best.
fn rank(decision: &Decision<'_>, kept: usize, ranking: &mut Vec<(usize, Scored)>) {
    let first = decision.first();
    let order = |(_, a): &(usize, Scored), (_, b): &(usize, Scored)| -> Ordering {
        let is_first = (b.candidate == first).cmp(&(a.candidate == first));
        is_first.then(b.score.total_cmp(&a.score)).then(a.candidate.cmp(&b.candidate))
    };
    ranking.clear();
    ranking.extend(decision.totals().enumerate());
    if kept < ranking.len() {
        ranking.select_nth_unstable_by(kept, order);
        ranking.truncate(kept);
    }
    ranking.sort_unstable_by(order);
}

/// A score as it is kept. Seven digits are enough to compare scores by eye.
#[expect(clippy::cast_possible_truncation, reason = "further digits are not shown")]
fn short(score: Option<f64>) -> f32 {
    score.unwrap_or(0.0) as f32
}
