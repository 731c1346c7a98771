//! The flow control steps of an exchange: waiting in the admission queue, and eviction. An exchange
//! is one ext_proc stream. A verdict is the queue's decision to dispatch, expire or evict its
//! request. A subset is the list of endpoints to which the gateway restricts a pick.

use std::time::{Duration, Instant};

use convoy_formats::ErrorFormat;
use convoy_picking::{
    flow_control::{FinishedRequest, Ordering, WaitingRequest},
    scheduling::{PickContext, Subset},
};

use convoy_runtime::clock;

use super::{Exchange, Flow, Holding, StreamError};
use crate::{
    extproc::{
        incoming_request::IncomingRequest,
        pick,
        protocol::{NextAction, ProtocolState},
        record::RequestRecord,
        rejection::{QueueRejection, Rejection},
        thread_context::ThreadContext,
    },
    metrics::CountedWait,
    queue::{QueueVerdict, QueuedRequest, ReplyAddress},
};

/// A queued request. Dropping this removes it from the queue and from the queue's gauges.
#[derive(Debug)]
pub(super) struct QueueEntry {
    queued: QueuedRequest,
    since: Instant,
    _counted: CountedWait,
}

impl Exchange {
    /// Queues the request after [`Flow::Enqueue`]. The verdict is sent to `address`, and must be
    /// passed to [`Self::on_verdict`].
    pub fn enqueue(
        &mut self,
        address: ReplyAddress,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Flow {
        let pending = self.holding.take_if(|holding| matches!(**holding, Holding::Pending(_)));
        if let Some(Holding::Pending(not_admitted)) = pending.map(|holding| *holding) {
            return self.hold(not_admitted, address, context, now);
        }
        let hold_deadline = self.held().and_then(|held| held.deadline);
        let hold_left = hold_deadline.map(|at| at.saturating_duration_since(now));
        let ThreadContext { service, prompt, .. } = context;
        let (Some(queue), Some(request)) = (&service.queue, &self.request) else {
            return Flow::Open;
        };
        let prefill_time =
            if queue.settings().band(self.record.priority).ordering == Ordering::ShortestPrompt {
                let body = self.protocol.buffered();
                pick::min_prefill_time(request, body, &self.record, service, prompt, now)
            } else {
                Duration::ZERO
            };
        let waiting = WaitingRequest {
            priority: self.record.priority,
            tenant: self.record.fairness_id().into(),
            bytes: self.record.request_bytes,
            arrived_at: now,
            prefill_time,
            deadline: request.ttft_objective().map(|within| self.record.started_at + within),
            wait_max: request.wait_max().into_iter().chain(hold_left).min(),
        };
        match queue.push(&waiting, address) {
            Ok(queued) => {
                let record = &self.record;
                let counted = queue.metrics().waiting().count(
                    &record.model,
                    record.target_model(),
                    record.fairness_id(),
                    record.priority,
                    record.request_bytes,
                );
                self.queued = Some(QueueEntry { queued, since: now, _counted: counted });
                Flow::Open
            }
            Err(error) => self.reject(QueueRejection::from(error).into(), context),
        }
    }

    /// Whether the request waits for a verdict, from flow control or for KV cache capacity.
    pub fn is_queued(&self) -> bool {
        self.queued.is_some() || self.holding.is_some()
    }

    /// Takes the request out of whichever queue it is in.
    pub(super) fn stop_waiting(&mut self) {
        (self.queued, self.holding) = (None, None);
    }

    /// Whether the request is in flight and may be evicted.
    pub(super) fn may_evict(&self, context: &ThreadContext) -> bool {
        let priority = self.record.priority;
        let queue = context.service.queue.as_ref().filter(|queue| queue.may_evict(priority));
        queue.is_some() && self.observer.is_some()
    }

    /// Registers the request for eviction after [`Flow::Evictable`]. The verdict is sent to
    /// `address`.
    pub(crate) fn allow_eviction(&mut self, address: ReplyAddress, context: &ThreadContext) {
        if let (Some(queue), Some(observer)) = (&context.service.queue, &mut self.observer) {
            observer.evictable = Some(queue.register_evictable(self.record.priority, address));
        }
    }

    /// Dispatches, expires or evicts the request, as the queue has decided.
    pub fn on_verdict(
        &mut self,
        verdict: QueueVerdict,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Result<Flow, StreamError> {
        let was_waiting = self.is_queued();
        self.record_hold(now);
        if let Some(QueueEntry { queued, since, .. }) = self.queued.take() {
            let earlier = self.record.queued.unwrap_or_default();
            self.record.queued = Some(earlier + now.saturating_duration_since(since));
            self.record.queued_behind = Some(queued.behind);
        }
        let rejection = match verdict {
            QueueVerdict::Evicted => return Ok(self.evict(context)),
            _ if !was_waiting => return Ok(Flow::Open),
            QueueVerdict::TryAgain { is_first } => {
                if let Some(held) = self.held() {
                    held.is_first = is_first;
                }
                // The pool may have become saturated meanwhile, so flow control applies again.
                if let Some(request) = &self.request
                    && !can_skip_queue(request, &mut self.record, context, now)
                {
                    return Ok(Flow::Enqueue);
                }
                return self.reply(NextAction::Pick, Vec::new(), context, now);
            }
            QueueVerdict::Expired { pool_is_empty: false } if self.holding.is_some() => {
                return Ok(self.reject(Rejection::Overloaded, context));
            }
            // The permit reserves capacity until the pick has counted the request as in flight.
            QueueVerdict::Released(_permit) => {
                return self.reply(NextAction::Pick, Vec::new(), context, now);
            }
            QueueVerdict::Expired { pool_is_empty: true } => QueueRejection::NoEndpointInTime,
            QueueVerdict::Expired { pool_is_empty: false } => QueueRejection::TooLong,
        };
        Ok(self.reject(rejection.into(), context))
    }

    /// Evicts an in-flight request. If the response has started, the gateway truncates it.
    fn evict(&mut self, context: &mut ThreadContext) -> Flow {
        let observer = self.observer.as_ref().filter(|observer| observer.evictable.is_some());
        let Some(format) = observer.map(|observer| ErrorFormat::for_api(observer.api)) else {
            return Flow::Open;
        };
        if let Some(queue) = &context.service.queue {
            queue.metrics().evicted(self.record.priority);
        }
        self.reject_as(format, QueueRejection::Evicted.into(), context)
    }

    /// Adds the response to the tenant's attained service, for fair queuing.
    pub(super) fn record_service(&self, context: &ThreadContext) {
        let record = &self.record;
        let (Some(queue), Some(_), Some(_)) =
            (&context.service.queue, &self.observer, &record.pick)
        else {
            return;
        };
        let response_tokens = record.response.output_tokens;
        let uncounted_bytes = record.queued_behind.is_none().then_some(record.request_bytes);
        let served =
            FinishedRequest { response_tokens, uncounted_bytes, escape_bytes: record.escape_bytes };
        queue.record_service(record.priority, record.fairness_id(), served);
    }

    /// Rejects a queued request at shutdown. A gateway that retries reaches another replica.
    pub(crate) fn reject_waiting(&mut self, context: &mut ThreadContext) -> Flow {
        self.record_hold(clock::now());
        self.reject(Rejection::Queue(QueueRejection::Stopping), context)
    }
}

/// Frees the read buffers that a request pins, and fixes its subset. A subset that includes every
/// ready endpoint is dropped, because the endpoints may be replaced during the wait.
pub(super) fn prepare_to_wait(
    request: &mut IncomingRequest,
    protocol: &mut ProtocolState,
    context: &ThreadContext,
) {
    request.detach_headers();
    protocol.detach_body();
    let view = context.service.view.load();
    let ready = || view.members.iter().filter(|member| member.ready);
    let is_allowed =
        |subset: &Subset| ready().all(|member| subset.contains(member.endpoint.key.address));
    let restricts = !request.subset.as_ref().is_none_or(is_allowed);
    request.freeze_subset(restricts);
}

/// Whether the request can skip the admission queue.
pub(super) fn can_skip_queue(
    request: &IncomingRequest,
    record: &mut RequestRecord,
    context: &mut ThreadContext,
    now: Instant,
) -> bool {
    let ThreadContext { service, candidates, bypass_counters, .. } = context;
    let Some(queue) = &service.queue else { return true };
    if !record.has_body {
        return true;
    }
    let view = service.view.load();
    let load_age_max = service.options.load_age_max;
    candidates.find_serving(&view, None, now, load_age_max);
    let pool = PickContext {
        latency: service.latency.load(),
        ..PickContext::new(&view, now, load_age_max, &request.headers)
    };
    let has_capacity = queue.has_capacity(record.priority, &pool, candidates.preferred());
    if has_capacity {
        record.queued.get_or_insert_default();
        bypass_counters.count(record.priority, queue.metrics());
    }
    has_capacity
}
