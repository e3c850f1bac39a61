//! Ends the streams of a revoked request as their protocol expects: after the current message, with a last one.
//!
//! The edge and the serving node do the same, so that either can be the first to know. All other responses are broken off.
//! If its tunnel is lost, a gRPC response also gets its status, and a model's stream its error event.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::{BodyError, Reason};
use graticule_node_http::boundaries::{
    Boundaries, CloseStatus, StreamFormat, grpc_web_trailers, websocket_close,
};
use graticule_node_http::headers::Headers;
use graticule_node_http::path;
use graticule_node_link::tunnel::ReadError;
use graticule_node_models_core::{ApiError, Endpoint};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body::{Body, Frame};

use super::models::own_responses;
use super::responses::ErrorFormat;
use crate::body::RequestBody;
use crate::gateway::{Gateway, RevocationSignal, Slot, Terms};
use crate::message::Response;
use crate::response_body::{DynBody, ResponseBody};

mod whole_events;

use whole_events::WholeEvents;

/// What ends a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastMessage {
    /// A Close frame for the client.
    CloseToClient,
    CloseToBackend {
        mask: [u8; 4],
    },
    GrpcTrailers,
    GrpcWebTrailers,
    /// The error event of a model API.
    ModelError(Endpoint),
    /// None: the clients of other event streams reconnect when the response ends.
    Nothing,
}

/// A stream that passes unchanged until its request is revoked.
struct Revocable<B> {
    source: B,
    signal: Rc<RevocationSignal>,
    boundaries: Boundaries,
    last_message: LastMessage,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Open,
    /// The source has sent its trailers, so that nothing can be added.
    Complete,
    /// The client has its Close frame, and the backend has yet to close.
    Draining,
    Ended,
}

/// Prepares what a client sends after an upgrade, if that is to WebSocket.
pub(super) fn prepare_upgrade(gateway: &Gateway, slot: &Slot, request: &Headers, body: &RequestBody) {
    if is_websocket(request) {
        let last_message = LastMessage::CloseToBackend { mask: gateway.random.next_u32().to_be_bytes() };
        body.wrap_upgrade(|source| Box::pin(Revocable::new(source, slot.revocation_signal(), last_message)));
    }
}

/// Prepares a response that is a stream of messages. Must precede compression.
#[inline]
pub(super) fn prepare_response(slot: &Slot, response: &mut Response<ResponseBody>) {
    if response.body().size_hint().exact().is_none()
        && let Some(last_message) = LastMessage::of(slot, response)
    {
        if matches!(last_message, LastMessage::ModelError(_)) && response.body().accepted().is_some() {
            response.body_mut().wrap(WholeEvents::new);
        }
        response.body_mut().wrap(|source| Revocable::new(source, slot.end_gracefully(), last_message));
    }
}

impl LastMessage {
    fn of(slot: &Slot, response: &Response<ResponseBody>) -> Option<Self> {
        let headers = response.headers();
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            // Without this header the handshake has failed (RFC 6455, section 4.1), so what follows need not be frames.
            let is_established = is_websocket(headers) && headers.contains("sec-websocket-accept");
            return is_established.then_some(Self::CloseToClient);
        }
        if response.status() != StatusCode::OK || response.body().is_end_stream() {
            return None;
        }
        let kind = headers.get("content-type")?.split(|byte| b";+ ".contains(byte)).next()?;
        let last_message = if ErrorFormat::of(headers) == ErrorFormat::Grpc {
            Self::GrpcTrailers
        } else if kind.eq_ignore_ascii_case(b"application/grpc-web") {
            Self::GrpcWebTrailers
        } else if kind.eq_ignore_ascii_case(b"text/event-stream") {
            slot.read_terms(model_endpoint).map_or(Self::Nothing, Self::ModelError)
        } else {
            return None;
        };
        // The messages of a compressed body cannot be found.
        (!headers.contains("content-encoding")).then_some(last_message)
    }

    fn format(self) -> StreamFormat {
        match self {
            Self::CloseToClient | Self::CloseToBackend { .. } => StreamFormat::WebSocket,
            Self::GrpcTrailers | Self::GrpcWebTrailers => StreamFormat::Grpc,
            Self::ModelError(_) | Self::Nothing => StreamFormat::Events,
        }
    }

    fn frame(self, reason: Reason) -> Option<Frame<Bytes>> {
        let row = reason.row();
        let message = format!("{}: {}", row.label, row.title);
        let status = if reason == Reason::PrimaryChanged {
            CloseStatus::ServiceRestart
        } else {
            CloseStatus::PolicyViolation
        };
        let data = match self {
            Self::CloseToClient => websocket_close(status, row.label, None),
            Self::CloseToBackend { mask } => websocket_close(status, row.label, Some(mask)),
            Self::GrpcTrailers => {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", u16::from(row.grpc_status).into());
                if let Ok(message) = HeaderValue::try_from(message) {
                    trailers.insert("grpc-message", message);
                }
                return Some(Frame::trailers(trailers));
            }
            Self::GrpcWebTrailers => grpc_web_trailers(row.grpc_status, &message),
            Self::ModelError(endpoint) => {
                let mut event = Vec::new();
                ApiError::from_reason(reason).write_event(endpoint, 0, &mut event);
                event
            }
            Self::Nothing => return None,
        };
        Some(Frame::data(data.into()))
    }
}

