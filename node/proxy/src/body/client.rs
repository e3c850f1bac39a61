//! Limits the length of clients' request bodies and the pauses in them, and determines why a body ended
//! early.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_http::headers::{self, Headers};
use graticule_node_link::tunnel::ReadError;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep};

use super::{BodyError, Traffic};

/// The body of a request as it arrives from a client.
pub trait ClientUpload: Body<Data = Bytes, Error = BodyError> + Unpin {
    /// Returns whether the client may send nothing for any time. Once this is true, it stays true.
    fn may_pause(&self) -> bool;
}

/// The body of a client's request. Reading fails if the client sends nothing for too long while more of
/// the body is awaited, and receives nothing of the response either.
pub(super) struct ClientBody<U: ?Sized> {
    rest_max: Duration,
    /// The number of bytes that may still arrive.
    left: u64,
    drops_trailers: bool,
    /// Created when the body is pending for the first time.
    alarm: Option<Pin<Box<Sleep>>>,
    /// Whether data has arrived since the alarm was set.
    moved: bool,
    /// The request's traffic, and how many bytes of the response had passed at the last check. The
    /// client may pause its upload as long as the response makes progress.
    traffic: (Traffic, u64),
    upload: U,
}

/// A client sent nothing of its body for too long.
#[derive(Debug, thiserror::Error)]
#[error("the client sent nothing of its body for {} ms", .0.as_millis())]
struct TooSlow(Duration);

/// A client's body exceeds the limit.
#[derive(Debug, thiserror::Error)]
#[error("the client's body is longer than its tenant's limit")]
struct TooLong;

/// A policy has refused a request while its body was being sent.
#[derive(Debug, thiserror::Error)]
#[error("the request is refused as {0}")]
pub(crate) struct Refused(pub(crate) Reason);

/// Returns the reason for refusing a request whose body has failed with `error`, or with one of its
/// sources.
pub fn fault(error: &(dyn Error + 'static)) -> Reason {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.is::<TooSlow>() {
            return Reason::RequestTimeout;
        }
        if let Some(Refused(reason)) = error.downcast_ref() {
            return *reason;
        }
        if error.is::<TooLong>() {
            return Reason::BodyTooLarge;
        }
        if matches!(error.downcast_ref(), Some(ReadError::CutOff)) {
            return Reason::BackendTimeout;
        }
        cause = error.source();
    }
    Reason::BadRequest
}

impl<U> ClientBody<U> {
    /// Wraps `upload`, which fails if the client sends nothing for `rest_max` while more of it is
    /// awaited.
    pub(super) fn new(upload: U, rest_max: Duration, traffic: Traffic) -> Self {
        Self {
            upload,
            rest_max,
            left: u64::MAX,
            drops_trailers: false,
            alarm: None,
            moved: false,
            traffic: (traffic, 0),
        }
    }
}

impl<U: ?Sized> ClientBody<U> {
    /// Limits the number of bytes that may still arrive.
    pub(super) fn limit(&mut self, bytes_max: u64) {
        self.left = bytes_max;
    }

    pub(super) fn drop_trailers(&mut self) {
        self.drops_trailers = true;
    }

    fn count(&mut self, mut frame: Frame<Bytes>) -> Result<Frame<Bytes>, BodyError> {
        let bytes = frame.data_ref().map_or(0, |data| data.len() as u64);
        self.left = self.left.checked_sub(bytes).ok_or(TooLong)?;
        if let Some(trailers) = frame.trailers_mut().filter(|_| self.drops_trailers) {
            trailers.clear();
        }
        Ok(strip_unsafe_trailers(frame))
    }

    /// Completes when the client has paused for too long. Must be called whenever the upload is pending.
    fn poll_alarm(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let rest_max = self.rest_max;
        let (traffic, passed) = &mut self.traffic;
        self.moved |= std::mem::replace(passed, traffic.down()) != traffic.down();
        let alarm = self.alarm.get_or_insert_with(|| Box::pin(sleep(rest_max)));
        if std::mem::take(&mut self.moved) {
            alarm.as_mut().reset(Instant::now() + rest_max);
        }
        alarm.as_mut().poll(cx)
    }
}

impl<U: ClientUpload + ?Sized> Body for ClientBody<U> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match Pin::new(&mut self.upload).poll_frame(cx) {
            Poll::Ready(frame) => {
                self.moved = true;
                Poll::Ready(frame.map(|frame| frame.and_then(|frame| self.count(frame))))
            }
            Poll::Pending if !self.upload.may_pause() && self.poll_alarm(cx).is_ready() => {
                Poll::Ready(Some(Err(TooSlow(self.rest_max).into())))
            }
            Poll::Pending => Poll::Pending,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.upload.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.upload.size_hint()
    }
}

/// Removes trailers that would be removed from a head, because a recipient may merge trailers into the
/// head.
pub fn strip_unsafe_trailers(mut frame: Frame<Bytes>) -> Frame<Bytes> {
    if let Some(trailers) = frame.trailers_mut() {
        let mut allowed = Headers::from(&*trailers);
        headers::strip_trailers(&mut allowed);
        *trailers = HeaderMap::from(&allowed);
    }
    frame
}
