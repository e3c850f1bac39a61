//! A body that is in memory, and is sent in parts. Its download thus makes visible progress, and can be ended early.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use graticule_node_base::BodyError;
use http_body::{Body, Frame, SizeHint};

use super::DynBody;
use crate::body::Share;

pub(crate) struct Parts {
    rest: Bytes,
    part_bytes_max: usize,
    _memory: Option<Share>,
}

impl Parts {
    /// With `memory`, the body counts against the worker's buffers until the client has read it.
    pub(crate) fn new(body: Bytes, part_bytes_max: usize, memory: Option<Share>) -> Self {
        Self { rest: body, part_bytes_max, _memory: memory }
    }
}

impl Body for Parts {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let bytes = self.rest.len().min(self.part_bytes_max);
        Poll::Ready((bytes > 0).then(|| Ok(Frame::data(self.rest.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

impl DynBody for Parts {}

/// The largest frame of a model's answer or of an edited response.
pub(crate) const FRAME_BYTES_MAX: usize = 128 << 10;
