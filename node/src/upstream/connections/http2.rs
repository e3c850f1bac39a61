//! HTTP/2 connections to one backend: shared by requests, opened one at a time.

use std::cell::{Cell, RefCell};
use std::error::Error as _;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use graticule_node_core::Reason;
use graticule_node_core::headers::{ConnectionAuth, UpgradeConversion, upgrade_to_connect};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use hyper::client::conn::http2::{Builder, Connection, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::Mutex;

use super::OutgoingRequest;
use super::settings_frame::SettingsDetector;
use super::upload::Upload;
use super::uploads::{ConnectionExecutor, ConnectionTasks, UploadProgress};
use crate::message::UpstreamRequest;
use crate::task::{self, Task};
use crate::upstream::transport::ConnectError;
use crate::world::Stream;

mod messages;

pub(super) use messages::{head, request};

/// The HTTP/2 connections of one worker to one backend.
#[derive(Debug, Default)]
pub(super) struct Http2Connections {
    open: RefCell<Vec<Rc<SharedConnection>>>,
    /// Locked while a request opens a connection, so that others wait for it and share it.
    opening: Mutex<()>,
}

#[derive(Debug)]
struct SharedConnection {
    sender: SendRequest<Upload>,
    /// Provides the backend's settings. Only the driver has a strong reference, because the HTTP library
    /// considers a connection open while any exists.
    connection: Weak<RefCell<ConnectionDriver>>,
    streams: Cell<u32>,
    /// The number of ticks without a stream.
    idle: Cell<u32>,
    /// Whether the connection accepts no new streams, and closes with its last one.
    retired: Cell<bool>,
    _driver: Task,
    /// The tasks that the HTTP library runs for the connection, until this is dropped.
    running: Rc<ConnectionTasks>,
}

type ConnectionDriver = Connection<TokioIo<SettingsDetector>, Upload, ConnectionExecutor>;

/// What a request sends, which determines the connections that it can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestContent {
    /// Only a head.
    Head,
    /// A head and data: a body, or the data of an upgraded stream.
    Body,
    /// Credentials that may authenticate the connection. No other request may use that connection,
    /// before or after.
    Authentication,
}

/// A reserved stream on a connection, released when this is dropped.
#[derive(Debug)]
pub(super) struct StreamPermit {
    of: Rc<SharedConnection>,
}

impl RequestContent {
    /// Returns the load of a request.
    pub(super) fn of(outgoing: &OutgoingRequest<'_>, auth: ConnectionAuth) -> Self {
        if auth != ConnectionAuth::None {
            Self::Authentication
        } else if outgoing.body.is_empty() {
            Self::Head
        } else {
            Self::Body
        }
    }
}

impl Http2Connections {
    /// Reserves a stream on an open connection, if one has room. Data also needs room in the
    /// connection's flow control window, which bodies that the backend does not read may have exhausted.
    pub(super) fn permit(&self, load: RequestContent) -> Option<StreamPermit> {
        if load == RequestContent::Authentication {
            return None;
        }
        let mut open = self.open.borrow_mut();
        open.retain(|shared| !shared.sender.is_closed() && !shared.retired.get());
        let fits = |shared: &&Rc<SharedConnection>| {
            shared.is_ready() && (load == RequestContent::Head || !shared.running.is_blocked())
        };
        open.iter().find(fits).map(|shared| StreamPermit::on(Rc::clone(shared)))
    }

    /// Reserves a stream on a connection that `connect` opens, or on one that was opened while this
    /// waited. At the limit of connections, a body may have to wait behind others.
    pub(super) async fn open(
        &self,
        load: RequestContent,
        connect: impl Future<Output = Result<Stream, ConnectError>>,
    ) -> Result<StreamPermit, Option<ConnectError>> {
        if load == RequestContent::Authentication {
            let stream = connect.await.map_err(Some)?;
            // The connection is not shared, so it closes with the request.
            return Ok(StreamPermit::on(Rc::new(handshake(stream).await.map_err(Some)?)));
        }
        let _turn = self.opening.lock().await;
        if let Some(permit) = self.permit(load) {
            return Ok(permit);
        }
        if self.open.borrow().len() >= CONNECTIONS_MAX {
            return self.least_used().ok_or(None);
        }
        let stream = connect.await.map_err(Some)?;
        let shared = Rc::new(handshake(stream).await.map_err(Some)?);
        self.open.borrow_mut().push(Rc::clone(&shared));
        Ok(StreamPermit::on(shared))
    }

    /// Reserves a stream on the connection with the fewest streams.
    fn least_used(&self) -> Option<StreamPermit> {
        let open = self.open.borrow();
        let ready = open.iter().filter(|shared| shared.is_ready());
        ready.min_by_key(|shared| shared.streams.get()).map(|shared| StreamPermit::on(Rc::clone(shared)))
    }

    /// Closes connections that were idle for `ticks_max` ticks. Called once per tick. Returns whether
    /// any are open.
    pub(super) fn sweep(&self, ticks_max: u32) -> bool {
        let mut open = self.open.borrow_mut();
        open.retain(|shared| {
            let idle = if shared.streams.get() == 0 { shared.idle.get() + 1 } else { 0 };
            shared.idle.set(idle);
            idle < ticks_max && !shared.sender.is_closed() && !shared.retired.get()
        });
        !open.is_empty()
    }
}

