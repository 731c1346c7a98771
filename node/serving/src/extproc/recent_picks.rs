//! Lock-free ring buffer of recent picks and their candidates' scores, for the admin port.
//!
//! All serving threads write to one ring, with one pointer swap per pick. Each thread reuses the
//! entry that it displaced last, so a full ring does not allocate. Only a prompt's size in blocks
//! is stored, never its text.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use convoy_picking::scheduling::{CandidateLoads, Decision, PickContext, RequestCost, Scored};
use convoy_proto::admin::RequestCostReport;

use super::record::{PickRecord, RequestRecord, truncate_name};

/// Capacity of the ring: 20 s at 100 picks/s, or 3 MiB with 16 candidates each.
pub const RECENT_PICKS_MAX: usize = 2048;

/// Candidates stored per pick, best first. Prefill and decode get half each.
const CANDIDATES_MAX: usize = 16;

/// Excluded endpoints stored per pick.
const EXCLUDED_MAX: usize = 4;

/// Shared handle to the ring. The default is disabled and costs nothing.
#[derive(Clone, Debug, Default)]
pub struct RecentPicks {
    ring: Option<Arc<Ring>>,
}

#[derive(Debug)]
struct Ring {
    slots: Box<[ArcSwapOption<RecentPick>]>,
    /// Total picks written.
    written: AtomicU64,
}

/// A pick and its candidates.
#[derive(Clone, Debug, PartialEq)]
pub struct RecentPick {
    /// Sequence number.
    pub number: u64,
    pub request_id: String,
    /// The model after any rewrite; empty if the request has none.
    pub model: String,
    pub pick: PickRecord,
    /// Index of the scheduling profile that picked.
    pub profile: usize,
    /// The best candidates, starting with the picked one.
    pub candidates: Vec<CandidateRecord>,
    /// For each candidate, the unweighted score of each of the profile's scorers.
    pub scores: Vec<f32>,
    /// For a disaggregated request: the prefill profile, and the index of its first entry in
    /// `candidates`.
    pub prefill: Option<(usize, usize)>,
    /// The first few endpoints that were skipped: their circuit breaker is open, their engine is in
    /// sleep mode, or they are new and busy in slow start.
    pub excluded: Vec<SocketAddr>,
}

/// A candidate as the pick saw it; unknown load values are `None`. The struct is kept small because
/// it is written to memory that is no longer in the CPU cache.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CandidateRecord {
    pub address: IpAddr,
    pub port: u16,
    /// The weighted sum of its scores.
    pub total: f32,
    pub matched_blocks: u32,
    pub waiting_requests: Option<u32>,
    pub running_requests: Option<u32>,
    pub kv_used_ratio: Option<f32>,
    /// This replica's in-flight requests at the endpoint.
    pub in_flight_requests: u32,
    /// The working set over the capacity.
    pub working_set: Option<f32>,
    /// The estimated seconds of latency that this choice causes; `None` if no scorer uses them.
    pub cost: Option<RequestCostReport>,
}

/// One thread's reusable memory for recording picks.
#[derive(Debug, Default)]
pub(super) struct RecentPicksScratch {
    /// The entry to overwrite with the next pick.
    spare: Option<Arc<RecentPick>>,
    /// Candidates with their index into the pick's scores.
    ranking: Vec<(usize, Scored)>,
}

impl RecentPicks {
    /// An enabled ring of [`RECENT_PICKS_MAX`] entries.
    pub fn enabled() -> Self {
        Self::with_capacity(RECENT_PICKS_MAX)
    }

    pub fn with_capacity(picks: usize) -> Self {
        let slots = (0..picks).map(|_| ArcSwapOption::empty()).collect();
        Self { ring: Some(Arc::new(Ring { slots, written: AtomicU64::new(0) })) }
    }

    /// An empty ring with the same capacity.
    #[must_use]
    pub fn emptied(&self) -> Self {
        self.ring.as_ref().map(|ring| Self::with_capacity(ring.slots.len())).unwrap_or_default()
    }

    /// Up to `picks_max` picks, newest first.
    pub fn latest(&self, picks_max: usize) -> Vec<Arc<RecentPick>> {
        let mut picks = self.all();
        picks.truncate(picks_max);
        picks
    }

    /// The picks for one request, newest first. There are several if the gateway retried.
    pub fn for_request(&self, request_id: &str) -> Vec<Arc<RecentPick>> {
        let mut picks = self.all();
        picks.retain(|recent| recent.request_id == truncate_name(request_id));
        picks
    }

    fn all(&self) -> Vec<Arc<RecentPick>> {
        let slots = self.ring.iter().flat_map(|ring| ring.slots.iter());
        let mut picks: Vec<_> = slots.filter_map(ArcSwapOption::load_full).collect();
        picks.sort_unstable_by_key(|recent| std::cmp::Reverse(recent.number));
        picks
    }

