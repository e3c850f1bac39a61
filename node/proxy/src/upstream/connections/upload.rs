//! The body of a request on one connection.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use http::Method;
use http_body::{Body, Frame, SizeHint};

use super::OutgoingRequest;
use super::uploads::{UploadHandle, UploadProgress};
use crate::body::{Reader, ReplayRetention};

/// The body that one attempt sends. An empty one costs no allocation.
pub(super) enum BackendUpload {
    /// No body.
    Empty,
    /// A body that is sent as it arrives.
    Streaming(Reader, UploadHandle),
}

impl BackendUpload {
    /// Starts reading the body of a request from its beginning. If the request asks for an upgrade,
    /// nothing is sent until the backend has switched protocols.
    pub(super) fn begin(outgoing: &OutgoingRequest<'_>, keep: ReplayRetention) -> Self {
        let reader = if outgoing.request.is_upgrade { None } else { outgoing.body.reader(keep) };
        reader.map_or(Self::Empty, Self::streaming)
    }

    /// Returns a body that sends what `reader` yields.
    pub(super) fn streaming(reader: Reader) -> Self {
        Self::Streaming(reader, UploadHandle(UploadProgress::new()))
    }

    /// Returns the progress of the body; `None` if there is nothing to send.
    pub(super) fn progress(&self) -> Option<Rc<UploadProgress>> {
        match self {
            Self::Empty => None,
            Self::Streaming(_, UploadHandle(progress)) => Some(Rc::clone(progress)),
        }
    }
}

impl Body for BackendUpload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self::Streaming(reader, sending) = self.get_mut() else { return Poll::Ready(None) };
        sending.0.set_awaiting_client();
        let frame = ready!(Pin::new(reader).poll_frame(cx));
        sending.0.set_awaiting_backend();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Streaming(reader, _) => reader.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Streaming(reader, _) => reader.size_hint(),
        }
    }
}

/// Returns whether requests with this method usually have content, so that its absence has to be
/// declared.
pub(super) fn anticipates_content(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::DELETE | Method::OPTIONS | Method::TRACE)
}
