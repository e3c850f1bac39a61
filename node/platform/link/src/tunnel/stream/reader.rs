//! Reads the frames of a stream.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_mesh::framing::{Decoder, FramingError, PREFACE_BYTES, Protocol, StreamKind};
use quinn::RecvStream;

use super::{Reset, code};
use crate::tunnel::Session;
use crate::tunnel::backlog::{Backlog, Chunks, Read, Watched, WatchedBody};

/// The error if the next frame of a stream cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The peer sent an invalid frame.
    #[error("{0}")]
    Frame(FramingError),
    /// The stream was reset or its connection was closed.
    #[error("{0}")]
    Stream(quinn::ReadError),
    /// This node aborted the stream because it was read too slowly.
    #[error("stream aborted: its reader was among the slowest of a full tunnel")]
    CutOff,
}

impl ReadError {
    /// Returns whether the peer had accepted the request before the stream was reset. A reset can
    /// overtake earlier data, so the `accepted` frame may never be received.
    pub fn is_after_accepted(&self) -> bool {
        let Self::Stream(quinn::ReadError::Reset(reset)) = self else { return false };
        *reset == code(Reset::UpstreamFailed)
    }

    /// Returns whether the peer has reset the stream without accepting the request, which it then never forwards.
    pub fn is_before_accepted(&self) -> bool {
        matches!(self, Self::Stream(quinn::ReadError::Reset(reset)) if *reset == code(Reset::Cancelled))
    }

    /// Returns whether the whole tunnel has ended.
    pub fn is_tunnel_lost(&self) -> bool {
        matches!(self, Self::Stream(quinn::ReadError::ConnectionLost(_)))
    }
}

/// Reads the kind of a stream that a peer has opened.
pub async fn kind(stream: &mut RecvStream) -> Result<StreamKind, BodyError> {
    let mut preface = [0; PREFACE_BYTES];
    stream.read_exact(&mut preface).await?;
    Ok(StreamKind::from_preface(preface)?)
}

/// Reads the frames of one stream. Dropping it before the end sends `STOP_SENDING` to the peer.
#[derive(Debug)]
pub struct FrameReader<P: Protocol> {
    source: Source,
    pub(super) decoder: Decoder<P>,
    /// Received data that follows the data in the decoder.
    ahead: Bytes,
}

#[derive(Debug)]
enum Source {
    /// A stream that is not monitored. It is `None` only while it is replaced by a monitored one.
    Own(Option<RecvStream>),
    Watched(Watched),
}

impl Source {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Chunks>, ReadError>> {
        let read: Read = match self {
            Self::Own(None) => Ok(None),
            Self::Own(Some(stream)) => {
                let mut chunks = Chunks::default();
                let read = ready!(pin!(stream.read_chunks(&mut chunks)).poll(cx));
                read.map(|read| read.map(|_| chunks))
            }
            Self::Watched(watched) => match ready!(watched.poll(cx)) {
                Some(read) => read,
                None => return Poll::Ready(Err(ReadError::CutOff)),
            },
        };
        Poll::Ready(read.map_err(ReadError::Stream))
    }
}

impl<P: Protocol> FrameReader<P> {
    /// Creates a reader for `stream`, whose preface has been read.
    pub fn new(stream: RecvStream, decoder: Decoder<P>) -> Self {
        Self { source: Source::Own(Some(stream)), decoder, ahead: Bytes::new() }
    }

    /// Lets `backlog` monitor how fast the body is read, and grant its credit. The head must be the last
    /// frame that was returned.
    #[must_use]
    pub fn watched_by(mut self, backlog: &Backlog, session: &Rc<Session>, body: WatchedBody) -> Self {
        if Backlog::is_for(body.length)
            && let Source::Own(stream) = &mut self.source
            && let Some(stream) = stream.take()
        {
            let offset = self.decoder.undecoded_bytes() + self.ahead.len();
            self.source = Source::Watched(backlog.watch(session, stream, offset as u64, body));
        }
        self
    }

    /// Reads the preface of `stream`. Returns its kind and a reader for the frames.
    pub async fn begin(
        mut stream: RecvStream,
        mut decoder: Decoder<P>,
    ) -> Result<(StreamKind, Self), BodyError> {
        let mut received = Bytes::new();
        while received.len() < PREFACE_BYTES {
            let mut chunks = Chunks::default();
            stream.read_chunks(&mut chunks).await?.ok_or("the stream ended before its kind")?;
            let [first, second] = chunks;
            let is_all = received.is_empty() && second.is_empty();
            received = if is_all { first } else { [received, first, second].concat().into() };
        }
        let preface = received.first_chunk().copied().unwrap_or_default();
        decoder.push(received.split_off(PREFACE_BYTES));
        Ok((StreamKind::from_preface(preface)?, Self::new(stream, decoder)))
    }

    /// Continues with the decoder for another kind of stream. No frame must have been read.
    pub fn switch_to<Q: Protocol>(mut self, decoder: Decoder<Q>) -> FrameReader<Q> {
        FrameReader {
            source: std::mem::replace(&mut self.source, Source::Own(None)),
            decoder: self.decoder.switch_to(decoder),
            ahead: std::mem::take(&mut self.ahead),
        }
    }

    /// Returns the next frame, or `None` at the regular end of the stream.
    pub async fn next(&mut self) -> Result<Option<P::Frame>, ReadError> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next frame, or `None` at the regular end of the stream.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<P::Frame>, ReadError>> {
        loop {
            if let Some(frame) = self.decoder.next().map_err(ReadError::Frame)? {
                if let Source::Watched(watched) = &self.source {
                    watched.passed_on(self.decoder.undecoded_bytes() + self.ahead.len());
                }
                return Poll::Ready(Ok(Some(frame)));
            }
            if !self.ahead.is_empty() {
                self.decoder.push(std::mem::take(&mut self.ahead));
                continue;
            }
            match ready!(self.source.poll(cx))? {
                Some([first, second]) => {
                    self.decoder.push(first);
                    self.ahead = second;
                }
                None => return Poll::Ready(self.decoder.finish().map(|()| None).map_err(ReadError::Frame)),
            }
        }
    }
}

impl<P: Protocol> Drop for FrameReader<P> {
    fn drop(&mut self) {
        // The end of the stream has usually arrived with the last frame. Unless it is read, the peer is
        // asked to stop a stream that it has already finished.
        if self.decoder.is_complete() {
            let _ = self.source.poll(&mut Context::from_waker(Waker::noop()));
        }
    }
}
