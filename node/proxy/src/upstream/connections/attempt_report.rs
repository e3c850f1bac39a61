//! Tells the balancing and the ejection of a pool how one attempt at a backend has ended.

use std::rc::Rc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::outcome::{RequestResult, http_status_of_grpc};
use graticule_node_policy::policy::TenantIndex;
use graticule_node_routing::pool::Fault;
use graticule_node_routing::retry::Failure;
use http_body::Body;

use super::handle::PoolHandle;
use crate::delivery::{Delivery, PolledFrame};
use crate::message::Response;

/// One attempt. It is reported when this is dropped: with its body, or earlier if it fails or its client leaves.
#[derive(Debug)]
pub(super) struct AttemptReport {
    handle: Rc<PoolHandle>,
    member: usize,
    tenant: TenantIndex,
    started_at: Moment,
    delivery: Delivery,
    /// When the head has arrived, unless the estimate of the latency has it already.
    answered_at: Option<Moment>,
    /// The time until the head has arrived.
    head: Option<Duration>,
    /// Whether it has failed without a fault of the backend.
    is_void: bool,
    /// Why there is no response.
    fault: Option<Fault>,
    /// Whether it was reported as a stream that works.
    is_confirmed: bool,
}

impl AttemptReport {
    pub(super) fn begin(
        handle: &Rc<PoolHandle>,
        member: usize,
        tenant: TenantIndex,
        delivery: Delivery,
        now: Moment,
    ) -> Self {
        handle.begin(member, now);
        let handle = Rc::clone(handle);
        Self {
            handle,
            member,
            tenant,
            started_at: now,
            delivery,
            answered_at: None,
            head: None,
            is_void: false,
            fault: None,
            is_confirmed: false,
        }
    }

    /// Records the head. Returns the attempt if its result depends on the body.
    pub(super) fn handle_head(mut self, response: &Response<impl Body>) -> Option<Self> {
        let now = self.handle.now();
        self.delivery.begin(response);
        self.answered_at = Some(now);
        self.head = Some(now.since(self.started_at));
        if !self.delivery.is_unconfirmed() {
            return None;
        }
        // The quick heads of a backend whose bodies fail must not attract requests.
        if !self.handle.is_failing(self.member) {
            self.learn_latency(RequestResult::Succeeded);
        }
        Some(self)
    }

    pub(super) fn handle_failure(mut self, failure: Failure) {
        let alert = self.handle.backend(self.member).and_then(|backend| backend.alert.get());
        self.fault = match (failure.fault(), alert) {
            (Some(Fault::Unreachable), None) => Some(self.handle.unreachable(self.member)),
            (Some(Fault::Unreachable | Fault::Broken), Some(alert)) => Some(Fault::Alert(alert)),
            (fault, _) => fault,
        };
        if self.fault.is_some() {
            self.delivery.end_with(failure.reason.row().status);
        } else {
            // The client, a limit or this node is the cause, however long it has taken.
            self.delivery.overdue_after = None;
            self.is_void = true;
        }
    }

    #[inline]
    pub(super) fn handle_frame(&mut self, polled: &PolledFrame, has_ended: bool) {
        self.delivery.observe(polled);
        if has_ended {
            self.delivery.complete();
        } else if !self.is_confirmed && self.delivery.is_working_stream() {
            self.is_confirmed = true;
            self.report_answer(RequestResult::Succeeded);
        }
    }

    fn learn_latency(&mut self, result: RequestResult) {
        let Some((now, backend)) = self.answered_at.take().zip(self.handle.backend(self.member)) else {
            return;
        };
        let latency = now.since(self.started_at);
        match result {
            RequestResult::Rejected => backend.learn(|ewma| ewma.rejected(latency, now)),
            _ => backend.learn(|ewma| ewma.answered(latency, now)),
        }
    }

    fn report_answer(&mut self, result: RequestResult) {
        self.learn_latency(result);
        self.handle.count_answer(self.member, result == RequestResult::Succeeded);
    }
}

impl Drop for AttemptReport {
    fn drop(&mut self) {
        let age = || self.handle.now().since(self.started_at);
        let result = self.delivery.result_of_backend(age);
        if !self.is_void {
            let wait = self.delivery.without_upload(self.head.unwrap_or_else(age));
            self.handle.count_attempt(self.member, result, wait);
        }
        let fault = match result {
            RequestResult::Broken => Some(Fault::BrokenBody),
            _ if self.is_confirmed => None,
            RequestResult::Succeeded | RequestResult::Rejected => return self.report_answer(result),
            RequestResult::Cancelled => None,
            RequestResult::TimedOut => Some(Fault::Late),
            RequestResult::ServerError => self.fault.or(self.delivery.status.map(Fault::Status)),
            RequestResult::GrpcError => self.delivery.grpc_status.map(http_status_of_grpc).map(Fault::Status),
        };
        if fault.is_some() {
            let now = self.handle.now();
            self.handle.report(self.member, self.tenant, fault, now.since(self.started_at), now);
        }
    }
}
