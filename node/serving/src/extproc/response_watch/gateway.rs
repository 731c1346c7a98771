//! What a watch means for the gateway, and the gateway for a watch.

use super::ResponseWatch;
use crate::extproc::service::Service;

impl ResponseWatch {
    /// Whether the model's name is changed in the body.
    pub(in crate::extproc) fn renames(&self) -> bool {
        self.rename.is_some()
    }

    /// Counts the request as sent where it went, because the gateway will not tell of its response.
    pub(in crate::extproc) fn lose_sight(&mut self, service: &Service) {
        if let Some(outcome) = self.outcome.take() {
            outcome.lose_sight(service);
        }
        if let Some(prompt) = &mut self.prompt {
            prompt.lose_sight();
        }
        if let Some(running) = self.running.take() {
            running.endpoint.in_flight.sent(running.tokens);
        }
        if let Some(reading) = self.prefill.take() {
            reading.endpoint.in_flight.sent(reading.tokens);
        }
    }
}
