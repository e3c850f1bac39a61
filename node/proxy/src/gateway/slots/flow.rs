//! Tracks the progress of one request by the bytes of its request and response bodies.

use std::rc::Rc;
use std::task::Waker;

use graticule_node_atomics::Moment;
use graticule_node_base::Revocation;
use graticule_node_mesh::shutdown::AwaitedRequests;
use graticule_node_routing::slots::{Sample, Stalled, Turn};

use super::signal::RevocationSignal;
use crate::body::Traffic;
use crate::gateway::terms::{Stage, Terms};

/// The progress of one request in flight.
#[derive(Debug, Default)]
pub(super) struct Flow {
    /// Wakes the task that serves the request; `None` until the task has waited for something.
    task: Option<Waker>,
    /// Counts the bytes that are read of the request's body.
    upload: Option<Traffic>,
    /// `None` until the request has a response.
    response: Option<ResponseProgress>,
    /// `None` until the request has a tenant.
    pub(super) terms: Option<Terms>,
    pub(super) signal: Option<Rc<RevocationSignal>>,
    /// Whether it is a task that works for another request.
    pub(super) is_task: bool,
    /// When a restart has first counted it.
    first_seen: Option<Moment>,
}

#[derive(Debug, Default)]
struct ResponseProgress {
    bytes: u64,
    /// Whether the body has been polled since it last returned data, which means that the client's side
    /// has room for more.
    is_polled: bool,
}

impl Flow {
    pub(super) fn of_task(terms: Option<Terms>) -> Self {
        Self { terms, is_task: true, ..Self::default() }
    }

    #[inline]
    pub(super) fn revocation(&self) -> Option<Revocation> {
        self.signal.as_ref()?.cause()
    }

    #[inline]
    pub(super) fn objection(&self) -> Option<Revocation> {
        self.signal.as_ref()?.objection()
    }

    /// Records that the task that `waker` wakes serves the request.
    pub(super) fn set_task(&mut self, waker: &Waker) {
        if !self.task.as_ref().is_some_and(|known| known.will_wake(waker)) {
            self.task = Some(waker.clone());
        }
    }

    /// Returns the waker of the task that serves the request.
    pub(super) fn task(&self) -> Option<&Waker> {
        self.task.as_ref()
    }

    /// Sets the counter of the bytes that are read of the request's body.
    pub(super) fn set_upload(&mut self, upload: Traffic) {
        self.upload = Some(upload);
    }

    /// Records that the request has a response, which has not been polled yet.
    pub(super) fn start_response(&mut self) {
        self.response = Some(ResponseProgress::default());
    }

    pub(super) fn has_response(&self) -> bool {
        self.response.is_some()
    }

    pub(super) fn stage(&self) -> Stage {
        if !self.has_response() {
            Stage::Unanswered
        } else if self.signal.as_ref().is_some_and(|signal| signal.is_graceful.get()) {
            Stage::Streaming
        } else {
            Stage::Responding
        }
    }

    /// Returns whether a restart waits for the request. A connection to a TCP service counts as a stream.
    pub(super) fn is_awaited(&mut self, awaited: &AwaitedRequests) -> bool {
        let is_stream =
            self.stage() == Stage::Streaming || self.terms.as_ref().is_some_and(Terms::is_service);
        !self.is_task && awaited.includes(&mut self.first_seen, is_stream)
    }

    /// Records that the response body is polled for more data.
    pub(super) fn record_response_poll(&mut self) {
        self.response.get_or_insert_default().is_polled = true;
    }

    /// Records that bytes of the response body were passed on, and wait to be sent to the client.
    pub(super) fn record_response_bytes(&mut self, bytes: usize) {
        let response = self.response.get_or_insert_default();
        response.bytes += bytes as u64;
        response.is_polled = false;
    }

    /// Returns what the request waits for if it is stalled.
    pub(super) fn stalled(&self) -> Stalled {
        match &self.response {
            None => Stalled::Upload,
            Some(ResponseProgress { is_polled: false, .. }) => Stalled::Response,
            Some(_) => Stalled::Idle,
        }
    }

    /// Returns which side has to act next, and how many bytes of both bodies have been passed on.
    pub(super) fn sample(&self) -> Sample {
        let upload = self.upload.as_ref();
        let turn = match self.stalled() {
            Stalled::Response => Turn::Reader,
            _ if !upload.is_some_and(Traffic::is_upload_awaited) => Turn::Node,
            Stalled::Upload => Turn::Client,
            Stalled::Idle => Turn::Either,
        };
        let down = self.response.as_ref().map_or(0, |response| response.bytes);
        Sample { turn, moved: upload.map_or(0, Traffic::up) + down }
    }
}
