//! Sends one request on one connection, and waits for the head of its response.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_http::headers;
use graticule_node_policy::policy::Pool;
use graticule_node_routing::retry::Failure;
use http::StatusCode;
use http_body::Body;

use super::connection::Connection;
use super::exchange::Exchange;
use super::http1::SendError;
use super::response_body::PooledBody;
use super::response_timeout::ResponseTimeout;
use super::upgraded::Upgraded;
use super::upload::BackendUpload;
use super::{OutgoingRequest, http2};
use crate::body::{self, ReplayRetention};
use crate::message::Response;

/// Why an exchange has no response.
#[derive(Debug, Clone, Copy, derive_more::From)]
pub(super) enum ExchangeError {
    /// The connection has ended without a byte after the request. If it was used before, the backend has probably
    /// closed it as idle while the request was on its way.
    Closed,
    /// Any other failure.
    #[from]
    Failed(Failure),
}

impl From<ExchangeError> for Failure {
    fn from(error: ExchangeError) -> Self {
        match error {
            ExchangeError::Closed => BROKEN,
            ExchangeError::Failed(failure) => failure,
        }
    }
}

/// The result of one exchange.
pub(super) type Exchanged = Result<Response<PooledBody>, ExchangeError>;

impl Exchange {
    /// Sends the request and waits for the head of the response. Fails if the backend takes longer than
    /// the pool allows.
    pub(super) async fn run(mut self, outgoing: &OutgoingRequest<'_>, pool: &Pool) -> Exchanged {
        let is_last = self.is_single_use;
        let Connection::Http1(connection) = &mut self.connection else {
            return Box::pin(self.run_http2(outgoing, pool.response_timeout())).await;
        };
        let upload = BackendUpload::begin(outgoing, ReplayRetention::Repeatable);
        let head = match connection.send(outgoing, upload, is_last, pool).await {
            Ok(head) => head,
            Err(error) => return Err(self.failed_http1(&error)),
        };
        if headers::is_connection_authenticated(&head.headers) {
            self.is_single_use = true;
        }
        let is_switching = head.status == StatusCode::SWITCHING_PROTOCOLS;
        if is_switching && !outgoing.request.is_upgrade {
            return Err(BROKEN.into());
        }
        let body =
            if is_switching { self.upgrade_http1(outgoing).ok_or(BROKEN)? } else { PooledBody::http1(self) };
        Ok(Response::from_parts(head.status, head.headers, body))
    }

    /// Takes the connection over after the backend has switched protocols.
    fn upgrade_http1(mut self, outgoing: &OutgoingRequest<'_>) -> Option<PooledBody> {
        let Connection::Http1(connection) = &mut self.connection else { return None };
        let (stream, opening) = connection.take_stream()?;
        let input = outgoing.body.reader(ReplayRetention::Nothing)?;
        Some(PooledBody::upgraded(Upgraded::http1(stream, opening, input), self))
    }

    async fn run_http2(mut self, outgoing: &OutgoingRequest<'_>, limit: Duration) -> Exchanged {
        let tls = self.in_flight.backend().endpoint.tls.is_some();
        let Connection::Http2(permit) = &mut self.connection else { return Err(BROKEN.into()) };
        let conversion = http2::upgrade(outgoing.request, permit).transpose().map_err(Failure::sent)?;
        let upload = BackendUpload::begin(outgoing, ReplayRetention::UntilProcessed);
        let mut timeout = ResponseTimeout::new(limit, upload.progress(), None);
        let request = http2::request(outgoing, conversion.as_ref(), &upload, tls);
        let end_of_stream = conversion.is_none() && upload.is_end_stream();
        let (mut response, stream) = match permit.send_head(request, end_of_stream) {
            Ok(sent) => sent,
            Err(error) => return Err(self.failed_http2(&error, outgoing)),
        };
        let mut upgrade = None;
        match conversion {
            Some(conversion) => upgrade = Some((conversion, stream)),
            None if end_of_stream => drop((stream, upload)),
            None => permit.send_body(stream, upload, false),
        }
        let sent = poll_fn(|cx| match Pin::new(&mut response).poll(cx) {
            Poll::Pending => timeout.poll(cx).map(|()| None),
            Poll::Ready(sent) => Poll::Ready(Some(sent)),
        });
        let response = match sent.await.ok_or(LATE)? {
            Ok(response) => response,
            Err(error) => return Err(self.failed_http2(&error.into(), outgoing)),
        };
        let Some((mut status, mut headers)) = http2::head(&response) else {
            self.warn_of_ambiguous_response();
            return Err(BROKEN.into());
        };
        if headers::is_connection_authenticated(&headers) {
            permit.retire();
        }
        let body = permit.receive_body(response);
        // Only 200 without content is agreement to an upgrade. Passing on another success would deny that
        // there is one.
        match upgrade {
            None if status == StatusCode::SWITCHING_PROTOCOLS => Err(BROKEN.into()),
            Some((conversion, stream)) if status == StatusCode::OK && body.size_hint().lower() == 0 => {
                let input = outgoing.body.reader(ReplayRetention::Nothing).ok_or(BROKEN)?;
                permit.send_body(stream, BackendUpload::streaming(input), true);
                conversion.answer(&mut status, &mut headers);
                Ok(Response::from_parts(status, headers, PooledBody::upgraded_http2(body, self)))
            }
            Some(_) if status.is_success() => Err(BROKEN.into()),
            _ => Ok(Response::from_parts(status, headers, PooledBody::http2(body, self))),
        }
    }

    fn warn_of_ambiguous_response(&self) {
        let address = self.in_flight.backend().endpoint.address;
        tracing::warn!(
            %address,
            "backend response declares its length twice, or has a transfer coding other than chunked"
        );
    }

    /// Returns why there is no response over HTTP/1.1.
    fn failed_http1(&self, error: &SendError) -> ExchangeError {
        tracing::debug!(%error, "no response from backend");
        if error.is_ambiguous_response() {
            self.warn_of_ambiguous_response();
        }
        match error {
            SendError::Late => LATE.into(),
            SendError::Body(error) => Failure::sent(body::fault(&**error)).into(),
            SendError::Closed(_) => ExchangeError::Closed,
            SendError::Response(_) => BROKEN.into(),
        }
    }

    /// Returns why there is no response over HTTP/2.
    fn failed_http2(&self, error: &http2::Error, outgoing: &OutgoingRequest<'_>) -> ExchangeError {
        tracing::debug!(%error, "no response from backend");
        if let Some(reason) = outgoing.body.fault() {
            // This node has reset the stream, so the backend is not to blame.
            return Failure::sent(reason).into();
        }
        let is_unprocessed = error.is_unprocessed();
        if is_unprocessed {
            self.retire_shared();
        }
        if is_unprocessed && outgoing.body.is_whole() {
            Failure::unprocessed(Reason::BackendFailed).into()
        } else if matches!(&self.connection, Connection::Http2(permit) if permit.was_closed_silently(error)) {
            ExchangeError::Closed
        } else {
            BROKEN.into()
        }
    }
}

/// The backend has not responded in time.
const LATE: Failure = Failure::sent(Reason::BackendTimeout);
/// The connection or the response is broken.
pub(super) const BROKEN: Failure = Failure::sent(Reason::BackendFailed);
