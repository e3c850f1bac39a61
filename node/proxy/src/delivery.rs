//! Observes a response until it ends, and classifies the result: complete, broken, timed out or cancelled by the client.
//!
//! The record of a request, its attempts at backends and its samples for graded health each use their own copy of `Delivery`,
//! so that all judge a response by the same rules.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_base::outcome::{Interruption, RequestResult, read_grpc_status};
use graticule_node_link::tunnel::ReadError;
use http::StatusCode;
use http_body::{Body, Frame};
use tokio::time::Instant;

use crate::body::Traffic;
use crate::message::{Response, UpstreamRequest};

/// The result of polling a body.
pub(crate) type PolledFrame = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// The progress of one response. It reads a clock only while a body keeps its reader waiting.
#[derive(Debug, Clone, Default)]
pub(crate) struct Delivery {
    /// After this much silence, the backend is to blame if the client leaves. `None` if it never is.
    pub(crate) overdue_after: Option<Duration>,
    /// The `grpc-timeout` of the request.
    deadline: Option<Duration>,
    upload: Option<Traffic>,
    pub(crate) status: Option<u16>,
    pub(crate) grpc_status: Option<u8>,
    kind: BodyKind,
    end: Option<Result<(), Interruption>>,
    /// Whether more of the body is awaited.
    is_silent: bool,
    /// Since when, unless that no longer matters.
    silent_since: Option<Instant>,
    /// The sum of the earlier such waits.
    silences: Duration,
    /// The longest of them, except between the messages of a stream.
    pub(crate) longest_silence: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum BodyKind {
    #[default]
    KnownLength,
    UnknownLength,
    /// A gRPC response without a message so far.
    Grpc,
    /// Messages, between which any pause is normal.
    Stream,
}

impl Delivery {
    pub(crate) fn new(
        request: &UpstreamRequest,
        upload: Option<&Traffic>,
        overdue_after: Option<Duration>,
    ) -> Self {
        let deadline = request.headers.get("grpc-timeout").and_then(read_grpc_timeout);
        Self { overdue_after, deadline, upload: upload.cloned(), ..Self::default() }
    }

    /// Records the head of the response.
    pub(crate) fn begin(&mut self, response: &Response<impl Body>) {
        self.status = Some(response.status().as_u16());
        self.grpc_status = response.headers().get(GRPC_STATUS).map(read_grpc_status);
        // How an upgraded connection ends is a matter of its own protocol.
        if response.body().is_end_stream() || response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.complete();
        } else if response.body().size_hint().exact().is_none() {
            self.kind = match response.headers().get("content-type") {
                Some(media_type) if media_type.starts_with(b"application/grpc") => BodyKind::Grpc,
                Some(media_type) if media_type.starts_with(b"text/event-stream") => BodyKind::Stream,
                _ => BodyKind::UnknownLength,
            };
        }
    }

    /// Records a response of which only the status matters, such as a refusal.
    pub(crate) fn end_with(&mut self, status: u16) {
        self.status = Some(status);
        self.complete();
    }

    /// Records that the whole body has passed.
    pub(crate) fn complete(&mut self) {
        self.end.get_or_insert(Ok(()));
    }

