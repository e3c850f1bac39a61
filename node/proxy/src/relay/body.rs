//! Bodies that arrive through a tunnel.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_link::tunnel::{FrameReader, ReadError};
use graticule_node_mesh::framing::{
    BodyLength, RequestFrame, RequestProtocol, ResponseFrame, ResponseProtocol,
};
use graticule_node_runtime::task::Task;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use smallvec::SmallVec;

use super::tunnels::TunnelGuard;
use crate::response_body::RelayedBody;

/// A body that a peer sends. Dropping it before its end stops the peer.
#[derive(Debug)]
pub struct TunnelBody {
    source: Source,
    remaining: BodyLength,
    ended: bool,
    /// What has followed the data that was returned last.
    ahead: Option<Box<Result<Option<Part>, ReadError>>>,
    /// When the peer accepted the request; `None` for the body of a request.
    accepted: Option<Moment>,
    _held: Option<(TunnelGuard, Option<Task>)>,
}

#[derive(Debug)]
enum Source {
    Request(FrameReader<RequestProtocol>),
    Answer(FrameReader<ResponseProtocol>),
}

#[derive(Debug)]
enum Part {
    Data(Bytes),
    Trailers(HeaderMap),
}

impl TunnelBody {
    /// Creates the body of a relayed request.
    pub fn request(reader: FrameReader<RequestProtocol>, length: BodyLength) -> Self {
        Self::new(Source::Request(reader), length, None)
    }

    /// Creates the body of a response to a request that was accepted at `accepted`. `held` is dropped
    /// with the body.
    pub fn answer(
        reader: FrameReader<ResponseProtocol>,
        length: BodyLength,
        accepted: Moment,
        held: (TunnelGuard, Option<Task>),
    ) -> Self {
        Self { accepted: Some(accepted), ..Self::new(Source::Answer(reader), length, Some(held)) }
    }

    fn new(source: Source, length: BodyLength, held: Option<(TunnelGuard, Option<Task>)>) -> Self {
        let ended = matches!(length, BodyLength::None);
        Self { source, remaining: length, ended, ahead: None, accepted: None, _held: held }
    }

    /// Appends to `first` the data that has arrived after it. Each packet is a piece of its own, and one copy costs less
    /// than passing on and writing so many.
    fn gather(&mut self, first: Bytes, cx: &mut Context<'_>) -> Bytes {
        let mut bytes = first.len();
        let is_last = self.remaining == BodyLength::Known(bytes as u64);
        if is_last || bytes < PACKET_PIECE_BYTES_MIN && self.remaining == BodyLength::Unknown {
            return first;
        }
        let mut pieces = SmallVec::<[Bytes; 16]>::new();
        pieces.push(first);
        while bytes < GATHERED_BYTES
            && pieces.len() < PIECES_MAX
            && self.remaining != BodyLength::Known(bytes as u64)
        {
            match self.source.poll_part(cx) {
                Poll::Ready(Ok(Some(Part::Data(piece)))) => {
                    bytes += piece.len();
                    pieces.push(piece);
                }
                Poll::Ready(other) => {
                    self.ahead = Some(Box::new(other));
                    break;
                }
                Poll::Pending => break,
            }
        }
        if pieces.len() == 1 { pieces.swap_remove(0) } else { pieces.concat().into() }
    }

    /// Counts data that is passed on. The end of the stream usually arrives with the last data, and a consumer that knows this
    /// needs no further frame to end its own stream.
    fn count(&mut self, chunk: &Bytes, cx: &mut Context<'_>) {
        let BodyLength::Known(remaining) = &mut self.remaining else { return };
        *remaining = remaining.saturating_sub(chunk.len() as u64);
        if *remaining == 0 {
            match self.source.poll_part(cx) {
                Poll::Ready(Ok(None)) => self.ended = true,
                Poll::Ready(other) => self.ahead = Some(Box::new(other)),
                Poll::Pending => {}
            }
        }
    }
}

impl Source {
    fn poll_part(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Part>, ReadError>> {
        loop {
            let part = match self {
                Self::Request(reader) => ready!(reader.poll_next(cx))?.map(request_part),
                Self::Answer(reader) => ready!(reader.poll_next(cx))?.map(response_part),
            };
            match part {
                None => return Poll::Ready(Ok(None)),
                Some(Some(part)) => return Poll::Ready(Ok(Some(part))),
                Some(None) => {}
            }
        }
    }
}

/// Returns the part of a body in a frame. After a head, the decoder returns no other frames.
fn request_part(frame: RequestFrame) -> Option<Part> {
    match frame {
        RequestFrame::Data(chunk) => Some(Part::Data(chunk)),
        RequestFrame::Trailers(trailers) => Some(Part::Trailers(HeaderMap::from(&trailers))),
        RequestFrame::Head(_) | RequestFrame::End => None,
    }
}

fn response_part(frame: ResponseFrame) -> Option<Part> {
    match frame {
        ResponseFrame::Data(chunk) => Some(Part::Data(chunk)),
        ResponseFrame::Trailers(trailers) => Some(Part::Trailers(HeaderMap::from(&trailers))),
        _ => None,
    }
}

impl RelayedBody for TunnelBody {
    fn accepted(&self) -> Option<Moment> {
        self.accepted
    }
}

impl Body for TunnelBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let part = match self.ahead.take() {
            Some(part) => *part,
            None => ready!(self.source.poll_part(cx)),
        };
        Poll::Ready(match part {
            Ok(Some(Part::Data(chunk))) => {
                let chunk = self.gather(chunk, cx);
                self.count(&chunk, cx);
                Some(Ok(Frame::data(chunk)))
            }
            Ok(Some(Part::Trailers(trailers))) => Some(Ok(Frame::trailers(trailers))),
            Ok(None) => {
                self.ended = true;
                None
            }
            Err(error) => {
                self.ended = true;
                Some(Err(error.into()))
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }

    fn size_hint(&self) -> SizeHint {
        match self.remaining {
            BodyLength::None => SizeHint::with_exact(0),
            BodyLength::Known(remaining) => SizeHint::with_exact(remaining),
            BodyLength::Unknown => SizeHint::new(),
        }
    }
}

/// Gathering ends when it has reached this size. One more packet still fits into 128 KiB, above which allocations cost more.
const GATHERED_BYTES: usize = 112 * 1024;
const PIECES_MAX: usize = 96;
/// Shorter pieces in a body of unknown length are usually messages, after which nothing has arrived.
const PACKET_PIECE_BYTES_MIN: usize = 1_024;
