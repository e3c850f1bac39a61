//! Serves the requests of one HTTP/1 client, one after another.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_http::headers::{Headers, accepts_trailers};
use graticule_node_http::http1::{
    Framing, HeadReader, MessageError, RequestHead, blame_target, has_body, read_request, write_response_head,
};
use graticule_node_runtime::buffers;
use http::{Method, StatusCode, Version};
use http_body::Body;
use tokio::io::AsyncWrite;
use tokio::time::{sleep, timeout};

use super::client_io::{Arrival, ClientIo};
use super::connection_monitor::{ConnectionMonitor, Phase};
use super::departure::Presence;
use super::pending_response::{PendingResponse, RequestInfo, TrackedBody};
use super::remainder::Remainder;
use super::server::{LAST_REQUEST_GRACE, Server};
use super::upgraded_connection::UpgradeTarget;
use super::upload::Upload;
use super::{Client, Handler};
use crate::http1::{MessageWriter, WriteError};
use crate::message::{ClientRequest, Response};
use crate::response_body::ResponseBody;

/// A request whose body has not been read.
struct ReceivedRequest {
    /// The request, still with an empty body.
    request: Box<ClientRequest<Upload>>,
    framing: Framing,
    /// Whether the client may send another request on the connection.
    keep_alive: bool,
}

/// Why no further request is read from a connection.
pub(super) enum End {
    /// The client or this node has announced it.
    Close,
    /// The client has closed its sending side instead of sending another request.
    HungUp,
    /// The client has exceeded the deadline of this phase.
    Timeout(Phase),
    /// The client has sent a request that cannot be read.
    Unreadable(MessageError),
    /// The connection carries another protocol from now on.
    Upgrade(Box<UpgradeTarget>),
    /// The connection or a response has failed.
    Failure(BodyError),
    /// A response has failed that an orderly close would complete.
    Reset(BodyError),
}

impl<H: Handler> Server<H> {
    /// Reads requests and writes their responses until the connection has to close. Returns `None` if it is to be parked.
    pub(super) async fn serve_requests(
        &self,
        io: &ClientIo,
        monitor: &Rc<ConnectionMonitor>,
        client: &Client,
        cordoned_since: &mut Option<Moment>,
    ) -> Option<End> {
        let mut closed = pin!(async {
            monitor.shutdown().started().await;
            // A request may already be on its way. Its response announces that the connection closes.
            sleep(LAST_REQUEST_GRACE).await;
        });
        loop {
            let served = match self.next_request(io, closed.as_mut()).await {
                Ok(mut received) => {
                    received.keep_alive &= !self.handler.sheds_connection(cordoned_since);
                    self.exchange(received, io, monitor, client).await
                }
                Err(end) => return Some(end),
            };
            if let Err(end) = served {
                return Some(end);
            }
            let is_pipelined = io.parse(|next| {
                monitor.has_read(next);
                !next.is_empty()
            });
            io.release_buffer();
            // Requests that the node answers itself never wait, so a series of them would keep the worker.
            if is_pipelined {
                tokio::task::yield_now().await;
            } else if !monitor.is_frequent() && io.can_park() && !monitor.shutdown().has_started() {
                return None;
            }
        }
    }