fn is_websocket(headers: &Headers) -> bool {
    headers.get("upgrade").is_some_and(|protocol| protocol.eq_ignore_ascii_case(b"websocket"))
}

/// Returns the format of a request's events, if its route leads to models.
fn model_endpoint(terms: &Terms) -> Option<Endpoint> {
    let gate = terms.tenant()?.gate.as_deref()?;
    let path = path::read(terms.raw_path()).ok()?.path;
    let route = gate.route(gate.match_routes(&path).exact);
    route.model.as_ref()?;
    // A route with a prompt has no endpoints, and answers like this one.
    Some(
        Endpoint::of(&Method::POST, own_responses::below_route(route, &path))
            .unwrap_or(Endpoint::ChatCompletions),
    )
}

type NextFrame = Option<Result<Frame<Bytes>, BodyError>>;

impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> Revocable<B> {
    fn new(source: B, signal: Rc<RevocationSignal>, last_message: LastMessage) -> Self {
        let boundaries = Boundaries::new(last_message.format());
        Self { source, signal, boundaries, last_message, stage: Stage::Open }
    }

    /// Passes the next frame on. If the request `is_revoked`, that ends with the current message.
    fn poll_source(&mut self, is_revoked: bool, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let Poll::Ready(mut next) = Pin::new(&mut self.source).poll_frame(cx) else {
            if matches!(self.last_message, LastMessage::CloseToBackend { .. }) {
                self.signal.wake_upload(cx);
            }
            return Poll::Pending;
        };
        if let Some(Err(error)) = &next
            && let Some(last) = self.last_frame_after(error)
        {
            self.stage = Stage::Ended;
            return Poll::Ready(Some(Ok(last)));
        }
        match next.as_mut().and_then(|frame| frame.as_mut().ok()?.data_mut()) {
            Some(data) if is_revoked => data.truncate(self.boundaries.finish_message(data)),
            Some(data) => self.boundaries.advance(data),
            None => self.stage = Stage::Complete,
        }
        Poll::Ready(next)
    }

    /// Returns the last message if `error` is the loss of the tunnel. gRPC clients would report a reset as `INTERNAL`,
    /// after which they do not reconnect, and the SDKs of models as an error of their HTTP library.
    #[cold]
    fn last_frame_after(&self, error: &BodyError) -> Option<Frame<Bytes>> {
        let error: &ReadError = error.downcast_ref()?;
        let is_due = match self.last_message {
            LastMessage::GrpcTrailers => error.is_tunnel_lost() && self.stage == Stage::Open,
            // These trailers are a message, so they cannot follow a part of another one.
            LastMessage::GrpcWebTrailers => {
                error.is_tunnel_lost()
                    && self.boundaries.is_between_messages()
                    && !self.boundaries.is_closed()
            }
            // The serving node reports a provider's failure with an event, so a reset also means that the node is gone.
            LastMessage::ModelError(_) => {
                matches!(error, ReadError::Stream(_)) && self.boundaries.is_between_messages()
            }
            _ => false,
        };
        if is_due { self.last_message.frame(Reason::TunnelLost) } else { None }
    }

    /// Discards what the backend still sends. Dropping the source would cancel the Close frame that is on its way there.
    fn poll_drained(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if let Some(Ok(_)) = ready!(Pin::new(&mut self.source).poll_frame(cx)) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.stage = Stage::Ended;
        Poll::Ready(None)
    }
}

impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> Body for Revocable<B> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let stream = self.get_mut();
        loop {
            match (stream.stage, stream.signal.cause()) {
                (Stage::Complete, _) | (Stage::Open, None) => return stream.poll_source(false, cx),
                (Stage::Open, Some(_)) if !stream.boundaries.is_between_messages() => {
                    return stream.poll_source(true, cx);
                }
                (Stage::Open, Some(cause)) => {
                    let is_draining = stream.last_message == LastMessage::CloseToClient;
                    stream.stage = if is_draining { Stage::Draining } else { Stage::Ended };
                    if !stream.boundaries.is_closed()
                        && let Some(frame) = stream.last_message.frame(cause.reason())
                    {
                        return Poll::Ready(Some(Ok(frame)));
                    }
                }
                (Stage::Draining, _) => return stream.poll_drained(cx),
                (Stage::Ended, _) => return Poll::Ready(None),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        // Trailers end a stream themselves, and other last messages are followed by one more poll.
        matches!(self.stage, Stage::Open | Stage::Complete) && self.source.is_end_stream()
    }
}

impl DynBody for Revocable<ResponseBody> {
    fn accepted(&self) -> Option<Moment> {
        self.source.accepted()
    }
}
