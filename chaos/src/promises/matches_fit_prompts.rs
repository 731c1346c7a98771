//! J3: a prompt that is cached counts as long as it is.

use super::{Promise, TrialOutcome};

#[derive(Clone, Copy, Debug)]
pub struct MatchesFitPrompts;

impl Promise for MatchesFitPrompts {
    fn id(&self) -> &'static str {
        "J3"
    }

    fn text(&self) -> &'static str {
        "A cached prompt counts as the tokens that it has, whatever `blockSizeTokens` is changed to"
    }

    fn on_trial(&mut self, outcome: &TrialOutcome) -> Result<(), String> {
        if let TrialOutcome::Matched { prompt_tokens, counted_tokens } = outcome
            && prompt_tokens != counted_tokens
        {
            return Err(format!("a prompt of {prompt_tokens} tokens counts as {counted_tokens}"));
        }
        Ok(())
    }
}