    /// Reads the head of the next request. Fails if none comes before the client disconnects or `closed`.
    async fn next_request(
        &self,
        io: &ClientIo,
        mut closed: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<ReceivedRequest, End> {
        let limits = self.limits.client;
        let mut reader = HeadReader::new(limits.header_bytes_max as usize);
        let head = poll_fn(|cx| {
            loop {
                let read = |input: &[u8]| self.read_request(input);
                let blame = |error, input: &[u8]| {
                    End::Unreadable(blame_target(error, input, limits.header_bytes_max as usize))
                };
                if let Some(head) =
                    io.parse(|input| reader.read(input, read).map_err(|error| blame(error, input)))?
                {
                    return Poll::Ready(Ok(head));
                }
                // A head that arrives in one piece is read before anything is copied.
                let read_first =
                    |arrived: &[u8]| reader.read_first(arrived, read).map_err(|error| blame(error, arrived));
                match io.poll_receive_first(cx, read_first) {
                    Poll::Ready(Ok(Arrival::Message(head))) => return Poll::Ready(head),
                    Poll::Ready(Ok(Arrival::Part)) => {}
                    Poll::Ready(Ok(Arrival::End) | Err(_)) => return Poll::Ready(Err(End::HungUp)),
                    Poll::Pending => return closed.as_mut().poll(cx).map(|()| Err(End::Close)),
                }
            }
        });
        head.await
    }

    /// Reads a head from the beginning of `input`. Returns it with its length, or `None` if it is not complete.
    #[inline]
    fn read_request(&self, input: &[u8]) -> Result<Option<(ReceivedRequest, usize)>, MessageError> {
        let head = read_request(input, self.limits.client.headers_max as usize)?;
        Ok(head.map(|(mut head, length)| {
            if self.handler.wants_spellings() {
                head.headers.keep_spellings(&input[..length]);
            }
            (ReceivedRequest::from(head), length)
        }))
    }

    /// Handles one request and writes its response. Succeeds if the connection can be used for another
    /// one.
    async fn exchange(
        &self,
        received: ReceivedRequest,
        io: &ClientIo,
        monitor: &Rc<ConnectionMonitor>,
        client: &Client,
    ) -> Result<(), End> {
        let ReceivedRequest { mut request, framing: upload, keep_alive } = received;
        let version = request.version;
        let is_head = request.method == Method::HEAD;
        let activity = monitor.begin(version == Version::HTTP_10 || !keep_alive);
        let _until_request_is_read = activity.share();
        let sends_trailers = accepts_trailers(&request.headers);
        let remainder = remainder(&request, upload, io, monitor);
        request.body = Upload::http1(remainder.clone());

        let response_future = Rc::clone(&self.handler).handle(request, client);
        let info = RequestInfo { version, is_head, remainder: remainder.clone() };
        let response =
            await_response(PendingResponse::new(Some(response_future), activity, info), io, monitor).await?;
        let (status, mut fields, mut body) = response.into_parts();
        let framing = framing(status, version, is_head, &body);
        let closes =
            !keep_alive || framing == Some(Framing::UntilClose) || fields.get("connection") == Some(b"close");
        set_connection_option(status, &mut fields, version, closes);

        let mut output = buffers::take();
        write_response_head(&mut output, version, status, &fields, framing);
        if fields.has_spellings() {
            fields.restore_spellings(&mut output);
        }
        // The writer borrows the body, because it is moved while it is prepared.
        let writer = MessageWriter::new(output, framing, &mut body).reading_ahead();
        let mut writer = if sends_trailers { writer } else { writer.without_trailers() };
        // Where the end of the connection marks the end of the body, only a reset tells the client of a failure.
        io.set_reset_on_close(framing == Some(Framing::UntilClose));
        let mut stream = io.clone();
        let mut presence = Presence::default();
        let written = poll_fn(|cx| {
            // Some clients read the response only after they have sent the whole request.
            if let Some(remainder) = remainder.as_ref().filter(|_| !closes) {
                let _ = remainder.poll_discard(cx);
            }
            let written = writer.poll(&mut stream, cx);
            if written.is_ready() {
                return written;
            }
            if let Some(remainder) = remainder.as_ref().filter(|_| monitor.is_uploading()) {
                remainder.wake_at_end(cx);
                presence = Presence::Uploading;
            } else {
                let pause_max = self.limits.client.body_timeout;
                presence.check(io, framing, pause_max, cx).map_err(WriteError::Connection)?;
            }
            Poll::Pending
        });
        match written.await {
            Ok(()) => io.set_reset_on_close(false),
            Err(error) if io.resets_on_close() => return Err(End::Reset(error.into())),
            Err(error) => return Err(End::Failure(error.into())),
        }
        buffers::give_back(writer.into_buffer());
        drop(body);

        check_end(monitor, closes)?;
        if let Some(remainder) = remainder.filter(|remainder| !remainder.has_ended()) {
            discard(&remainder).await?;
        }
        Ok(())
    }
}

impl From<RequestHead> for ReceivedRequest {
    fn from(head: RequestHead) -> Self {
        let RequestHead { method, target, version, headers, framing, keep_alive } = head;
        let body = Upload::empty();
        let request = Box::new(ClientRequest { method, target, version, headers, protocol: None, body });
        Self { request, framing, keep_alive }
    }
}

/// Fails if no further request is read after the response that was just written.
#[inline]
fn check_end(monitor: &ConnectionMonitor, closes: bool) -> Result<(), End> {
    match monitor.take_upgrade_target() {
        Some(takeover) => Err(End::Upgrade(Box::new(takeover))),
        None if closes => Err(End::Close),
        None => Ok(()),
    }
}

/// Reads the rest of a request that was already responded to.
async fn discard(remainder: &Remainder) -> Result<(), End> {
    let discarded = timeout(DISCARD_TIMEOUT, poll_fn(|cx| remainder.poll_discard(cx))).await;
    discarded.map_err(|_| End::Close)?.map_err(End::Failure)
}

/// Returns the record of a request's body; `None` if it is empty.
fn remainder(
    request: &ClientRequest<Upload>,
    framing: Framing,
    io: &ClientIo,
    monitor: &Rc<ConnectionMonitor>,
) -> Option<Rc<Remainder>> {
    let has_body = framing != Framing::Length(0);
    monitor.set_uploading(has_body);
    has_body.then(|| {
        let expected = request.headers.get("expect");
        // HTTP/1.0 has no informational responses.
        let expects_continue = request.version == Version::HTTP_11
            && expected.is_some_and(|value| value.eq_ignore_ascii_case(b"100-continue"));
        Remainder::new(io.clone(), framing, expects_continue, monitor)
    })
}

/// Waits for the response. Meanwhile, sends informational responses, and fails if the client
/// disconnects.
async fn await_response(
    pending_response: PendingResponse<impl Future<Output = Response<ResponseBody>>>,
    io: &ClientIo,
    monitor: &ConnectionMonitor,
) -> Result<Response<TrackedBody>, End> {
    let mut pending_response = pin!(pending_response);
    let mut presence = Presence::default();
    poll_fn(|cx| {
        if let Poll::Ready(mut response) = pending_response.as_mut().poll(cx) {
            // It is still sent, because only the moment of the close suggests that nobody reads it.
            if matches!(presence, Presence::Gone) {
                response.body_mut().record_departure();
            }
            return Poll::Ready(Ok(response));
        }
        if !monitor.needs_flush() {
            return Poll::Pending;
        }
        if monitor.probe_delay().is_some() {
            presence = presence.next(io.is_half_closed(cx).map_err(|error| End::Failure(error.into()))?);
        }
        match Pin::new(&mut io.clone()).poll_flush(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(End::Failure(error.into()))),
            _ => Poll::Pending,
        }
    })
    .await
}

