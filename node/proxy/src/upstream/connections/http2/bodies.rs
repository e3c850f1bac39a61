//! Sends and receives the data of one stream to a backend.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use h2::{Reason, SendStream};
use http_body::{Body, Frame, SizeHint};

use crate::http2::{MeteredStream, poll_send_capacity, reset_reason};
use crate::upstream::connections::upload::BackendUpload;

/// Sends the body of a request, or the client's data after an upgrade, as flow control permits.
pub(super) struct SendBody {
    stream: SendStream<Bytes>,
    upload: BackendUpload,
    /// The next piece, which waits for flow-control capacity, and whether it is the last.
    pending: Option<(Bytes, bool)>,
    is_upgraded: bool,
}

/// The body of a response, or the backend's data after an upgrade.
#[derive(Debug)]
pub(in crate::upstream::connections) struct ReceiveBody {
    stream: MeteredStream,
    /// The number of unread bytes; `None` if the length is unknown.
    unread: Option<u64>,
    data_ended: bool,
}

impl SendBody {
    pub(super) fn new(stream: SendStream<Bytes>, upload: BackendUpload, is_upgraded: bool) -> Self {
        Self { stream, upload, pending: None, is_upgraded }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        let Self { stream, upload, pending, is_upgraded } = self;
        loop {
            if let Poll::Ready(reason) = stream.poll_reset(cx)? {
                return Poll::Ready(Err(h2::Error::from(reason).into()));
            }
            if pending.as_ref().is_some_and(|(piece, _)| !piece.is_empty()) {
                ready!(poll_send_capacity(stream, cx))?;
            }
            if let Some((piece, is_last)) = pending.take() {
                stream.send_data(piece, is_last)?;
                if is_last {
                    return Poll::Ready(Ok(()));
                }
            }
            match ready!(Pin::new(&mut *upload).poll_frame(cx)).map(|frame| frame.map(Frame::into_data)) {
                None => *pending = Some((Bytes::new(), true)),
                Some(Ok(Ok(piece))) => {
                    // Capacity is reserved only when there is data to send, because all streams share the
                    // connection's window. h2 reserves the rest of the piece itself.
                    stream.reserve_capacity(piece.len().min(1));
                    *pending = Some((piece, upload.is_end_stream()));
                }
                Some(Ok(Err(_))) if *is_upgraded => {}
                Some(Ok(Err(frame))) => {
                    stream.reserve_capacity(0);
                    return Poll::Ready(Ok(stream.send_trailers(frame.into_trailers().unwrap_or_default())?));
                }
                Some(Err(error)) => {
                    // An upgraded stream ends when its other direction is dropped.
                    if !*is_upgraded {
                        stream.send_reset(reset_reason(&*error));
                    }
                    return Poll::Ready(Err(error));
                }
            }
        }
    }
}

impl Future for SendBody {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if let Err(error) = ready!(self.poll_send(cx)) {
            tracing::debug!(%error, "could not send the whole request to a backend");
        }
        Poll::Ready(())
    }
}

impl Drop for SendBody {
    /// Closes an upgraded stream in an orderly way, unless the backend has stopped reading. The HTTP
    /// library resets any stream that is dropped before both of its directions have ended.
    fn drop(&mut self) {
        if self.is_upgraded && self.pending.is_none() {
            // This fails if the stream has already ended.
            let _ = self.stream.send_data(Bytes::new(), true);
        }
    }
}

impl ReceiveBody {
    /// Creates a body whose head declares `length`, in bytes.
    pub(super) fn new(stream: MeteredStream, length: Option<u64>) -> Self {
        let unread = length.or_else(|| stream.is_end_stream().then_some(0));
        Self { stream, unread, data_ended: false }
    }

    /// Returns the next frame of a response.
    pub(in crate::upstream::connections) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if !self.data_ended {
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(data)) => {
                    self.unread = self.unread.map(|bytes| bytes.saturating_sub(data.len() as u64));
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Some(Err(error)) => return Poll::Ready(self.failure(error).map(Err)),
                None => self.data_ended = true,
            }
        }
        Poll::Ready(match ready!(self.stream.poll_trailers(cx)) {
            Ok(trailers) => trailers.map(|trailers| Ok(Frame::trailers(trailers))),
            Err(error) => self.failure(error).map(Err),
        })
    }

    /// Returns the next data of an upgraded stream. Backends also end these with a reset.
    pub(in crate::upstream::connections) fn poll_upgraded(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Poll::Ready(match ready!(self.stream.poll_data(cx)) {
            Some(Ok(data)) if !data.is_empty() => Some(Ok(Frame::data(data))),
            Some(Err(error)) if !matches!(error.reason(), Some(Reason::NO_ERROR | Reason::CANCEL)) => {
                Some(Err(io::Error::other(error).into()))
            }
            // The library returns empty data only at the end of the stream.
            _ => None,
        })
    }

    /// Returns whether the whole response has been read.
    pub(in crate::upstream::connections) fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    pub(in crate::upstream::connections) fn size_hint(&self) -> SizeHint {
        self.unread.map_or_else(SizeHint::new, SizeHint::with_exact)
    }

    /// Returns the error of a failed stream. `NO_ERROR` after a complete response is none (RFC 9113,
    /// section 8.1); before, it must not reach the client as a reason that suggests success.
    fn failure(&self, error: h2::Error) -> Option<BodyError> {
        if error.reason() != Some(Reason::NO_ERROR) {
            return Some(error.into());
        }
        (!self.is_end_stream()).then(|| io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }
}
