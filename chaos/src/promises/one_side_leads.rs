//! C8: three replicas never keep two logs, however the network splits.

use super::{Promise, TrialOutcome};

#[derive(Clone, Copy, Debug)]
pub struct OneSideLeads;

impl Promise for OneSideLeads {
    fn id(&self) -> &'static str {
        "C8"
    }

    fn text(&self) -> &'static str {
        "When the network splits three replicas, at most one side has a leader, even after one of them was away"
    }

    fn on_trial(&mut self, outcome: &TrialOutcome) -> Result<(), String> {
        if let TrialOutcome::Split { logs: logs @ 2.. } = outcome {
            return Err(format!("{logs} logs have a leader at once"));
        }
        Ok(())
    }
}