/// Determines how the end of a response's body is found; `None` if it has no body (RFC 9112, section
/// 6.3).
fn framing(status: StatusCode, version: Version, is_head: bool, body: &TrackedBody) -> Option<Framing> {
    if is_head || !has_body(status) {
        return None;
    }
    let length = if body.is_end_stream() { Some(0) } else { body.size_hint().exact() };
    let unknown = if version == Version::HTTP_10 { Framing::UntilClose } else { Framing::Chunked };
    Some(length.map_or(unknown, Framing::Length))
}

/// Announces in the response whether the connection closes, unless the client's version makes that
/// clear.
fn set_connection_option(status: StatusCode, headers: &mut Headers, version: Version, closes: bool) {
    let option = match (closes, version) {
        _ if status == StatusCode::SWITCHING_PROTOCOLS => return,
        // The header concerns only this connection (RFC 9110, section 7.8).
        _ if status == StatusCode::UPGRADE_REQUIRED && headers.contains("upgrade") => match (closes, version)
        {
            (true, _) => "upgrade, close",
            (false, Version::HTTP_10) => "upgrade, keep-alive",
            (false, _) => "upgrade",
        },
        (true, _) => "close",
        (false, Version::HTTP_10) => "keep-alive",
        (false, _) => return,
    };
    headers.insert("connection", option);
}

/// How long a client may take to send the rest of a request that was already responded to.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use graticule_node_link::testing::fields;

    use super::*;

    fn connection_option(status: StatusCode, version: Version, closes: bool) -> Option<Vec<u8>> {
        let mut headers = Headers::new();
        set_connection_option(status, &mut headers, version, closes);
        headers.get("connection").map(<[u8]>::to_vec)
    }

    #[test]
    fn close_is_announced_in_both_versions() {
        for version in [Version::HTTP_10, Version::HTTP_11] {
            assert_eq!(connection_option(StatusCode::OK, version, true).unwrap(), b"close");
        }
    }

    #[test]
    fn only_http_1_0_is_told_that_the_connection_stays_open() {
        assert_eq!(connection_option(StatusCode::OK, Version::HTTP_10, false).unwrap(), b"keep-alive");
        assert_eq!(connection_option(StatusCode::OK, Version::HTTP_11, false), None);
    }

    #[test]
    fn upgrade_does_not_announce_a_close() {
        assert_eq!(connection_option(StatusCode::SWITCHING_PROTOCOLS, Version::HTTP_11, true), None);
    }

    #[test]
    fn trailers_are_accepted_only_if_te_lists_them() {
        assert!(accepts_trailers(&Headers::from(&fields(&[("te", "gzip, Trailers")]))));
        assert!(!accepts_trailers(&Headers::from(&fields(&[("te", "gzip")]))));
        assert!(!accepts_trailers(&Headers::from(&fields(&[("trailer", "trailers")]))));
    }
}