    /// Records one poll of the body.
    #[inline]
    pub(crate) fn observe(&mut self, polled: &PolledFrame) {
        self.is_silent = polled.is_pending();
        let Poll::Ready(frame) = polled else {
            let is_old_stream = self.kind == BodyKind::Stream && self.silences >= STREAM_AGE_MIN;
            if self.end.is_none() && !is_old_stream {
                self.silent_since.get_or_insert_with(Instant::now);
            }
            return;
        };
        if let Some(silence) = self.silent_since.take().map(|since| since.elapsed()) {
            self.silences += silence;
            if self.kind != BodyKind::Stream {
                self.longest_silence = self.longest_silence.max(silence);
            }
        }
        match frame.as_ref().map(|frame| frame.as_ref().map(Frame::trailers_ref)) {
            Some(Ok(None)) if self.kind == BodyKind::Grpc => self.kind = BodyKind::Stream,
            Some(Ok(None)) => {}
            Some(Ok(Some(trailers))) => {
                let status = trailers.get(GRPC_STATUS).map(|status| read_grpc_status(status.as_bytes()));
                self.grpc_status = status.or(self.grpc_status);
                self.complete();
            }
            Some(Err(error)) => {
                let is_by_client = self.upload.as_ref().is_some_and(Traffic::has_upload_failed)
                    || matches!(error.downcast_ref::<ReadError>(), Some(ReadError::CutOff));
                self.end.get_or_insert(Err(if is_by_client {
                    Interruption::Cancelled
                } else {
                    Interruption::Broken
                }));
            }
            None => self.complete(),
        }
    }

    /// Returns the result by the statuses alone.
    pub(crate) fn announced(&self) -> RequestResult {
        RequestResult::of(self.status, self.grpc_status, None)
    }

    /// Returns whether a success was announced, and the body has yet to confirm it.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.end.is_none() && self.announced() == RequestResult::Succeeded
    }

    /// Returns whether the body is a stream that has just sent more, some time after its beginning.
    pub(crate) fn is_working_stream(&self) -> bool {
        self.silences >= STREAM_AGE_MIN
            && self.kind != BodyKind::KnownLength
            && !self.is_silent
            && self.is_unconfirmed()
    }

    /// A backend fails a call whose deadline has passed, however short that was.
    pub(crate) fn is_past_deadline(&self, age: impl Fn() -> Duration) -> bool {
        self.deadline.is_some_and(|deadline| age() >= deadline * 9 / 10)
    }

    /// Returns what has interrupted the response, if it is dropped now. `age` returns the time since the request.
    pub(crate) fn interruption(&self, age: impl Fn() -> Duration) -> Option<Interruption> {
        let is_error = self.announced().is_failure();
        match self.end {
            _ if (is_error || self.end == Some(Err(Interruption::Broken))) && self.is_past_deadline(&age) => {
                Some(self.departure_after(age()))
            }
            _ if is_error => None,
            Some(end) => end.err(),
            None if self.status.is_none() => Some(self.departure_after(age())),
            None => Some(self.departure(self.silent_since.map_or(Duration::ZERO, |since| since.elapsed()))),
        }
    }

    /// Returns the result for a backend, which has done its part if the client has left a body that was flowing.
    pub(crate) fn result_of_backend(&self, age: impl Fn() -> Duration) -> RequestResult {
        let is_flowing = self.end.is_none() && (self.kind == BodyKind::Stream || !self.is_silent);
        match self.interruption(age) {
            Some(Interruption::Cancelled) if is_flowing => self.announced(),
            interruption => RequestResult::of(self.status, self.grpc_status, interruption),
        }
    }

    /// Judges a client that has got nothing in the time `age` since its request.
    pub(crate) fn departure_after(&self, age: Duration) -> Interruption {
        self.departure(self.without_upload(age))
    }

    /// Returns the part of the time since the request in which the client was not sending it.
    pub(crate) fn without_upload(&self, age: Duration) -> Duration {
        age.saturating_sub(self.upload.as_ref().map_or(Duration::ZERO, Traffic::upload_wait))
    }

    fn departure(&self, silence: Duration) -> Interruption {
        let is_overdue = self.overdue_after.is_some_and(|limit| silence >= limit)
            && self.kind != BodyKind::Stream
            && !self.upload.as_ref().is_some_and(Traffic::may_explain_wait);
        if is_overdue { Interruption::TimedOut } else { Interruption::Cancelled }
    }
}

fn read_grpc_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    let unit = match unit {
        b'H' => Duration::from_hours(1),
        b'M' => Duration::from_mins(1),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(str::from_utf8(digits).ok()?.parse().ok()?)
}

const GRPC_STATUS: &str = "grpc-status";
const STREAM_AGE_MIN: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
