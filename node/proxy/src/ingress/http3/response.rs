//! Sends one HTTP/3 response: its head, its body as flow control permits, and its trailers.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_http::headers::Headers;
use graticule_node_http::http3::Code;
use graticule_node_runtime::StallTimer;
use h2::Reason;
use http_body::{Body, Frame};

use super::duplex::Duplex;
use crate::http2::reset_reason;
use crate::ingress::http2::StreamTimeouts;
use crate::ingress::pending_response::TrackedBody;
use crate::ingress::quic::{Flushed, RequestInput, RequestStream};
use crate::ingress::upload::UploadCounter;
use crate::message::Response;

/// The stream of a response. If this is dropped before the response is finished, the stream is reset, whoever else still
/// has it.
pub(super) struct Output(pub(super) Rc<RequestStream>);

/// Awaits `response` and sends it, unless the client cancels the request first. `input` is what the client sends after
/// an upgrade. `upload` is the progress of the request's body, if it has one.
pub(super) async fn respond(
    response: impl Future<Output = Response<TrackedBody>>,
    output: Output,
    input: Option<Box<RequestInput>>,
    upload: Option<UploadCounter>,
    timeouts: StreamTimeouts,
) {
    let stream = &*output.0;
    let Some(response) = unless_failed(stream, response).await else {
        return tracing::debug!("client reset its stream before the response was ready");
    };
    let (status, fields, mut body) = response.into_parts();
    if let Some(upload) = &upload {
        upload.record_response();
    }
    if let Some((upgrade, input)) = body.take_upgrade().zip(input) {
        stream.queue_head(status, &fields, None);
        let carrying = upgrade.carry(Duplex::new(input), Bytes::new(), timeouts.upgrade);
        unless_failed(stream, Box::pin(carrying)).await;
        return;
    }
    let is_complete = body.is_end_stream();
    stream.queue_head(status, &fields, if is_complete { None } else { body.size_hint().exact() });
    drop(fields);
    let stall = StallTimer::new(timeouts.body);
    let mut sending = SendBody { stream, body, is_complete, stall, upload: upload.as_ref() };
    if let Err(code) = poll_fn(|cx| sending.poll(cx)).await {
        tracing::debug!(%code, "could not send the whole response");
        stream.abandon(code);
    }
}

/// Returns `None` if the stream fails first. Meanwhile, sends what is queued on it.
async fn unless_failed<T>(stream: &RequestStream, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    poll_fn(|cx| {
        if stream.poll_failed(cx).is_ready() {
            return Poll::Ready(None);
        }
        stream.flush();
        future.as_mut().poll(cx).map(Some)
    })
    .await
}

impl Drop for Output {
    fn drop(&mut self) {
        self.0.abandon(Code::REQUEST_CANCELLED);
    }
}

/// Sends a response body to the client.
struct SendBody<'a> {
    stream: &'a RequestStream,
    body: TrackedBody,
    /// Whether all of the body is queued.
    is_complete: bool,
    /// A client can withhold credit on a healthy connection.
    stall: StallTimer,
    upload: Option<&'a UploadCounter>,
}

impl SendBody<'_> {
    /// Fails with the code for the reset of the stream.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Code>> {
        if self.stream.poll_failed(cx).is_ready() {
            return Poll::Ready(Err(Code::REQUEST_CANCELLED));
        }
        loop {
            let mut is_pending = false;
            while !self.is_complete && !is_pending && self.stream.has_room() {
                match Pin::new(&mut self.body).poll_frame(cx) {
                    Poll::Ready(frame) => self.queue(frame.transpose().map_err(|error| reset_code(&error))?),
                    Poll::Pending => is_pending = true,
                }
            }
            ready!(self.poll_flush(cx))?;
            if self.is_complete {
                self.stream.finish();
                return Poll::Ready(Ok(()));
            }
            if is_pending {
                return Poll::Pending;
            }
        }
    }

    fn queue(&mut self, frame: Option<Frame<Bytes>>) {
        match frame.map(Frame::into_data) {
            Some(Ok(piece)) => {
                self.stream.queue_data(piece);
                self.is_complete = self.body.is_end_stream();
            }
            Some(Err(frame)) => {
                self.stream.queue_trailers(&Headers::from(&frame.into_trailers().unwrap_or_default()));
                self.is_complete = true;
            }
            None => self.is_complete = true,
        }
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Code>> {
        let flushed = self.stream.flush();
        if flushed != Flushed::Nothing {
            self.stall.stop();
        }
        if flushed == Flushed::All {
            return Poll::Ready(Ok(()));
        }
        ready!(self.stall.poll_expired(self.upload.map_or(0, UploadCounter::bytes), cx));
        Poll::Ready(Err(Code::REQUEST_CANCELLED))
    }
}

/// Translates the reason with which an HTTP/2 backend has reset its stream (RFC 9114, appendix A.4).
fn reset_code(error: &BodyError) -> Code {
    match reset_reason(&**error) {
        Reason::CANCEL => Code::REQUEST_CANCELLED,
        Reason::ENHANCE_YOUR_CALM => Code::EXCESSIVE_LOAD,
        _ => Code::INTERNAL_ERROR,
    }
}
