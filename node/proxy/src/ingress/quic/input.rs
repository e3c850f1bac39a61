//! Reads the head, body and trailers of a request from its HTTP/3 stream.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use graticule_node_base::BodyError;
use graticule_node_http::http3::{self, Code, RequestHead, RequestPart, RequestReader};
use h2::Reason;
use http::HeaderMap;
use http_body::Frame;
use quinn_proto::{ReadError, VarInt};

use super::connection::register;
use super::leftovers;
use super::port::now;
use super::stream::RequestStream;

/// The receiving side of a request stream. If it is dropped before its end, the rest is discarded, or the client
/// is asked to stop sending.
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(in crate::ingress) struct RequestInput {
    stream: Rc<RequestStream>,
    reader: RequestReader,
    /// What the reader has not consumed of the last chunk.
    chunk: Bytes,
    /// The next part of the body, which was read to learn whether there is one.
    ahead: Option<BodyPart>,
    /// The data that completes the declared length, while more could follow. A backend would act on it at once.
    withheld: Option<Bytes>,
    has_bytes: bool,
    has_ended: bool,
    /// Whether it counts among the uploads of its connection.
    is_upload: bool,
    /// Whether the client may read no response before it has sent everything.
    is_sent_whole: bool,
}

enum BodyPart {
    Data(Bytes),
    Trailers(Box<HeaderMap>),
}

#[derive(Debug, Clone, Copy)]
pub(in crate::ingress) enum InputError {
    /// This read has found that the client has reset the stream.
    Reset,
    /// The stream had failed before.
    Failed,
    Invalid(http3::Error),
}

impl std::fmt::Debug for RequestInput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RequestInput").field("stream", &self.stream).finish_non_exhaustive()
    }
}

impl RequestInput {
    pub(in crate::ingress) fn new(stream: Rc<RequestStream>, head_bytes_max: usize) -> Self {
        Self {
            stream,
            reader: RequestReader::new(head_bytes_max),
            chunk: Bytes::new(),
            ahead: None,
            withheld: None,
            has_bytes: false,
            has_ended: false,
            is_upload: false,
            is_sent_whole: false,
        }
    }

    pub(in crate::ingress) fn stream(&self) -> &Rc<RequestStream> {
        &self.stream
    }

    /// Returns whether anything has happened on the stream since the last call.
    pub(in crate::ingress) fn take_news(&self) -> bool {
        self.stream.signals.is_readable.take() || self.stream.signals.has_failed.get()
    }

    /// Returns whether the first byte has been read.
    pub(in crate::ingress) fn has_begun(&self) -> bool {
        self.has_bytes
    }

    /// Returns whether the stream has ended, and everything was taken.
    pub(in crate::ingress) fn is_end_stream(&self) -> bool {
        self.has_ended && self.ahead.is_none() && self.withheld.is_none()
    }

    /// Returns the head if it has arrived. Must not be called again after that.
    pub(in crate::ingress) fn read_head(&mut self) -> Result<Option<RequestHead>, InputError> {
        Ok(match self.read()? {
            Some(RequestPart::Head(head)) => Some(head),
            // The reader fails if anything else comes first.
            _ => None,
        })
    }

    /// Reads the next part of the body or its end, and keeps it. Returns whether it has arrived.
    pub(in crate::ingress) fn look_ahead(&mut self) -> Result<bool, InputError> {
        if self.ahead.is_none() {
            self.ahead = match self.read()? {
                Some(RequestPart::Data(data)) => Some(BodyPart::Data(data)),
                Some(RequestPart::Trailers(fields)) => {
                    Some(BodyPart::Trailers(Box::new(HeaderMap::from(&fields))))
                }
                Some(RequestPart::Head(_)) | None => None,
            };
        }
        Ok(self.ahead.is_some() || self.has_ended)
    }

    /// Counts the rest of the stream for the window of its connection.
    pub(in crate::ingress) fn count_as_upload(&mut self) {
        if !self.has_ended && !std::mem::replace(&mut self.is_upload, true) {
            self.stream.quic.uploads.set(self.stream.quic.uploads.get() + 1);
        }
    }

    /// Lets the client finish its body, even if this is dropped.
    pub(in crate::ingress) fn let_finish(&mut self) {
        self.is_sent_whole = true;
    }

