//! Reads the body of a backend's response by positions in its object.

use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use tokio::time::timeout;

use crate::response_body::{DynBody, ResponseBody};

pub(super) struct Source {
    body: ResponseBody,
    /// The position of the next byte.
    position: usize,
    /// The rest of the last frame.
    pending: Bytes,
}

/// A body with some of the bytes of another.
pub(super) struct Excerpt {
    source: Source,
    rest: Range<usize>,
}

impl Source {
    /// `body` begins at `position` of its object.
    pub(super) fn new(body: ResponseBody, position: usize) -> Self {
        Self { body, position, pending: Bytes::new() }
    }

    pub(super) fn position(&self) -> usize {
        self.position
    }

    /// Returns the first bytes of `wanted`, which is not empty, and does not begin before the [position](Self::position).
    pub(super) fn poll_read(
        &mut self,
        wanted: Range<usize>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, BodyError>> {
        loop {
            let skipped = self.pending.len().min(wanted.start - self.position);
            self.pending.advance(skipped);
            self.position += skipped;
            if !self.pending.is_empty() {
                let data = self.pending.split_to(self.pending.len().min(wanted.len()));
                self.position += data.len();
                return Poll::Ready(Ok(data));
            }
            let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
            let frame = frame.unwrap_or_else(|| Err("the body does not have its announced length".into()))?;
            self.pending = frame.into_data().unwrap_or_default();
        }
    }

    /// Awaits the end after the last byte, because a stream that is dropped just before it would be reset.
    pub(super) async fn finish(mut self) {
        if !self.body.is_end_stream() {
            drop(timeout(END_TIMEOUT, self.body.frame()).await);
        }
    }

    pub(super) fn excerpt(self, content: Range<usize>) -> Excerpt {
        Excerpt { source: self, rest: content }
    }
}

impl DynBody for Excerpt {
    fn accepted(&self) -> Option<Moment> {
        self.source.body.accepted()
    }
}

impl Body for Excerpt {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let rest = self.rest.clone();
        if rest.is_empty() {
            return Poll::Ready(None);
        }
        let data = ready!(self.source.poll_read(rest, cx))?;
        self.rest.start += data.len();
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

pub(super) const END_TIMEOUT: Duration = Duration::from_secs(1);
