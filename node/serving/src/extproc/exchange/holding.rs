//! The steps of an exchange that admission by working set holds. An exchange is one ext_proc
//! stream, and a verdict tells it to try the pick again or to give up.

use std::time::Instant;

use convoy_picking::{
    endpoints::PickerWait, flow_control::Fairness, working_set_admission::HeldPrompt,
};
use convoy_proto::admin::HeldStats;
use xxhash_rust::xxh3::xxh3_64;

use super::{Exchange, Flow};
use crate::{
    extproc::{
        pick::{NotAdmitted, Waited},
        rejection::{QueueRejection, Rejection},
        thread_context::ThreadContext,
    },
    queue::{EnqueueError, ReplyAddress},
    working_sets::{HeldRequest, RequestToHold},
};

/// Where a request is that its pick did not admit.
#[derive(Debug)]
pub(super) enum Holding {
    /// It has yet to get an address for its verdicts.
    Pending(NotAdmitted),
    Held(HeldRequest),
}

impl Exchange {
    /// Holds the request. Its verdicts are sent to `address`.
    pub(super) fn hold(
        &mut self,
        NotAdmitted { conversation, added_tokens }: NotAdmitted,
        address: ReplyAddress,
        context: &mut ThreadContext,
        now: Instant,
    ) -> Flow {
        let (service, record) = (&context.service, &self.record);
        let band = service.config.flow_control.as_ref().map(|flow| flow.band(record.priority));
        let is_fair = band.is_some_and(|band| band.fairness != Fairness::None);
        let configured = service.config.working_set_admission.unwrap_or_default().wait_max;
        let wait_max = self.request.as_ref().and_then(|request| request.wait_max());
        let request = RequestToHold {
            prompt: conversation.prompt,
            held: HeldPrompt {
                hash: conversation.hash,
                priority: record.priority,
                tenant: is_fair.then(|| xxh3_64(record.fairness_id().as_bytes())),
                tokens: added_tokens,
            },
            bytes: record.request_bytes,
            deadline: configured.into_iter().chain(wait_max).min().and_then(|it| {
                now.checked_add(it.saturating_sub(record.queued.unwrap_or_default()))
            }),
            address,
        };
        match service.working_sets.hold(request, service.process.resources.held_bytes_max(), now) {
            Ok(held) => {
                self.holding = Some(Box::new(Holding::Held(held)));
                self.record_hold(now);
                Flow::Open
            }
            Err(EnqueueError::Full { .. }) => self.reject(Rejection::Overloaded, context),
            Err(EnqueueError::Closed) => self.reject(QueueRejection::Stopping.into(), context),
        }
    }

    pub(super) fn held(&mut self) -> Option<&mut HeldRequest> {
        match self.holding.as_deref_mut()? {
            Holding::Held(held) => Some(held),
            Holding::Pending(_) => None,
        }
    }

    /// Updates the record with how long the request has been held.
    pub(super) fn record_hold(&mut self, now: Instant) {
        let millis = |since| {
            u64::try_from(now.saturating_duration_since(since).as_millis()).unwrap_or(u64::MAX)
        };
        let Some(&mut HeldRequest { since, first_since, behind, .. }) = self.held() else { return };
        self.record.held =
            Some(HeldStats { waited_ms: millis(since), total_ms: millis(first_since), behind });
    }

    /// What the pick needs to know about the request's wait.
    pub(super) fn waited(&mut self, now: Instant) -> Waited {
        let queued = self.record.queued.unwrap_or_default();
        let (held, is_first) = self.held().map_or_else(Default::default, |held| {
            (now.saturating_duration_since(held.first_since), held.is_first)
        });
        Waited { time: PickerWait { queued, held }, is_first }
    }

    /// Keeps a request that its pick did not admit, and returns what the transport must do.
    pub(super) fn keep_holding(&mut self, not_admitted: NotAdmitted, now: Instant) -> Flow {
        if let Some(held) = self.held() {
            held.wait_again(now);
            return Flow::Open;
        }
        self.holding = Some(Box::new(Holding::Pending(not_admitted)));
        Flow::Enqueue
    }

    /// Ends the hold of a request that has been picked, if it was held.
    pub(super) fn end_hold(&mut self, context: &ThreadContext, now: Instant) {
        if let Some(Holding::Held(held)) = self.holding.take().map(|holding| *holding) {
            let service = &context.service;
            held.admitted(&service.release_context(&service.view.load(), now));
        }
    }
}
