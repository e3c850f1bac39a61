//! The body of a backend's response, with the connection that it is read from.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use http_body::{Body, Frame, SizeHint};

use super::attempt_report::AttemptReport;
use super::connection::Connection;
use super::exchange::Exchange;
use super::http1::Http1;
use super::http2::ReceiveBody;
use super::upgraded::Upgraded;

/// The body of a backend's response. Reading it whole keeps the connection for reuse; dropping it
/// earlier closes it.
#[derive(Debug)]
pub struct PooledBody {
    source: Source,
    open: Option<Box<OpenResponse>>,
}

/// What a body holds until its end.
#[derive(Debug)]
struct OpenResponse {
    exchange: Exchange,
    report: Option<AttemptReport>,
}

/// Where the body of a response is read from.
#[derive(Debug)]
enum Source {
    /// The connection of the exchange, until the body has ended.
    Http1,
    /// A stream of a shared connection.
    Http2(Box<ReceiveBody>),
    /// A stream of a shared connection that has switched protocols.
    UpgradedHttp2(Box<ReceiveBody>),
    /// An HTTP/1.1 connection that has switched protocols.
    Upgraded(Box<Upgraded>),
}

impl PooledBody {
    /// Creates the body of a response whose head was read from an HTTP/1.1 connection.
    pub(super) fn http1(exchange: Exchange) -> Self {
        Self::new(Source::Http1, exchange)
    }

    /// Creates the body of a response over HTTP/2.
    pub(super) fn http2(incoming: ReceiveBody, exchange: Exchange) -> Self {
        Self::new(Source::Http2(Box::new(incoming)), exchange)
    }

    fn new(source: Source, exchange: Exchange) -> Self {
        let mut body = Self { source, open: Some(Box::new(OpenResponse { exchange, report: None })) };
        if body.is_end_stream()
            && let Some(open) = body.open.take()
        {
            open.exchange.finish();
        }
        body
    }

    /// Lets `report` follow the body to its end.
    pub(super) fn report_to(&mut self, report: AttemptReport) {
        if let Some(open) = &mut self.open {
            open.report = Some(report);
        }
    }

    /// Returns the connection that the body is read from, until its end.
    fn connection(&self) -> Option<&Http1> {
        match self.open.as_ref()?.exchange.connection() {
            Connection::Http1(connection) => Some(connection),
            Connection::Http2(_) => None,
        }
    }

    /// Creates the body of an upgraded connection, which cannot be reused.
    pub(super) fn upgraded(upgraded: Upgraded, exchange: Exchange) -> Self {
        Self::new(Source::Upgraded(Box::new(upgraded)), exchange)
    }

    /// Creates the body of an upgraded HTTP/2 stream.
    pub(super) fn upgraded_http2(incoming: ReceiveBody, exchange: Exchange) -> Self {
        Self::new(Source::UpgradedHttp2(Box::new(incoming)), exchange)
    }
}

impl Body for PooledBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        let polled = match (&mut body.source, body.open.as_mut().map(|open| open.exchange.connection_mut())) {
            (Source::Http1, Some(Connection::Http1(connection))) => connection.poll_frame(cx),
            (Source::Http1, _) => return Poll::Ready(None),
            (Source::Http2(incoming), _) => incoming.poll_frame(cx),
            (Source::UpgradedHttp2(incoming), _) => return incoming.poll_upgraded(cx),
            (Source::Upgraded(upgraded), _) => {
                let piece = ready!(upgraded.poll_piece(cx))?;
                return Poll::Ready((!piece.is_empty()).then(|| Ok(Frame::data(piece))));
            }
        };
        // The reader may not poll again after the last byte of a known length, nor after trailers.
        let has_ended = match &polled {
            Poll::Ready(Some(Ok(frame))) => frame.is_trailers() || body.is_end_stream(),
            Poll::Ready(Some(Err(_)) | None) => true,
            Poll::Pending => false,
        };
        if let Some(report) = body.open.as_mut().and_then(|open| open.report.as_mut()) {
            report.handle_frame(&polled, has_ended);
        }
        if let Some(open) = body.open.take_if(|_| has_ended)
            && !matches!(polled, Poll::Ready(Some(Err(_))))
        {
            open.exchange.finish();
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Http1 => self.connection().is_none_or(Http1::is_end_stream),
            Source::Http2(incoming) => incoming.is_end_stream(),
            Source::Upgraded(_) | Source::UpgradedHttp2(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Http1 => self.connection().map_or_else(|| SizeHint::with_exact(0), Http1::size_hint),
            Source::Http2(incoming) => incoming.size_hint(),
            Source::Upgraded(_) | Source::UpgradedHttp2(_) => SizeHint::new(),
        }
    }
}
