//! The body of a response that is not streamed. It counts against the worker's buffers until the client has read it.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use graticule_node_base::BodyError;
use http_body::{Body, Frame, SizeHint};

use super::call::Answer;
use crate::body::Share;
use crate::response_body::DynBody;

pub(in crate::pipeline) struct WholeAnswer {
    rest: Bytes,
    _memory: Share,
}

impl WholeAnswer {
    pub(super) fn new(answer: Answer) -> Self {
        Self::of(answer.output.into(), answer.memory)
    }

    pub(in crate::pipeline) fn of(body: Bytes, memory: Share) -> Self {
        Self { rest: body, _memory: memory }
    }
}

impl Body for WholeAnswer {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let bytes = self.rest.len().min(FRAME_BYTES_MAX);
        Poll::Ready((bytes > 0).then(|| Ok(Frame::data(self.rest.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

impl DynBody for WholeAnswer {}

pub(super) const FRAME_BYTES_MAX: usize = 128 << 10;
