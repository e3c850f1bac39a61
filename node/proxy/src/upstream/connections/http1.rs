//! An HTTP/1.1 connection to a backend. The task of a request reads and writes it directly.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use std::{fmt, io};

use bytes::{Bytes, BytesMut};
use graticule_node_base::BodyError;
use graticule_node_http::http1::{
    BodyDecoder, BodyPart, Framing, HeadReader, MessageError, ResponseHead, read_response,
};
use graticule_node_policy::policy::{HeaderCase, Pool};
use graticule_node_runtime::buffers;
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::Stream;
use http::{HeaderMap, Method, StatusCode};
use http_body::{Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf};

use super::OutgoingRequest;
use super::descriptors::DescriptorPermit;
use super::idle_timer::IdleTimer;
use super::response_timeout::{Alarm, ResponseTimeout};
use super::upgraded::end_without_close_notify;
use super::upload::BackendUpload;
use crate::http1::{MessageWriter, WriteError};

mod request;
mod spare;

pub(super) use spare::SpareHttp1;

/// An open HTTP/1.1 connection. Dropping it closes it.
#[derive(derive_more::Debug)]
#[debug("Http1 {{ body: {body:?}, .. }}")]
pub(super) struct Http1 {
    io: Io,
    /// Bytes that were received and not parsed yet.
    input: BytesMut,
    /// The number of bytes to reserve for a read.
    read_bytes: usize,
    /// The timer for the next response, because a new one would cost more.
    alarm: Option<Alarm>,
    /// The body of the current response.
    body: BodyDecoder,
    /// Whether the connection can be used for another request after the current response.
    keep_alive: bool,
    /// Whether the current task is woken when something arrives.
    is_watched: bool,
    /// Runs from the last moment at which the backend was known to be still responding. Its own timer does not wait
    /// for a slow client to read the rest.
    idle: IdleTimer,
    descriptor: DescriptorPermit,
}

enum Io {
    Open(Stream),
    /// The response has begun before the end of the upload, so a task sends the rest.
    Uploading {
        reader: ReadHalf<Stream>,
        /// The other half, once the upload is complete.
        writer: Rc<Cell<Option<WriteHalf<Stream>>>>,
        _task: Task,
    },
    /// The stream was taken over after an upgrade.
    Taken,
}

/// Why there is no response to a request.
pub(super) enum SendError {
    /// The backend has not responded in time.
    Late,
    /// The body of the request has failed.
    Body(BodyError),
    /// The connection has ended before the first byte of a response.
    Closed(BodyError),
    /// The connection or the response is broken.
    Response(BodyError),
}

/// What determines how the head of a response is read.
#[derive(Clone, Copy)]
struct ExpectedHead {
    /// Whether the method of the request is HEAD.
    is_head: bool,
    case: HeaderCase,
}

impl ExpectedHead {
    #[inline]
    fn read(self, input: &[u8]) -> Result<Option<(ResponseHead, usize)>, MessageError> {
        let mut read = read_response(input, self.is_head);
        if self.case == HeaderCase::Preserve
            && let Ok(Some((head, length))) = &mut read
        {
            head.headers.keep_spellings(&input[..*length]);
        }
        read
    }
}

impl Http1 {
    pub(super) fn new(stream: Stream, descriptor: DescriptorPermit, idle_timeout: Duration) -> Self {
        Self::with_timer(stream, descriptor, IdleTimer::new(idle_timeout))
    }

    fn with_timer(stream: Stream, descriptor: DescriptorPermit, idle: IdleTimer) -> Self {
        Self {
            io: Io::Open(stream),
            input: BytesMut::new(),
            read_bytes: READ_BYTES_MIN,
            alarm: None,
            body: BodyDecoder::new(Framing::Length(0)),
            keep_alive: true,
            is_watched: false,
            idle,
            descriptor,
        }
    }

    /// Returns whether another request can be sent: the last exchange is complete, and the backend has
    /// neither closed the connection nor sent anything else.
    pub(super) fn is_ready(&mut self) -> bool {
        self.is_ready_or_wakes(&mut Context::from_waker(Waker::noop()))
    }

    /// Like [`is_ready`](Self::is_ready), immediately before a request is sent. The task is woken when
    /// the response arrives.
    pub(super) fn watch(&mut self, cx: &mut Context<'_>) -> bool {
        self.is_watched = self.is_ready_or_wakes(cx);
        self.is_watched
    }

