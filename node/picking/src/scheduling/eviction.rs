//! The eviction term of the routing cost: the prefill that other conversations must repeat, because
//! a request's uncached tokens displace their contexts from the KV cache.
//!
//! ```text
//! E = B · ( r · X · (f⁴ + 6·F⁴)  +  2 · r' · X₀  if a new conversation does not fit )
//!   + r · X · N                               if a conversation returns
//!
//! X  the request's prefill time               X₀  the same with nothing cached
//! f  the endpoint's working set with the request, over its capacity, at most 1
//! F  the same for the whole pool              B   the pool's decode slowdown
//! r  the share of prompt tokens that is requested again soon; 0 for traffic such as chats
//! r' the same, but up to 1 while the pool has room elsewhere
//! N  the requests of the average candidate
//! ```
//!
//! LRU evicts what is outside the working set first, so the harm rises steeply as that runs out. An
//! evicted conversation in turn evicts others when it returns, on whichever endpoint it goes to, and
//! that is why most of the price follows the pool. It makes every miss dearer near saturation, so
//! agents stay where they are. A high price for a full endpoint alone would drive them away, and
//! cause the misses that it is meant to prevent.
//!
//! A new conversation has nothing to lose but a shared system prompt. The second term outweighs
//! that, so one endpoint does not collect all the agents that share it.
//!
//! The third term keeps a returning conversation from fleeing a queue. Its prefill elsewhere would
//! stall `N` responses, whose contexts then stay in the KV cache for longer, and cause more queues.
//! It does not apply while the earlier turn is running: such requests are a burst with one prefix,
//! which must spread, and whose own number would raise `N`.

use crate::endpoints::{PoolLatency, PrefillWork, WorkingSet, WorkingSetModel};

/// The misses that follow from one eviction in a full pool.
const CASCADE: f64 = 6.0;

/// A new conversation fits if it leaves this much of the capacity filled at most, so that the
/// conversations there can grow.
const FITTING_FILL_MAX: f64 = 0.9;

/// Up to the first of these fills, a pool has room to spread even conversations that may never
/// return. At the second it has none.
const ROOMY_POOL_FILL: f64 = 0.75;
const FULL_POOL_FILL: f64 = 0.95;

/// A request, as far as the price of its evictions depends on it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Eviction {
    pub(super) work: PrefillWork,
    /// The tokens of the prompt, if it starts a conversation.
    pub(super) new_conversation: Option<u32>,
    /// `N` in the formula.
    pub(super) running_requests: f64,
}

impl Eviction {
    /// `E` in the formula, at the endpoint with the working set `set`.
    pub(super) fn cost_s(
        self,
        set: &WorkingSet,
        pool: &WorkingSetModel,
        latency: &PoolLatency,
    ) -> f64 {
        let fill = set.fill_with(self.work.tokens).unwrap_or(0.0);
        let pressure = fill.min(1.0).powi(4) + CASCADE * pool.fill.min(1.0).powi(4);
        let reused_s = pool.reuse * latency.prefill_s(self.work);
        let mut cost_s = pressure * reused_s;
        if let Some(tokens) = self.new_conversation
            && fill > FITTING_FILL_MAX
        {
            let room = (FULL_POOL_FILL - pool.fill) / (FULL_POOL_FILL - ROOMY_POOL_FILL);
            let reuse = room.clamp(pool.reuse, 1.0);
            cost_s += 2.0 * reuse * latency.prefill_s(PrefillWork::new(tokens, tokens));
        }
        let stalled = if self.new_conversation.is_none() { self.running_requests } else { 0.0 };
        latency.decode_slowdown * cost_s + stalled * reused_s
    }
}
