//! C7: restarting replicas, rolling them back, or changing their number loses nothing of the index.

use super::{KnownSightings, Promise, Recovery, TrialOutcome};

#[derive(Clone, Copy, Debug)]
pub struct RollOutsKeepTheIndex;

impl Promise for RollOutsKeepTheIndex {
    fn id(&self) -> &'static str {
        "C7"
    }

    fn text(&self) -> &'static str {
        "Restarting the replicas one by one, rolling them back, or changing their number loses nothing of the index"
    }

    fn on_recovery(&mut self, recovery: &Recovery) -> Result<(), String> {
        let KnownSightings { expected, known } = recovery.after_roll_out;
        if known == expected {
            return Ok(());
        }
        Err(format!("of {expected} sightings that were known before, {known} are known"))
    }

    fn on_trial(&mut self, outcome: &TrialOutcome) -> Result<(), String> {
        if let TrialOutcome::RolledBack { changed } = outcome
            && let Some(path) = changed.first()
        {
            return Err(format!("{} of a newer release was changed or removed", path.display()));
        }
        Ok(())
    }
}