    fn is_ready_or_wakes(&mut self, cx: &mut Context<'_>) -> bool {
        let is_reusable = self.is_reusable();
        let Io::Open(stream) = &mut self.io else { return false };
        is_reusable && Pin::new(stream).poll_read(cx, &mut ReadBuf::new(&mut [0])).is_pending()
    }

    /// Returns whether the last exchange is complete and left the connection open, and its idle time is not over.
    /// The backend may still close it.
    pub(super) fn is_reusable(&mut self) -> bool {
        self.is_between_exchanges() && !self.idle.has_expired()
    }

    fn is_between_exchanges(&mut self) -> bool {
        self.join_halves();
        matches!(self.io, Io::Open(_)) && self.keep_alive && self.body.has_ended() && self.input.is_empty()
    }

    /// Releases the read buffer before the connection becomes idle.
    pub(super) fn release_buffer(&mut self) {
        if self.input.is_empty() {
            buffers::give_back(std::mem::take(&mut self.input));
        }
    }

    /// Sends a request on a connection that [is ready](Self::is_ready), and returns the head of its
    /// response, which may arrive before the request body is sent. `is_last` announces that no other
    /// request follows. Fails if the backend has to act and does not in time.
    pub(super) async fn send(
        &mut self,
        outgoing: &OutgoingRequest<'_>,
        upload: BackendUpload,
        is_last: bool,
        pool: &Pool,
    ) -> Result<ResponseHead, SendError> {
        let expected =
            ExpectedHead { is_head: outgoing.request.method == Method::HEAD, case: pool.header_case };
        let mut timeout = ResponseTimeout::new(pool.response_timeout(), upload.progress(), self.alarm.take());
        let mut upload = request::writer(outgoing, upload, is_last, pool.header_case, buffers::take());
        let mut reader = HeadReader::default();
        let mut has_responded = false;
        let head = loop {
            let head = poll_fn(|cx| match self.poll_exchange(&mut upload, &mut reader, expected, cx) {
                Poll::Pending => timeout.poll(cx).map(|()| Err(SendError::Late)),
                exchanged @ Poll::Ready(_) => exchanged,
            });
            let head = match head.await {
                Err(SendError::Response(error)) if !has_responded && self.input.is_empty() => {
                    return Err(SendError::Closed(error));
                }
                head => head?,
            };
            has_responded = true;
            if !head.status.is_informational() || head.status == StatusCode::SWITCHING_PROTOCOLS {
                break head;
            }
            if let Some(informational) = outgoing.informational {
                informational.receive(head.status, head.headers);
            }
        };
        self.alarm = Some(timeout.into_alarm());
        self.idle.handle_response(&head.headers);
        self.body = BodyDecoder::new(head.framing);
        self.keep_alive = head.keep_alive && !is_last && !upload.has_failed();
        self.settle_upload(upload);
        Ok(head)
    }

    /// Continues or abandons the rest of a request whose response has begun.
    #[inline]
    fn settle_upload(&mut self, upload: MessageWriter<BackendUpload>) {
        if upload.is_pending() && self.body.has_ended() {
            // The backend has responded without the rest of the request, so the rest is not sent.
            self.keep_alive = false;
        } else if upload.is_pending() {
            self.continue_upload(upload);
        } else {
            buffers::give_back(upload.into_buffer());
        }
    }

    /// Sends as much of the request as possible, and completes with the next response head.
    fn poll_exchange(
        &mut self,
        upload: &mut MessageWriter<BackendUpload>,
        reader: &mut HeadReader,
        expected: ExpectedHead,
        cx: &mut Context<'_>,
    ) -> Poll<Result<ResponseHead, SendError>> {
        if let Io::Open(stream) = &mut self.io
            && let Poll::Ready(Err(WriteError::Body(error))) = upload.poll(stream, cx)
        {
            return Poll::Ready(Err(SendError::Body(error)));
        }
        if std::mem::take(&mut self.is_watched) && !upload.has_failed() {
            return Poll::Pending;
        }
        // A backend may respond and close the connection without reading the whole request.
        self.poll_head(reader, expected, cx).map_err(SendError::Response)
    }

