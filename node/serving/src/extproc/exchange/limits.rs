//! A request within the limits of its tenant: what it is charged at first, and what it has used in the end.

use std::time::Instant;

use convoy_formats::Usage;
use convoy_system::clock;

use super::Exchange;
use crate::{
    extproc::{
        incoming_request::IncomingRequest, record::RequestRecord, refusal::RequestRefusal,
        service::Service,
    },
    tenants::TenantCharge,
};

/// Charges the tenant of `request` for its prompt; `None` if no limit applies.
pub(super) fn admit(
    request: &IncomingRequest,
    record: &RequestRecord,
    service: &Service,
    now: Instant,
) -> Result<Option<Box<TenantCharge>>, RequestRefusal> {
    let Some(tenants) = service.tenants.as_ref().filter(|_| record.has_body) else {
        return Ok(None);
    };
    let tokens = request.scanned().map_or(0, |scanned| scanned.prompts.tokens());
    let charge = tenants.admit(record.fairness_id(), tokens, now);
    Ok(charge.map_err(RequestRefusal::OverLimit)?.map(Box::new))
}

impl Exchange {
    /// Replaces what the tenant was charged by what the request has used.
    pub(super) fn settle_with_tenant(&mut self, service: &Service) {
        if let Some((charge, tenants)) = self.tenant_charge.take().zip(service.tenants.as_ref()) {
            // A client may leave between the usage and the end.
            let usage =
                self.watch.as_ref().and_then(|watch| watch.answer.usage()).unwrap_or_default();
            let used = used_tokens(&self.record, usage, charge.prompt_tokens);
            tenants.settle(*charge, used, clock::now());
        }
    }
}

/// A response that tells no usage, as when its client has left, has about one token in each chunk.
fn used_tokens(record: &RequestRecord, usage: Usage, estimated_prompt: u32) -> u64 {
    if record.pick.is_none() || record.refusal.is_some() || record.response.failure.is_some() {
        return 0;
    }
    let Usage { prompt_tokens, completion_tokens, .. } = usage;
    let prompt = prompt_tokens.unwrap_or(estimated_prompt.into());
    prompt.saturating_add(completion_tokens.unwrap_or(record.response.chunks))
}
