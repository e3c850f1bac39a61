//! The body of a response on its way to the client, and what observes it.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_policy::policy::{Encoding, TenantId};
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;

use crate::body::{self, UpgradeInput};
use crate::delivery::PolledFrame;
use crate::upstream::PooledBody;

mod compressed;
mod decoder;
mod decompressed;
mod encoder;
mod parts;

use compressed::CompressedBody;
pub use compressed::{EncoderSlot, EncoderSlots};
pub(crate) use decoder::{Decompressor, Step};
pub(crate) use decompressed::DecompressedBody;
pub(crate) use encoder::Encoder;
pub(crate) use parts::{FRAME_BYTES_MAX, Parts};

/// The body of a response to a client, or to a node at the other end of a tunnel.
#[derive(Debug)]
pub struct ResponseBody {
    kind: Kind,
    observer: Option<Box<dyn BodyObserver>>,
    input: Option<UpgradeInput>,
}

/// Observes a response body as it passes. Dropped when the body has ended or its consumer is gone.
pub trait BodyObserver: fmt::Debug {
    /// Called each time the consumer polls for more of the body, before the body is polled.
    fn polled(&mut self, _cx: &Context<'_>) {}

    /// Called after `bytes` more bytes of the body have passed.
    fn passed(&mut self, _bytes: usize) {}

    /// Called with the result of each poll.
    fn yielded(&mut self, _polled: &PolledFrame) {}

    /// Called if the client has given up before the response began, and yet is sent it.
    fn departed(&mut self) {}

    /// Called when the whole body has passed.
    fn ended(&mut self) {}
}

/// The body of a response from another region.
pub trait RelayedBody: Body<Data = Bytes, Error = BodyError> {
    /// Returns when a peer accepted the request, if one did.
    fn accepted(&self) -> Option<Moment>;
}

/// A body of any other kind, which usually transforms another one.
pub(crate) trait DynBody: Body<Data = Bytes, Error = BodyError> {
    /// Returns when a peer accepted the request, if the data comes from one.
    fn accepted(&self) -> Option<Moment> {
        None
    }

    /// See [`ResponseBody::select_encoding`].
    fn select_encoding(self: Pin<&mut Self>, _tenant: &TenantId, _encoding: Encoding) -> bool {
        false
    }
}

/// Small, because responses are moved several times. The three usual kinds have variants of their own.
enum Kind {
    Own(Box<Full<Bytes>>),
    Backend(PooledBody),
    Tunnel(Pin<Box<dyn RelayedBody>>),
    Boxed(Pin<Box<dyn DynBody>>),
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Own(_) => "Own",
            Self::Backend(_) => "Backend",
            Self::Tunnel(_) => "Tunnel",
            Self::Boxed(_) => "Boxed",
        })
    }
}

impl ResponseBody {
    /// Creates a body that this node has generated.
    pub fn own(body: Bytes) -> Self {
        Self { kind: Kind::Own(Box::new(Full::new(body))), observer: None, input: None }
    }

    /// Wraps the body of a response from a backend of this region.
    pub fn backend(body: PooledBody) -> Self {
        Self { kind: Kind::Backend(body), observer: None, input: None }
    }

    /// Wraps the body of a response from another region.
    pub fn tunnel(body: Pin<Box<dyn RelayedBody>>) -> Self {
        Self { kind: Kind::Tunnel(body), observer: None, input: None }
    }

    /// Wraps a body of any other kind, or one that has an observer and needs a second.
    pub(crate) fn boxed(body: impl DynBody + 'static) -> Self {
        Self { kind: Kind::Boxed(Box::pin(body)), observer: None, input: None }
    }

    /// Compresses the body from now on. An observer that is set later counts the compressed bytes.
    pub fn compress(&mut self, encoding: Encoding, slot: EncoderSlot) {
        let source = std::mem::replace(self, Self::own(Bytes::new()));
        self.kind = Kind::Boxed(Box::pin(CompressedBody::new(source, encoding, slot)));
    }

    /// Makes an unread body yield its content in `encoding`, if it already has those bytes. Returns whether it does.
    pub(crate) fn select_encoding(&mut self, tenant: &TenantId, encoding: Encoding) -> bool {
        match &mut self.kind {
            Kind::Boxed(body) => body.as_mut().select_encoding(tenant, encoding),
            _ => false,
        }
    }

