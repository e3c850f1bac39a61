//! Replays a partly read request body from its beginning, as the input of a filter that replaces the body.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use super::BodyError;
use super::coalesced::{Coalesced, hint_with};
use super::source::NextFrame;

pub(super) struct Unsent {
    /// What was read and kept for another attempt.
    pub(super) kept: VecDeque<Frame<Bytes>>,
    pub(super) rest: Coalesced,
}

impl Body for Unsent {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let body = self.get_mut();
        match body.kept.pop_front() {
            Some(frame) => Poll::Ready(Some(Ok(frame))),
            None => body.rest.poll_frame(CHUNK_BYTES_MAX, cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.kept.is_empty() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let kept_bytes = self.kept.iter().filter_map(Frame::data_ref).map(|data| data.len() as u64).sum();
        hint_with(kept_bytes, &self.rest.size_hint())
    }
}

/// Bounds what a filter copies at once.
const CHUNK_BYTES_MAX: usize = 64 << 10;