    /// Stores the pick in `record` with its candidates' scores.
    pub(super) fn push(
        &self,
        record: &RequestRecord,
        scores: Option<PickScores<'_>>,
        scratch: &mut RecentPicksScratch,
    ) {
        let (Some(ring), Some(pick)) = (&self.ring, &record.pick) else { return };
        let number = ring.written.fetch_add(1, Ordering::Relaxed);
        let slot = usize::try_from(number % ring.slots.len() as u64).unwrap_or(0);
        let Some(slot) = ring.slots.get(slot) else { return };
        let RecentPicksScratch { spare, ranking } = scratch;
        let mut entry = spare.take().unwrap_or_else(|| Arc::new(RecentPick::new(pick.clone())));
        // This clones only if the admin port is still reading the spare entry.
        let recent = Arc::make_mut(&mut entry);
        recent.number = number;
        recent.pick.clone_from(pick);
        copy_truncated(&record.request_id, &mut recent.request_id);
        copy_truncated(record.target_model(), &mut recent.model);
        recent.candidates.clear();
        recent.scores.clear();
        recent.prefill = None;
        recent.excluded.clear();
        if let Some(scores) = scores {
            let ejected = scores.context.ejected.iter().take(EXCLUDED_MAX);
            let ejected = ejected.filter_map(|&candidate| scores.context.member(candidate));
            recent.excluded.extend(ejected.map(|member| member.endpoint.key.address));
            recent.profile = scores.decision.profile();
            let prefill = scores.decision.prefill_decision();
            let limit = if prefill.is_some() { CANDIDATES_MAX / 2 } else { CANDIDATES_MAX };
            scores.copy_best(limit, ranking, recent);
            if let Some(decision) = prefill {
                recent.prefill = Some((decision.profile(), recent.candidates.len()));
                let scores = PickScores { decision, ..scores };
                scores.copy_best(limit, ranking, recent);
            }
        }
        *spare = slot.swap(Some(entry));
    }
}

impl RecentPick {
    fn new(pick: PickRecord) -> Self {
        Self {
            number: 0,
            request_id: String::new(),
            model: String::new(),
            pick,
            profile: 0,
            candidates: Vec::new(),
            scores: Vec::new(),
            prefill: None,
            excluded: Vec::new(),
        }
    }
}

fn copy_truncated(name: &str, into: &mut String) {
    into.clear();
    into.push_str(truncate_name(name));
}

/// The inputs and results of scoring, borrowed from the pick.
#[derive(Clone, Copy)]
pub(super) struct PickScores<'p> {
    pub(super) decision: Decision<'p>,
    pub(super) context: &'p PickContext<'p>,
}

impl PickScores<'_> {
    /// Copies the best `limit` candidates.
    fn copy_best(&self, limit: usize, ranking: &mut Vec<(usize, Scored)>, recent: &mut RecentPick) {
        rank(&self.decision, limit, ranking);
        let candidates = self.decision.totals().map(|scored| scored.candidate);
        let among = self.decision.uses_cost().then(|| CandidateLoads::of(self.context, candidates));
        for &(position, scored) in &*ranking {
            let Some(candidate) = self.candidate(scored, among) else { continue };
            recent.candidates.push(candidate);
            let scores = self
                .decision
                .scores()
                .map(|row| row.scores.get(position).copied().map_or(0.0, to_f32));
            recent.scores.extend(scores);
        }
    }

    /// Records one candidate. The cost needs `among`, the loads of all candidates.
    fn candidate(
        &self,
        Scored { candidate, score }: Scored,
        among: Option<CandidateLoads>,
    ) -> Option<CandidateRecord> {
        let (member, load) = (self.context.member(candidate)?, self.context.load(candidate));
        let kv_used_ratio = load.and_then(|load| load.kv_used_ratio());
        Some(CandidateRecord {
            address: member.endpoint.key.address.ip(),
            port: member.endpoint.key.address.port(),
            total: to_f32(score),
            matched_blocks: self
                .context
                .prompt
                .map_or(0, |prompt| prompt.matched_blocks(candidate)),
            waiting_requests: load.and_then(|load| load.waiting_requests()),
            running_requests: load.and_then(|load| load.running_requests()),
            kv_used_ratio: kv_used_ratio.map(to_f32),
            in_flight_requests: member.endpoint.state.load.local_in_flight().requests,
            working_set: member.endpoint.state.working_set.fill_with(0).map(to_f32),
            cost: among.and_then(|among| self.context.cost(candidate, among)).map(report),
        })
    }
}

fn report(cost: RequestCost) -> RequestCostReport {
    RequestCostReport {
        wait_s: to_f32(cost.wait_s),
        prefill_s: to_f32(cost.prefill_s),
        decode_slowdown_s: to_f32(cost.decode_slowdown_s),
        delay_s: to_f32(cost.delay_s),
        kv_pressure_s: to_f32(cost.kv_pressure_s),
        eviction_s: to_f32(cost.eviction_s),
        decode_s: to_f32(cost.decode_s),
        unknown_load_s: to_f32(cost.unknown_load_s),
    }
}

/// Fills `ranking` with up to `limit` candidates: the picked one, then the others by score.
fn rank(decision: &Decision<'_>, limit: usize, ranking: &mut Vec<(usize, Scored)>) {
    let first = decision.first();
    let order = |(_, a): &(usize, Scored), (_, b): &(usize, Scored)| {
        let is_first = (b.candidate == first).cmp(&(a.candidate == first));
        is_first.then(b.score.total_cmp(&a.score)).then(a.candidate.cmp(&b.candidate))
    };
    ranking.clear();
    ranking.extend(decision.totals().enumerate());
    if ranking.len() > limit {
        ranking.select_nth_unstable_by(limit, order);
        ranking.truncate(limit);
    }
    ranking.sort_unstable_by(order);
}

/// Narrows a score for storage. Seven digits are enough for a person to compare scores.
#[expect(clippy::cast_possible_truncation, reason = "further digits are not shown")]
fn to_f32(score: f64) -> f32 {
    score as f32
}

#[cfg(test)]
mod tests;
