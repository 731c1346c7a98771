//! J3: no more of a prompt is believed cached than there is.

use super::{Promise, TrialOutcome};

#[derive(Clone, Copy, Debug)]
pub struct MatchesFitPrompts;

impl Promise for MatchesFitPrompts {
    fn id(&self) -> &'static str {
        "J3"
    }

    fn text(&self) -> &'static str {
        "A prompt never counts as more cached tokens than it has, whatever `blockSizeTokens` is changed to"
    }

    fn on_trial(&mut self, outcome: &TrialOutcome) -> Result<(), String> {
        if let TrialOutcome::Matched { prompt_tokens, counted_tokens } = outcome
            && prompt_tokens < counted_tokens
        {
            return Err(format!("a prompt of {prompt_tokens} tokens counts as {counted_tokens}"));
        }
        Ok(())
    }
}
