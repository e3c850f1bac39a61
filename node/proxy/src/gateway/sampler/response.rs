//! Delays the health sample of an attempt with a successful status until its body has shown whether it really succeeds.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::outcome::RequestResult;
use graticule_node_routing::spill::{Progress, Report};

use super::Sampler;
use crate::delivery::{Delivery, PolledFrame};
use crate::message::Response;
use crate::response_body::{BodyObserver, ResponseBody};

/// An attempt that has a response. It is reported once: when this is dropped, or the body turns out to be a stream that works.
#[derive(Debug)]
pub(super) struct AnsweredAttempt {
    pub(super) sampler: Rc<Sampler>,
    pub(super) report: Option<Report>,
    pub(super) began_at: Moment,
    pub(super) delivery: Delivery,
    pub(super) has_departed: Rc<Cell<bool>>,
}

impl AnsweredAttempt {
    pub(super) fn follow(mut self, response: &mut Response<ResponseBody>) {
        self.delivery.begin(response);
        if self.delivery.is_unconfirmed() {
            response.body_mut().wrap(|mut body| {
                body.watch(Box::new(self));
                body
            });
        }
    }

    fn finish(&mut self) {
        let Some(mut report) = self.report.take() else { return };
        let age = || self.sampler.clock.now().since(self.began_at);
        let Delivery { status, grpc_status, .. } = self.delivery;
        report.sample.progress = match (self.delivery.result_of_backend(age), status, grpc_status) {
            (RequestResult::Broken | RequestResult::GrpcError, ..) if age() >= AGE_MAX => return,
            _ if self.has_departed.get() => Progress::Abandoned,
            (RequestResult::Broken | RequestResult::TimedOut, ..) => Progress::Broken,
            (RequestResult::Cancelled, ..) | (_, None, _) => Progress::Abandoned,
            (_, Some(..400), Some(code)) => Progress::of_grpc_status(code.to_string().as_bytes()),
            (_, Some(status), _) => Progress::of_status(status),
        };
        self.sampler.push(report);
    }
}

impl BodyObserver for AnsweredAttempt {
    fn yielded(&mut self, polled: &PolledFrame) {
        self.delivery.observe(polled);
        if self.delivery.is_working_stream() {
            self.finish();
        }
    }

    fn ended(&mut self) {
        self.delivery.complete();
    }
}

impl Drop for AnsweredAttempt {
    fn drop(&mut self) {
        self.finish();
    }
}

/// That a response breaks off after this time says nothing about new requests.
const AGE_MAX: Duration = Duration::from_secs(15);
