//! The proposer's handle: bounded intakes for sightings and outcomes, which survive its restarts.

use std::ops::RangeInclusive;

use convoy_prefix_index::{Origin, Outcome, Refusal, Sequence};
use convoy_raft::machine::{Applied, ApplyNotice, ItemOutcome};
use convoy_system::intake::Intake;

/// Entries whose outcomes wait for the proposer.
const RETURNS_WAITING_MAX: usize = 1024;

/// The outcomes in one entry of the log.
#[derive(Debug)]
pub(super) enum Returned {
    OwnOutcomes(OwnOutcomes),
    /// None is of a proposal of this replica.
    Others,
}

#[derive(Debug)]
pub(super) struct OwnOutcomes {
    pub(super) origin: Origin,
    /// The log takes no sequence up to this one any more.
    pub(super) up_to: Sequence,
    /// The sequences whose outcomes these are.
    pub(super) returned: Vec<RangeInclusive<u64>>,
    pub(super) refused: Vec<(Sequence, Refusal)>,
}

impl OwnOutcomes {
    pub(super) fn new(origin: Origin) -> Self {
        Self { origin, up_to: Sequence(0), returned: Vec::new(), refused: Vec::new() }
    }

    pub(super) fn add(&mut self, sequence: Sequence, outcome: &Outcome) {
        self.up_to = self.up_to.max(sequence);
        if let Outcome::Refused(refusal) = outcome {
            self.refused.push((sequence, *refusal));
        }
        match self.returned.last_mut() {
            Some(range) if range.end() + 1 == sequence.0 => *range = *range.start()..=sequence.0,
            Some(_) | None => self.returned.push(sequence.0..=sequence.0),
        }
    }
}

/// Reaches the running proposer. Clones are the same.
#[derive(Clone, Debug)]
pub(super) struct ProposerHandle {
    pub(super) returns: Intake<Returned>,
    /// Identifies this life of the replica.
    pub(super) start: u64,
}

impl ProposerHandle {
    pub(super) fn new() -> Self {
        Self { returns: Intake::new(RETURNS_WAITING_MAX), start: fastrand::u64(..) }
    }

    /// Another origin of this life of the replica.
    pub(super) fn new_origin(&self) -> Origin {
        Origin { replica: self.start, start: fastrand::u64(..) }
    }

    /// Passes on the outcomes of this replica's proposals.
    pub(super) fn on_notice(&self, notice: ApplyNotice<'_>) {
        match notice {
            ApplyNotice::Applied(applied) => {
                let own = returned(self.start, applied);
                self.pass_on(own.map_or(Returned::Others, Returned::OwnOutcomes));
            }
            ApplyNotice::Installed { origins, .. } => {
                for &(origin, up_to) in origins {
                    if origin.replica == self.start {
                        let own = OwnOutcomes { up_to, ..OwnOutcomes::new(origin) };
                        self.pass_on(Returned::OwnOutcomes(own));
                    }
                }
                self.pass_on(Returned::Others);
            }
            ApplyNotice::Stopped(_) => {}
        }
    }

    fn pass_on(&self, returned: Returned) {
        // If it is full, the next outcome shows that these are missing, and their sightings are proposed again.
        let _full = self.returns.offer(returned);
    }
}

fn returned(replica: u64, applied: &Applied) -> Option<OwnOutcomes> {
    let mut returned: Option<OwnOutcomes> = None;
    for outcome in &applied.outcomes {
        let ItemOutcome::Sighted { origin, sequence, outcome, .. } = outcome else { continue };
        if origin.replica != replica {
            continue;
        }
        let own = returned.get_or_insert_with(|| OwnOutcomes::new(*origin));
        // The proposals of an earlier proposer are forgotten.
        if own.origin != *origin {
            *own = OwnOutcomes::new(*origin);
        }
        own.add(*sequence, outcome);
    }
    returned
}
