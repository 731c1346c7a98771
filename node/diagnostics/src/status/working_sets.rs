//! Reports a pool's working sets, and the requests that wait for KV cache capacity.

use std::time::Instant;

use convoy_proto::admin::{HeldStatus, WorkingSetStatus};

use super::{Reporter, elapsed_ms};

impl Reporter {
    pub(super) fn working_set_status(&self, now: Instant) -> WorkingSetStatus {
        let pool = &self.pool.service;
        let (model, demand) = (pool.working_sets.model(), pool.demand(now));
        WorkingSetStatus {
            fill: model.capacity_tokens.map(|_| model.fill),
            demand_servers: demand.servers,
            demand_ratio: demand.ratio(),
            prefill_backlog_s: demand.prefill_backlog_s,
            reuse: model.reuse,
            thrashing: model.is_thrashing,
            has_admission: pool.config.working_set_admission.is_some(),
            limiting: model.limits_admission,
            held: HeldStatus {
                requests: demand.held.requests,
                here: pool.working_sets.held_here().requests,
                tokens: demand.held.tokens,
                oldest_ms: demand.held.oldest_at.map(|at| elapsed_ms(at, now)),
            },
        }
    }
}
