//! The body of a client's request, in any version of HTTP.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_http::headers::Headers;
use h2::{Reason, RecvStream};
use http::{StatusCode, Version};
use http_body::{Body, Frame, SizeHint};

use super::informational::InformationalWriter;
use super::quic::RequestInput;
use super::remainder::Remainder;
use crate::body::ClientUpload;
use crate::http2::{MeteredStream, ReceiveWindows};

/// The body of a client's request.
#[derive(Debug)]
pub struct Upload(Source);

#[derive(Debug)]
enum Source {
    Empty,
    Http1(Http1Body),
    Stream(Box<StreamBody>),
}

#[derive(Debug)]
struct Http1Body {
    remainder: Rc<Remainder>,
    /// Whether the end or an error was returned.
    has_ended: bool,
}

/// The body of an HTTP/2 or HTTP/3 request.
#[derive(Debug)]
struct StreamBody {
    input: StreamInput,
    /// The number of unread bytes; `None` if the length is unknown.
    unread: Option<u64>,
    /// Sends 100 Continue when the body is first read; `None` if the client does not expect it.
    continue_writer: Option<InformationalWriter>,
    progress: UploadCounter,
}

#[derive(Debug)]
enum StreamInput {
    Http2 { stream: MeteredStream, data_ended: bool },
    Http3(Box<RequestInput>),
}

/// Records how far the body of an HTTP/2 or HTTP/3 request was read.
#[derive(Debug, Clone, Default)]
pub(super) struct UploadCounter(Rc<Progress>);

#[derive(Debug, Default)]
struct Progress {
    bytes: Cell<u64>,
    has_ended: Cell<bool>,
    /// Whether the request is a call, or its response has begun.
    is_two_way: Cell<bool>,
}

impl UploadCounter {
    pub(super) fn bytes(&self) -> u64 {
        self.0.bytes.get()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.0.has_ended.get()
    }

    /// Records that the response has begun.
    pub(super) fn record_response(&self) {
        self.0.is_two_way.set(true);
    }

    fn record(&self, bytes: usize, has_ended: bool) {
        self.0.bytes.set(self.bytes() + bytes as u64);
        self.0.has_ended.set(has_ended);
    }
}

impl Upload {
    pub(super) fn empty() -> Self {
        Self(Source::Empty)
    }

    /// Returns the body of an HTTP/1 request; `remainder` is `None` if it is empty.
    pub(super) fn http1(remainder: Option<Rc<Remainder>>) -> Self {
        Self(
            remainder
                .map_or(Source::Empty, |remainder| Source::Http1(Http1Body { remainder, has_ended: false })),
        )
    }

    /// Returns the body of an HTTP/2 request, and its progress if it is not empty. `length` is its length in
    /// bytes, if known; `continue_writer` sends 100 Continue to a client that expects it.
    pub(super) fn http2(
        stream: RecvStream,
        windows: &Rc<ReceiveWindows>,
        headers: &Headers,
        length: Option<u64>,
        continue_writer: Option<InformationalWriter>,
    ) -> (Self, Option<UploadCounter>) {
        if stream.is_end_stream() {
            return (Self::empty(), None);
        }
        let input = StreamInput::Http2 { stream: MeteredStream::new(stream, windows), data_ended: false };
        Self::of_stream(input, headers, length, continue_writer)
    }

    /// Like [`http2`](Self::http2), for an HTTP/3 request.
    pub(super) fn http3(
        input: RequestInput,
        headers: &Headers,
        length: Option<u64>,
        continue_writer: Option<InformationalWriter>,
    ) -> (Self, Option<UploadCounter>) {
        if input.is_end_stream() {
            return (Self::empty(), None);
        }
        Self::of_stream(StreamInput::Http3(Box::new(input)), headers, length, continue_writer)
    }

    fn of_stream(
        input: StreamInput,
        headers: &Headers,
        length: Option<u64>,
        continue_writer: Option<InformationalWriter>,
    ) -> (Self, Option<UploadCounter>) {
        let progress = UploadCounter::default();
        progress.0.is_two_way.set(length.is_none() && is_call(headers));
        let body = StreamBody { input, unread: length, continue_writer, progress: progress.clone() };
        (Self(Source::Stream(Box::new(body))), Some(progress))
    }
}

impl Http1Body {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let frame = ready!(self.remainder.poll_frame(cx));
        self.has_ended = !matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }
}

impl Drop for Http1Body {
    fn drop(&mut self) {
        if !self.remainder.has_ended() {
            self.remainder.abandon();
        }
    }
}

impl StreamBody {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if let Some(continue_writer) = self.continue_writer.take() {
            continue_writer.send(Version::HTTP_2, StatusCode::CONTINUE, &Headers::new());
        }
        let frame = ready!(self.input.poll_frame(cx));
        match frame.as_ref().map(|frame| frame.as_ref().map(Frame::data_ref)) {
            Some(Ok(Some(data))) => {
                self.unread = self.unread.map(|bytes| bytes.saturating_sub(data.len() as u64));
                self.progress.record(data.len(), self.input.is_end_stream());
            }
            Some(Ok(None)) | None => self.progress.record(0, true),
            Some(Err(_)) => {}
        }
        Poll::Ready(frame)
    }
}

impl StreamInput {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let (stream, data_ended) = match self {
            Self::Http2 { stream, data_ended } => (stream, data_ended),
            Self::Http3(input) => return input.poll_frame(cx),
        };
        if !*data_ended {
            match ready!(stream.poll_data(cx)) {
                Some(data) => return Poll::Ready(Some(data.map(Frame::data).map_err(failure))),
                None => *data_ended = true,
            }
        }
        let trailers = ready!(stream.poll_trailers(cx)).transpose();
        Poll::Ready(trailers.map(|trailers| trailers.map(Frame::trailers).map_err(failure)))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http2 { stream, .. } => stream.is_end_stream(),
            Self::Http3(input) => input.is_end_stream(),
        }
    }
}

/// Returns the error of a body whose stream failed before its end. Only `END_STREAM` completes a request (RFC 9113,
/// section 8.1), so `NO_ERROR` must not reach the backend as a reason that suggests success.
fn failure(error: h2::Error) -> BodyError {
    let is_disguised = error.reason() == Some(Reason::NO_ERROR);
    if is_disguised { h2::Error::from(Reason::CANCEL).into() } else { error.into() }
}

/// Returns whether a request is a call of gRPC or Connect. Their servers may send the head of the response only
/// with their first message.
pub(super) fn is_call(headers: &Headers) -> bool {
    let media_type = headers.get("content-type").unwrap_or_default();
    let begins_with =
        |start: &[u8]| media_type.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start));
    begins_with(b"application/grpc") || begins_with(b"application/connect+")
}

impl ClientUpload for Upload {
    /// A stream of unknown length may be one direction of a two-way stream. Pings find out if its client
    /// is lost.
    fn may_pause(&self) -> bool {
        matches!(&self.0, Source::Stream(body) if body.unread.is_none() && body.progress.0.is_two_way.get())
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.0 {
            Source::Empty => Poll::Ready(None),
            Source::Http1(body) => body.poll_frame(cx),
            Source::Stream(body) => body.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Source::Empty => true,
            Source::Http1(body) => body.has_ended || body.remainder.has_ended(),
            Source::Stream(body) => body.input.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let exact = match &self.0 {
            Source::Empty => Some(0),
            Source::Http1(body) => body.remainder.unread(),
            Source::Stream(body) => body.unread,
        };
        exact.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}
