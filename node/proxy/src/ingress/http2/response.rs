//! Sends one HTTP/2 response: its head, its body as flow control permits, and its trailers.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_http::headers::Headers;
use graticule_node_runtime::StallTimer;
use h2::{Reason, SendStream};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body::{Body, Frame};
use tokio::time::sleep;

use super::duplex::Duplex;
use crate::http2::{MeteredStream, poll_send_capacity, reset_reason};
use crate::ingress::pending_response::TrackedBody;
use crate::ingress::responder::Responder;
use crate::ingress::upload::UploadCounter;
use crate::message::Response;

/// The pauses after which a stream is ended.
#[derive(Debug, Clone, Copy)]
pub(in crate::ingress) struct StreamTimeouts {
    /// The client neither permits more of the response nor sends more of the request.
    pub(in crate::ingress) body: Duration,
    /// Neither side of an upgraded stream sends.
    pub(in crate::ingress) upgrade: Duration,
}

/// Awaits `response` and sends it, unless the client resets the stream first. `input` is what the client
/// sends after an upgrade. `upload` is the progress of the request's body, if it has one.
///
/// When the stream is dropped before the end of that body, the library resets it. Some clients lose a response that
/// arrives together with the reset, so they get some time to send the rest.
pub(in crate::ingress) async fn respond(
    response: impl Future<Output = Response<TrackedBody>>,
    responder: Responder,
    input: Option<Box<MeteredStream>>,
    upload: Option<UploadCounter>,
    timeouts: StreamTimeouts,
) {
    let response = tokio::select! {
        biased;
        response = response => response,
        () = responder.reset() => return tracing::debug!("client reset its stream before the response was ready"),
    };
    let (status, fields, mut body) = response.into_parts();
    if let Some(upload) = &upload {
        upload.record_response();
    }
    let upgrade = body.take_upgrade().zip(input);
    let end_of_stream = upgrade.is_none() && body.is_end_stream();
    let length = body.size_hint().exact().filter(|_| !end_of_stream && upgrade.is_none());
    let ended = match (responder.send(head(status, &fields, length), end_of_stream), upgrade) {
        (Ok(stream), Some((upgrade, input))) => {
            upgrade.carry(Duplex::new(stream, *input), Bytes::new(), timeouts.upgrade).await;
            Ok(())
        }
        (Ok(mut stream), None) => {
            let sent = if end_of_stream {
                drop(body);
                Ok(())
            } else {
                let stall = StallTimer::new(timeouts.body);
                SendBody { stream: &mut stream, body, pending: None, stall, upload: upload.as_ref() }.await
            };
            if sent.is_ok() && upload.is_some_and(|upload| !upload.has_ended()) {
                sleep(RESET_DELAY).await;
            }
            sent
        }
        (Err(error), _) => Err(error),
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "could not send the whole response");
    }
}

/// Returns a head for the HTTP library, which declares `length` if it is known.
#[inline]
fn head(status: StatusCode, fields: &Headers, length: Option<u64>) -> http::Response<()> {
    let mut head = http::Response::new(());
    *head.status_mut() = status;
    *head.headers_mut() = HeaderMap::from(fields);
    if let Some(length) = length {
        head.headers_mut().entry(header::CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(length));
    }
    head
}

/// Sends a response body to the client.
struct SendBody<'a> {
    stream: &'a mut SendStream<Bytes>,
    body: TrackedBody,
    /// The next piece of the body, which waits for flow-control capacity, and whether it is the last.
    pending: Option<(Bytes, bool)>,
    /// A client can withhold credit on a healthy connection, so the timeout of writes does not apply.
    stall: StallTimer,
    upload: Option<&'a UploadCounter>,
}

impl Future for SendBody<'_> {
    type Output = Result<(), h2::Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            let Self { stream, body, pending, stall, upload } = &mut *self;
            if let Poll::Ready(reason) = stream.poll_reset(cx)? {
                return Poll::Ready(Err(reason.into()));
            }
            if pending.is_some() && poll_send_capacity(stream, cx)?.is_pending() {
                ready!(stall.poll_expired(upload.map_or(0, UploadCounter::bytes), cx));
                stream.send_reset(Reason::CANCEL);
                return Poll::Ready(Err(Reason::CANCEL.into()));
            }
            if let Some((piece, is_last)) = pending.take() {
                stall.stop();
                stream.send_data(piece, is_last)?;
                if is_last {
                    return Poll::Ready(Ok(()));
                }
            }
            let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(cx)) else {
                return Poll::Ready(stream.send_data(Bytes::new(), true));
            };
            if let Some(ended) = self.accept(frame) {
                return Poll::Ready(ended);
            }
        }
    }
}

impl SendBody<'_> {
    /// Keeps a piece of the body until it can be sent, or ends the stream and returns the result.
    #[inline]
    fn accept(&mut self, frame: Result<Frame<Bytes>, BodyError>) -> Option<Result<(), h2::Error>> {
        let Self { stream, body, pending, .. } = self;
        match frame.map(Frame::into_data) {
            Ok(Ok(piece)) if piece.is_empty() => body.is_end_stream().then(|| stream.send_data(piece, true)),
            Ok(Ok(piece)) => {
                // Capacity is reserved only when there is data to send, because all streams share the
                // connection's window. h2 reserves the rest of the piece itself.
                stream.reserve_capacity(1);
                *pending = Some((piece, body.is_end_stream()));
                None
            }
            Ok(Err(frame)) => {
                stream.reserve_capacity(0);
                Some(stream.send_trailers(frame.into_trailers().unwrap_or_default()))
            }
            Err(error) => {
                let reason = reset_reason(&*error);
                stream.send_reset(reason);
                Some(Err(reason.into()))
            }
        }
    }
}

/// How long after a complete response a stream is reset whose request is not complete.
const RESET_DELAY: Duration = Duration::from_secs(1);