    fn poll_head(
        &mut self,
        reader: &mut HeadReader,
        expected: ExpectedHead,
        cx: &mut Context<'_>,
    ) -> Poll<Result<ResponseHead, BodyError>> {
        loop {
            if let Some(head) = reader.read(&mut self.input, |input| expected.read(input))? {
                return Poll::Ready(Ok(head));
            }
            if ready!(self.poll_read(cx))? == 0 {
                return Poll::Ready(Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()));
            }
        }
    }

    /// Reads the next part of the response's body.
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            match self.body.next(&mut self.input)? {
                Some(BodyPart::Data(data)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Some(BodyPart::Trailers(trailers)) => {
                    return Poll::Ready(Some(Ok(Frame::trailers(HeaderMap::from(&trailers)))));
                }
                None if self.body.has_ended() => return Poll::Ready(None),
                None => {}
            }
            let read = self.poll_read(cx);
            if read.is_pending() {
                self.idle.restart();
            }
            if ready!(read)? == 0 {
                let is_complete = self.body.finish();
                let error = io::Error::from(io::ErrorKind::UnexpectedEof);
                return Poll::Ready((!is_complete).then(|| Err(error.into())));
            }
        }
    }

    /// Returns whether the whole response has been read.
    pub(super) fn is_end_stream(&self) -> bool {
        self.body.has_ended()
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        self.body.remaining().map_or_else(SizeHint::new, SizeHint::with_exact)
    }

    /// Takes the stream after an upgrade, with the data of the new protocol that was already received.
    pub(super) fn take_stream(&mut self) -> Option<(Stream, Bytes)> {
        self.join_halves();
        match std::mem::replace(&mut self.io, Io::Taken) {
            Io::Open(stream) => Some((stream, self.input.split().freeze())),
            Io::Uploading { .. } | Io::Taken => None,
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.input.capacity() == 0 {
            self.input = buffers::take();
        }
        self.input.reserve(self.read_bytes);
        let read = match &mut self.io {
            Io::Open(stream) => pin!(stream.read_buf(&mut self.input)).poll(cx),
            Io::Uploading { reader, .. } => pin!(reader.read_buf(&mut self.input)).poll(cx),
            Io::Taken => Poll::Ready(Ok(0)),
        };
        let read = ready!(read).or_else(end_without_close_notify)?;
        self.read_bytes = match read {
            ..READ_BYTES_MIN => READ_BYTES_MIN,
            READ_BYTES_MIN..READ_BYTES_BUSY => READ_BYTES_BUSY,
            _ => READ_BYTES_MAX,
        };
        Poll::Ready(Ok(read))
    }

    /// Sends the rest of a request in a separate task, so that the upload continues while the client
    /// does not read the response.
    fn continue_upload(&mut self, mut upload: MessageWriter<BackendUpload>) {
        let Io::Open(stream) = std::mem::replace(&mut self.io, Io::Taken) else { return };
        let (reader, mut sender) = tokio::io::split(stream);
        let writer = Rc::<Cell<_>>::default();
        let finished = Rc::clone(&writer);
        let task = task::spawn("rest of an upload", async move {
            match poll_fn(|cx| upload.poll(&mut sender, cx)).await {
                Ok(()) => finished.set(Some(sender)),
                Err(error) => {
                    tracing::debug!(%error, "upload ended early");
                    // The backend must not wait for the rest. If this fails, the connection is closed
                    // already.
                    let _ = sender.shutdown().await;
                }
            }
        });
        self.io = Io::Uploading { reader, writer, _task: task };
    }

    /// Joins the halves of a stream whose upload is complete.
    fn join_halves(&mut self) {
        let Io::Uploading { writer, .. } = &self.io else { return };
        let Some(writer) = writer.take() else { return };
        if let Io::Uploading { reader, .. } = std::mem::replace(&mut self.io, Io::Taken) {
            self.io = Io::Open(reader.unsplit(writer));
        }
    }
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Late => f.write_str("no response in time"),
            Self::Body(error) | Self::Closed(error) | Self::Response(error) => error.fmt(f),
        }
    }
}

impl SendError {
    /// Returns whether recipients could disagree about the end of the response.
    pub(super) fn is_ambiguous_response(&self) -> bool {
        let Self::Response(error) = self else { return false };
        matches!(error.downcast_ref(), Some(MessageError::AmbiguousLength | MessageError::UnsupportedCoding))
    }
}

/// The number of bytes to reserve for a read from a quiet connection, from a busy one, and from one that has filled that.
const READ_BYTES_MIN: usize = 4 * 1024;
const READ_BYTES_BUSY: usize = 32 * 1024;
const READ_BYTES_MAX: usize = 128 * 1024;