    /// Replaces the body by one that is made from it. An upgraded connection keeps the destination of the client's data.
    pub(crate) fn wrap<B: DynBody + 'static>(&mut self, wrap: impl FnOnce(Self) -> B) {
        let input = self.input.take();
        let source = std::mem::replace(self, Self::own(Bytes::new()));
        *self = Self { input, ..Self::boxed(wrap(source)) };
    }

    /// Drops the body, and returns its length. If that is unknown, returns the length of what has arrived.
    pub(crate) fn discard(mut self) -> u64 {
        if let Some(bytes) = self.size_hint().exact() {
            return bytes;
        }
        let mut cx = Context::from_waker(Waker::noop());
        let arrived = std::iter::from_fn(|| match self.poll_kind(&mut cx) {
            Poll::Ready(Some(Ok(frame))) => Some(frame.data_ref()?.len() as u64),
            Poll::Ready(None | Some(Err(_))) | Poll::Pending => None,
        });
        arrived.take(DISCARDED_FRAMES_MAX).sum()
    }

    /// Sets the destination of the client's data after an upgrade.
    pub(crate) fn set_input(&mut self, input: UpgradeInput) {
        self.input = Some(input);
    }

    /// Takes the destination of the client's data after an upgrade.
    pub(crate) fn take_input(&mut self) -> Option<UpgradeInput> {
        self.input.take()
    }

    pub fn watch(&mut self, mut observer: Box<dyn BodyObserver>) {
        if self.is_end_stream() {
            observer.ended();
        }
        self.observer = Some(observer);
    }

    pub(crate) fn record_departure(&mut self) {
        if let Some(observer) = &mut self.observer {
            observer.departed();
        }
    }

    /// Returns when a peer accepted the request, if one did.
    pub fn accepted(&self) -> Option<Moment> {
        match &self.kind {
            Kind::Tunnel(body) => body.accepted(),
            Kind::Boxed(body) => body.accepted(),
            _ => None,
        }
    }

    fn poll_kind(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.kind {
            Kind::Own(body) => Poll::Ready(
                ready!(Pin::new(&mut **body).poll_frame(cx)).map(|frame| frame.map_err(Into::into)),
            ),
            Kind::Backend(body) => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                Poll::Ready(frame.map(|frame| frame.map(body::strip_unsafe_trailers)))
            }
            Kind::Tunnel(body) => body.as_mut().poll_frame(cx),
            Kind::Boxed(body) => body.as_mut().poll_frame(cx),
        }
    }
}

impl DynBody for ResponseBody {
    fn accepted(&self) -> Option<Moment> {
        Self::accepted(self)
    }

    fn select_encoding(self: Pin<&mut Self>, tenant: &TenantId, encoding: Encoding) -> bool {
        Self::select_encoding(self.get_mut(), tenant, encoding)
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        if let Some(observer) = &mut body.observer {
            observer.polled(cx);
        }
        let polled = body.poll_kind(cx);
        if let Some(observer) = &mut body.observer {
            observer.yielded(&polled);
        }
        let frame = ready!(polled);
        if let Some(observer) = &mut body.observer {
            match &frame {
                Some(Ok(frame)) => observer.passed(frame.data_ref().map_or(0, Bytes::len)),
                Some(Err(_)) => {}
                None => observer.ended(),
            }
        }
        // A consumer that knows the length does not poll again.
        if (body.is_end_stream() || body.size_hint().exact() == Some(0))
            && let Some(observer) = &mut body.observer
            && !matches!(frame, Some(Err(_)))
        {
            observer.ended();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.kind {
            Kind::Own(body) => body.is_end_stream(),
            Kind::Backend(body) => body.is_end_stream(),
            Kind::Tunnel(body) => body.is_end_stream(),
            Kind::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            Kind::Own(body) => body.size_hint(),
            Kind::Backend(body) => body.size_hint(),
            Kind::Tunnel(body) => body.size_hint(),
            Kind::Boxed(body) => body.size_hint(),
        }
    }
}

/// Limits the time that is spent on a body which no one reads.
const DISCARDED_FRAMES_MAX: usize = 64;

#[cfg(test)]
mod tests;