impl SharedConnection {
    fn is_ready(&self) -> bool {
        self.has_room() && self.sender.is_ready()
    }

    /// Returns whether the backend allows another stream. An excess request might wait for hours behind
    /// upgrades.
    fn has_room(&self) -> bool {
        let streams = self.streams.get();
        let allows = |connection: Rc<RefCell<ConnectionDriver>>| {
            (streams as usize) < connection.borrow().current_max_send_streams()
        };
        streams < STREAMS_MAX && self.connection.upgrade().is_some_and(allows)
    }
}

/// Starts HTTP/2 over `stream`, and waits for the backend's settings.
async fn handshake(stream: Stream) -> Result<SharedConnection, ConnectError> {
    let running = Rc::<ConnectionTasks>::default();
    let builder = builder(&running);
    let (stream, greeting) = SettingsDetector::listen(stream);
    let refused = |error| ConnectError::Untrusted(io::Error::other(error));
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(refused)?;
    let connection = Rc::new(RefCell::new(connection));
    let asked = Rc::downgrade(&connection);
    let driver = task::spawn("backend connection", async move {
        if let Err(error) = poll_fn(|cx| Pin::new(&mut *connection.borrow_mut()).poll(cx)).await {
            tracing::debug!(%error, "backend connection ended");
        }
    });
    // Fails if the backend does not use HTTP/2 or is about to shut down, because it has sent no
    // settings.
    greeting.await.map_err(|_| ConnectError::Unreachable(io::ErrorKind::UnexpectedEof.into()))?;
    Ok(SharedConnection {
        sender,
        connection: asked,
        streams: Cell::new(0),
        idle: Cell::new(0),
        retired: Cell::new(false),
        _driver: driver,
        running,
    })
}

fn builder(running: &Rc<ConnectionTasks>) -> Builder<ConnectionExecutor> {
    let mut builder = Builder::new(running.executor());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(STREAM_WINDOW_BYTES * STREAMS_MAX)
        .max_header_list_size(RESPONSE_HEAD_BYTES_MAX)
        .max_concurrent_reset_streams(RESET_STREAMS_MAX);
    builder
}

impl StreamPermit {
    fn on(of: Rc<SharedConnection>) -> Self {
        of.streams.set(of.streams.get() + 1);
        Self { of }
    }

    /// Sends a request. The error contains the request if no byte of it was written.
    pub(super) fn send(
        &mut self,
        request: Request<Upload>,
    ) -> impl Future<Output = Result<Response<Incoming>, Error>> + use<> {
        if let Some(progress) = request.body().progress() {
            progress.set_connection(&self.of.running);
        }
        self.of.sender.clone().try_send_request(request)
    }

    /// Tracks the data of an upgraded stream like a body.
    pub(super) fn track_body(&self, upgraded: &Rc<UploadProgress>) {
        self.of.running.track_body(Rc::clone(upgraded));
    }

    /// Prevents new streams on the connection, which closes with its last one: the only way to abandon a
    /// blocked one.
    pub(super) fn retire(&self) {
        self.of.retired.set(true);
    }

    /// Returns whether the backend has announced that it supports upgrades.
    pub(super) fn supports_upgrades(&self) -> bool {
        let connection = self.of.connection.upgrade();
        connection.is_some_and(|connection| connection.borrow().is_extended_connect_protocol_enabled())
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.of.streams.set(self.of.streams.get() - 1);
    }
}

/// Why a request got no response.
pub(super) type Error = TrySendError<Request<Upload>>;

/// Returns whether the backend has not processed a request, so that any request may be sent again: no
/// byte of it was written, or the backend has reported it (RFC 9113, section 8.7).
pub(super) fn is_unprocessed(error: &Error) -> bool {
    let cause = error.error().source().and_then(|cause| cause.downcast_ref::<h2::Error>());
    // A GOAWAY fails only the streams after its last stream ID, which the backend has not processed.
    let is_reported = cause.is_some_and(|error| {
        error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
    });
    is_reported || error.message().is_some()
}

/// Determines how to request an upgrade (RFC 8441); `None` if the request asks for none.
pub(super) fn upgrade(
    request: &UpstreamRequest,
    permit: &StreamPermit,
) -> Option<Result<UpgradeConversion, Reason>> {
    request.is_upgrade.then(|| {
        if permit.supports_upgrades() {
            upgrade_to_connect(&request.method, &request.headers)
        } else {
            Err(Reason::NotSupported)
        }
    })
}

/// The maximum number of streams on one connection. Servers allow 100 unless they declare another limit.
const STREAMS_MAX: u32 = 100;
/// The number of bytes that a backend may send of a response while the client does not read. The
/// connection window has room for all streams, so that slow clients do not block others; an adaptive
/// window does not.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// The maximum number of connections of one worker to one backend.
const CONNECTIONS_MAX: usize = 32;
/// The interval of keep-alive pings on a connection with requests, and the timeout of their responses.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a response's head, and of its trailers.
const RESPONSE_HEAD_BYTES_MAX: u32 = 64 * 1024;
/// The maximum number of reset streams whose last frames may still arrive.
const RESET_STREAMS_MAX: usize = 64;
