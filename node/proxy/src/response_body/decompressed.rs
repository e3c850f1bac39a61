//! Restores a body that a serving node has compressed, unless its consumer wants that very encoding.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_policy::policy::{Encoding, TenantId};
use graticule_node_runtime::task::poll_slice;
use http_body::{Body, Frame, SizeHint};

use super::decoder::{Decoder, PIECE_BYTES_MAX};
use super::{DynBody, ResponseBody};

/// The content of a compressed body. It reads its source only while it has no output for the consumer.
pub(crate) struct DecompressedBody {
    source: ResponseBody,
    encoding: Encoding,
    /// The length of the content that is yet to come, if it is known.
    remaining_bytes: Option<u64>,
    /// Whether the consumer gets the source as it is.
    is_passed_on: bool,
    /// Created by the first poll, so that a body which is passed on needs none.
    decoder: Option<Decoder>,
    /// The part of the last frame that the decoder has not got yet.
    input: Bytes,
}

impl DecompressedBody {
    pub(crate) fn new(source: ResponseBody, encoding: Encoding, content_bytes: Option<u64>) -> Self {
        Self {
            source,
            encoding,
            remaining_bytes: content_bytes,
            is_passed_on: false,
            decoder: None,
            input: Bytes::new(),
        }
    }

    /// Returns the next piece of the content, which is empty if more input is needed.
    fn decompress(&mut self) -> Result<Bytes, BodyError> {
        let decoder = match &mut self.decoder {
            Some(decoder) => decoder,
            absent => absent.insert(Decoder::new(self.encoding)?),
        };
        let piece = decoder.read(&mut self.input)?;
        if let Some(remaining) = &mut self.remaining_bytes {
            *remaining =
                remaining.checked_sub(piece.len() as u64).ok_or("the content is longer than announced")?;
        }
        Ok(piece)
    }

    fn is_complete(&self) -> bool {
        self.decoder.as_ref().is_some_and(Decoder::is_complete)
            && self.input.is_empty()
            && self.remaining_bytes.is_none_or(|bytes| bytes == 0)
    }
}

impl DynBody for DecompressedBody {
    fn accepted(&self) -> Option<Moment> {
        self.source.accepted()
    }

    fn select_encoding(mut self: Pin<&mut Self>, _: &TenantId, encoding: Encoding) -> bool {
        self.is_passed_on = encoding == self.encoding && self.decoder.is_none();
        self.is_passed_on
    }
}

impl Body for DecompressedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.is_passed_on {
            return Pin::new(&mut self.source).poll_frame(cx);
        }
        loop {
            ready!(poll_slice(cx, PIECE_BYTES_MAX, TURN_BYTES_MAX));
            let piece = self.decompress()?;
            if !piece.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            let frame = ready!(Pin::new(&mut self.source).poll_frame(cx)).transpose()?;
            match frame.map(Frame::into_data) {
                Some(Ok(data)) => self.input = data,
                _ if !self.is_complete() => return Poll::Ready(Some(Err("the content is truncated".into()))),
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_end_stream() && (self.is_passed_on || self.is_complete())
    }

    fn size_hint(&self) -> SizeHint {
        if self.is_passed_on {
            return self.source.size_hint();
        }
        self.remaining_bytes.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}

/// Maximum content that is restored before other tasks may run.
const TURN_BYTES_MAX: usize = 512 << 10;

#[cfg(test)]
mod tests;