    /// Returns the next part of the body. The errors are those of HTTP/2, whose reasons reach its backends.
    pub(in crate::ingress) fn poll_frame(
        &mut self,
        cx: &Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(self.poll_next(cx)).map_err(|error| {
            let reason = match error {
                InputError::Invalid(error)
                    if error.code == Code::MESSAGE_ERROR && self.stream.is_declined() =>
                {
                    Reason::CANCEL
                }
                InputError::Invalid(error) => {
                    self.stream.reject(error);
                    Reason::PROTOCOL_ERROR
                }
                InputError::Reset | InputError::Failed => {
                    self.stream.abandon(Code::REQUEST_CANCELLED);
                    Reason::CANCEL
                }
            };
            h2::Error::from(reason).into()
        });
        Poll::Ready(frame.transpose())
    }

    fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, InputError>> {
        if !self.look_ahead()? {
            register(&self.stream.signals.reader, cx.waker());
            return Poll::Pending;
        }
        if let Some(data) = self.withheld.take() {
            return Poll::Ready(Ok(Some(Frame::data(data))));
        }
        Poll::Ready(Ok(match self.ahead.take() {
            Some(BodyPart::Data(data)) => {
                let data = self.join(data)?;
                if self.reader.remaining_length() == Some(0) && self.ahead.is_none() && !self.has_ended {
                    self.withheld = Some(data);
                    return self.poll_next(cx);
                }
                Some(Frame::data(data))
            }
            Some(BodyPart::Trailers(trailers)) => {
                self.look_ahead()?;
                Some(Frame::trailers(*trailers))
            }
            None => None,
        }))
    }

    /// Appends the data that has arrived after `first`. Otherwise, each packet would cost a write to the backend.
    fn join(&mut self, first: Bytes) -> Result<Bytes, InputError> {
        let mut joined = BytesMut::new();
        while self.look_ahead()?
            && let Some(BodyPart::Data(data)) = &self.ahead
            && joined.len() + data.len() <= JOINED_BYTES_MAX
        {
            if joined.is_empty() {
                joined.reserve((first.len() + data.len()).next_power_of_two());
                joined.extend_from_slice(&first);
            }
            joined.extend_from_slice(data);
            self.ahead = None;
        }
        Ok(if joined.is_empty() { first } else { joined.freeze() })
    }

    /// Returns `None` if nothing has arrived, or the stream has ended.
    fn read(&mut self) -> Result<Option<RequestPart>, InputError> {
        if self.stream.signals.has_failed.get() {
            return Err(InputError::Failed);
        }
        while !self.has_ended {
            if let Some(part) = self.reader.read(&mut self.chunk).map_err(InputError::Invalid)? {
                return Ok(Some(part));
            }
            match self.next_chunk() {
                Ok(Some(chunk)) => (self.chunk, self.has_bytes) = (chunk, true),
                Ok(None) => {
                    self.reader.finish().map_err(InputError::Invalid)?;
                    self.has_ended = true;
                }
                Err(ReadError::Blocked) => break,
                Err(ReadError::Reset(_)) => return Err(InputError::Reset),
            }
        }
        Ok(None)
    }

    fn next_chunk(&self) -> Result<Option<Bytes>, ReadError> {
        let quic = &self.stream.quic;
        let mut state = quic.state();
        let mut stream = state.recv_stream(self.stream.id);
        let mut chunks = stream.read(true).map_err(|_| ReadError::Reset(VarInt::default()))?;
        let chunk = chunks.next(usize::MAX);
        if chunks.finalize().should_transmit() {
            quic.wake();
        }
        Ok(chunk?.map(|chunk| chunk.bytes))
    }
}

impl Drop for RequestInput {
    fn drop(&mut self) {
        if self.is_upload {
            self.stream.quic.uploads.set(self.stream.quic.uploads.get() - 1);
        }
        if self.has_ended {
            return;
        }
        let RequestStream { quic, id, signals, .. } = &*self.stream;
        if self.is_sent_whole && !signals.has_failed.get() {
            quic.leftovers.borrow_mut().add(*id, now());
        } else {
            leftovers::stop(&mut quic.state().recv_stream(*id));
        }
        quic.wake();
    }
}

const JOINED_BYTES_MAX: usize = 32 * 1024;
