//! The LoRA term of the routing cost: the time until an endpoint has the request's adapter loaded.
//!
//! ```text
//! 0      the adapter is running, or is probably still loaded
//! L      it must be loaded into a free slot
//! 2·L    it displaces another adapter, which must then be loaded again
//! + 2 s  while requests for other adapters occupy all slots
//! ```
//!
//! Engines' metrics list only the adapters with active requests, which can start and end between
//! two scrapes. So all replicas also track which adapters were recently sent to each endpoint.

use crate::endpoints::{AdapterId, LoraAdapters, Member};

/// `L`, the assumed time to load an adapter: some hundred megabytes from a local disk. Engines do
/// not report it. A pool whose adapters all fit pays it once per adapter and endpoint.
const LOAD_S: f64 = 0.5;

/// A slot is free once all responses for its adapter have ended. This assumes the rest of a typical
/// response.
const SLOT_WAIT_S: f64 = 2.0;

/// What a request's adapter adds to the cost at one endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct AdapterCost {
    /// The request's own wait for a slot and for the load.
    pub(super) wait_s: f64,
    /// The reload of the adapter that it displaces.
    pub(super) eviction_s: f64,
}

impl AdapterCost {
    /// The cost of a request for `model` at `member`. It is zero for the base model.
    pub(super) fn at(member: &Member, model: &str) -> Self {
        let Some(lora) = adapters(member, model) else { return Self::default() };
        if lora.running.iter().any(|running| running == model) {
            return Self::default();
        }
        let (used, slots) = (&member.endpoint.state.cache.adapters, lora.adapters_max as usize);
        // An idle engine goes on listing the adapters that had its last requests.
        let requests = member.sample.as_ref().and_then(|sample| sample.load.running_requests);
        let is_occupied =
            lora.running.len() >= slots && requests.is_none_or(|it| it >= lora.adapters_max);
        let mut cost =
            Self { wait_s: if is_occupied { SLOT_WAIT_S } else { 0.0 }, eviction_s: 0.0 };
        if used.rank(AdapterId::new(model)).is_none_or(|newer| newer >= slots) {
            cost.wait_s += LOAD_S;
            if used.count().max(lora.running.len()) >= slots {
                cost.eviction_s = LOAD_S;
            }
        }
        cost
    }
}

/// Records that `member` was picked for a request for `model`, if that is one of its adapters.
pub fn record_adapter_use(member: &Member, model: &str) {
    if adapters(member, model).is_some() {
        member.endpoint.state.cache.adapters.record_use(AdapterId::new(model));
    }
}

/// The adapters of `member`, unless it serves none or `model` is not one. An old scrape will do,
/// since an endpoint must not look cheaper for having no recent one.
fn adapters<'a>(member: &'a Member, model: &str) -> Option<&'a LoraAdapters> {
    let lora = member.sample.as_ref()?.load.lora.as_deref()?;
    (lora.adapters_max > 0 && !model.is_empty() && model != lora.base_model).then_some(lora)
}
