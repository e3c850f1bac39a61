//! Serves a client connection with HTTP/2.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use graticule_node_atomics::Rejection;
use graticule_node_base::Reason;
use graticule_node_http::frame_meter::Flood;
use graticule_node_http::headers::{self, Headers};
use graticule_node_runtime::world::Stream;
use graticule_node_runtime::{pinned_in_place, task};
use h2::RecvStream;
use http::{HeaderMap, Method, Request, header};
use tokio::time::timeout;

use crate::http2::{MeteredStream, ReceiveWindows};
use crate::ingress::connection_monitor::{ConnectionMonitor, Phase};
use crate::ingress::http2::{self, KeepAlive, PingTimes};
use crate::ingress::informational::InformationalWriter;
use crate::ingress::pending_response::{PendingResponse, RequestInfo};
use crate::ingress::responder::Responder;
use crate::ingress::server::Server;
use crate::ingress::stream::{ClientStream, Opening};
use crate::ingress::upload::Upload;
use crate::ingress::{Client, Handler};
use crate::message::ClientRequest;

impl<H: Handler> Server<H> {
    pub(super) async fn serve_http2(
        self: Rc<Self>,
        opening: Opening,
        stream: Stream,
        monitor: Rc<ConnectionMonitor>,
        client: Client,
    ) {
        monitor.await_preface();
        let frames = self.limits.http2.frames;
        let windows = ReceiveWindows::new(self.limits.http2.windows(), &self.window_budget);
        windows.register_driver().await;
        let stream = ClientStream::new(opening, self.with_write_timeout(stream), Rc::clone(&monitor))
            .metered(frames, &windows);
        let (stream, batch) = http2::batched(stream);
        // Without the boxes, this future would keep room for several copies of the connection for as long as it is open.
        let handshake = Box::pin(async { self.http2.handshake(stream).await.map(Box::new) });
        let mut connection = match self.in_time(&monitor, handshake).await {
            Some(Ok(connection)) => connection,
            Some(Err(error)) => return tracing::debug!(%error, "HTTP/2 handshake with a client failed"),
            None => return self.reject_late(Rejection::FirstBytesTimeout),
        };
        monitor.await_settings();
        let times = PingTimes::of(&self.limits.http2);
        let keep_alive = KeepAlive::new(&monitor, times, self.ticker.alarm(), connection.ping_pong());
        let mut cordoned_since = None;
        let is_shed = Cell::new(false);
        let accept = |request, responder| {
            is_shed.set(self.handler.sheds_connection(&mut cordoned_since));
            self.handle_http2(request, responder, &monitor, &windows, &client);
        };
        let mut requests = http2::Requests::new(connection, batch, keep_alive, &windows, accept);
        let ended = tokio::select! {
            biased;
            ended = poll_fn(|cx| match requests.poll_while_open(cx) {
                Poll::Pending if is_shed.get() => Poll::Ready(None),
                polled => polled,
            }) => ended,
            () = monitor.shutdown().started() => timeout(self.goaway_delay(&client), &mut requests).await.ok(),
            phase = monitor.expired() => {
                if phase == Phase::Settings {
                    return self.reject_late(Rejection::FirstBytesTimeout);
                }
                None
            }
        };
        let ended = if let Some(ended) = ended {
            ended
        } else {
            monitor.start_goaway();
            requests.shut_down();
            // Requests that were sent before the client received GOAWAY still get a response. A client
            // that ignores GOAWAY is disconnected after a timeout.
            tokio::select! {
                biased;
                ended = requests => ended,
                _ = monitor.expired() => return,
            }
        };
        if let Err(error) = ended {
            self.report_failure(&error, &monitor);
        }
    }

    fn report_failure(&self, error: &h2::Error, monitor: &ConnectionMonitor) {
        let flood = monitor.flood().or(is_library_flood(error).then_some(Flood::Library));
        if let Some(flood) = flood {
            self.handler.flooded(flood);
        }
        tracing::debug!(%error, flood = flood.map(tracing::field::display), "client connection ended");
    }

    /// Handles one request in a separate task.
    fn handle_http2(
        &self,
        request: Request<RecvStream>,
        responder: Responder,
        monitor: &Rc<ConnectionMonitor>,
        windows: &Rc<ReceiveWindows>,
        client: &Client,
    ) {
        let activity = monitor.begin(false);
        let informational = InformationalWriter::Http2(responder.clone());
        let (mut parts, stream) = request.into_parts();
        let method = parts.method;
        let version = parts.version;
        let fields = Headers::from(&parts.headers);
        let continue_writer = fields.contains("expect").then(|| informational.clone());
        let ((body, upload), input) = if method == Method::CONNECT {
            ((Upload::empty(), None), Some(Box::new(MeteredStream::new(stream, windows))))
        } else {
            (Upload::http2(stream, windows, &fields, content_length(&parts.headers), continue_writer), None)
        };
        let info = RequestInfo { version, is_head: method == Method::HEAD, remainder: None };
        // h2 does not limit the number of headers.
        let fits = headers::has_at_most_headers(&fields, self.limits.client.headers_max as usize);
        if !fits {
            self.handler.refused(client, version, Reason::HeadersTooLarge);
        }
        let client = Client { informational: Some(informational), ..client.clone() };
        let target = parts.uri.into_parts();
        let protocol = parts.extensions.remove();
        let request = Box::new(ClientRequest { method, target, version, headers: fields, protocol, body });
        let response_future = fits.then(|| Rc::clone(&self.handler).handle(request, &client));
        let pending_response = PendingResponse::new(response_future, activity, info);
        let limits = &self.limits.client;
        let timeouts = http2::StreamTimeouts { body: limits.body_timeout, upgrade: limits.upgrade_timeout };
        // Boxed, because the runtime moves a spawned future several times.
        let responding =
            pinned_in_place(|| http2::respond(pending_response, responder, input, upload, timeouts));
        task::spawn_detached("client stream", responding);
    }
}

/// Returns the length of a request's body in bytes, as its head declares it; h2 has validated the
/// header.
fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Returns whether the HTTP/2 library has closed a connection because the client made it store too much.
fn is_library_flood(error: &h2::Error) -> bool {
    error.is_library() && error.reason() == Some(h2::Reason::ENHANCE_YOUR_CALM)
}
