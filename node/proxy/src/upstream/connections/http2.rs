//! HTTP/2 connections to one backend: shared by requests, opened one at a time.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_http::headers::{ConnectionAuth, UpgradeConversion, upgrade_to_connect};
use graticule_node_http::http2_windows::{ConnectionWindows, WindowSizes};
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::Stream;
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{Request, Response, header};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::OutgoingRequest;
use super::descriptors::DescriptorPermit;
use super::frame_observer::FrameObserver;
use super::http2_state::ConnectionState;
use super::idle_timer::IdleTimer;
use super::upload::BackendUpload;
use super::uploads::ConnectionUploads;
use crate::http2::{DATA_FRAME_BUDGET, MeteredStream, ReceiveWindows, SharedBudget};
use crate::message::UpstreamRequest;
use crate::upstream::transport::ConnectError;

mod bodies;
mod driver;
mod messages;

pub(super) use bodies::ReceiveBody;
use bodies::SendBody;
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
    sender: RefCell<SendRequest<Bytes>>,
    state: Rc<ConnectionState>,
    may_grow: bool,
    /// The number of ticks without a stream.
    idle_ticks: Cell<u32>,
    /// Runs from the end of the last stream.
    idle: IdleTimer,
    /// Whether the connection accepts no new streams, and closes with its last one.
    retired: Cell<bool>,
    uploads: ConnectionUploads,
    _driver: Task,
    _descriptor: DescriptorPermit,
}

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
    /// Sends the rest of the request's body. Unless it ends with the permit, it can wait for ever for a
    /// backend that does not read.
    sending: Option<Task>,
    of: Rc<SharedConnection>,
    /// When the backend had last sent anything as the stream was reserved.
    last_read: Instant,
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The connection had ended before any byte of the request was written.
    #[error("connection is closed")]
    Closed,
    /// The request or its stream has failed.
    #[error(transparent)]
    Stream(#[from] h2::Error),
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
    /// A connection whose windows have grown is left to the streams that it has, because a new one would
    /// get a large window before its reader has shown that it keeps up.
    pub(super) fn permit(&self, load: RequestContent) -> Option<StreamPermit> {
        if load == RequestContent::Authentication {
            return None;
        }
        let mut open = self.open.borrow_mut();
        open.retain(|shared| shared.is_usable());
        let fits = |shared: &&Rc<SharedConnection>| {
            shared.has_capacity()
                && shared.state.windows.is_initial()
                && (load == RequestContent::Head || !shared.uploads.is_blocked())
        };
        open.iter().find(fits).and_then(StreamPermit::on)
    }

    /// Reserves a stream on a connection that `connect` opens, or on one that was opened while this
    /// waited. At the limit of connections, a body may have to wait behind others.
    pub(super) async fn open(
        &self,
        load: RequestContent,
        budget: &SharedBudget,
        idle_timeout: Duration,
        connect: impl Future<Output = Result<(Stream, DescriptorPermit), ConnectError>>,
    ) -> Result<StreamPermit, Option<ConnectError>> {
        if load == RequestContent::Authentication {
            let (stream, descriptor) = connect.await.map_err(Some)?;
            // The connection is not shared, so it closes with the request.
            return StreamPermit::on(
                &handshake(stream, descriptor, budget, true, idle_timeout).await.map_err(Some)?,
            )
            .ok_or(None);
        }
        let _turn = self.opening.lock().await;
        if let Some(permit) = self.permit(load) {
            return Ok(permit);
        }
        if self.open.borrow().len() >= CONNECTIONS_MAX {
            return self.least_used().ok_or(None);
        }
        let (stream, descriptor) = match connect.await {
            Err(error @ ConnectError::NoDescriptor) => return self.least_used().ok_or(Some(error)),
            connected => connected.map_err(Some)?,
        };
        let growing = self.open.borrow().iter().filter(|shared| shared.may_grow).count();
        let shared = handshake(stream, descriptor, budget, growing < GROWING_CONNECTIONS_MAX, idle_timeout)
            .await
            .map_err(Some)?;
        self.open.borrow_mut().push(Rc::clone(&shared));
        StreamPermit::on(&shared).ok_or(None)
    }

    /// Reserves a stream on the connection with the fewest streams, preferably one with initial windows.
    fn least_used(&self) -> Option<StreamPermit> {
        let open = self.open.borrow();
        let mut ready: Vec<_> = open.iter().filter(|shared| shared.has_capacity()).collect();
        ready.sort_by_key(|shared| (!shared.state.windows.is_initial(), shared.state.streams.get()));
        ready.into_iter().find_map(StreamPermit::on)
    }

    /// Closes the connections without a stream, and returns their number.
    pub(super) fn close_idle(&self) -> usize {
        self.open.borrow_mut().extract_if(.., |shared| shared.state.streams.get() == 0).count()
    }

    /// Closes connections that were idle for too long, and retires silent ones. Called once per tick. Returns
    /// whether any are open.
    pub(super) fn sweep(&self) -> bool {
        let mut open = self.open.borrow_mut();
        open.retain(|shared| shared.count_tick() && shared.is_usable());
        !open.is_empty()
    }
}

impl SharedConnection {
    /// Counts a tick of the sweeper. Returns whether the connection is kept for further requests.
    fn count_tick(&self) -> bool {
        let is_idle = self.state.streams.get() == 0;
        self.idle_ticks.set(if is_idle { self.idle_ticks.get() + 1 } else { 0 });
        let unanswered_ticks = self.state.unanswered_ticks.get().map(|ticks| ticks + 1);
        self.state.unanswered_ticks.set(unanswered_ticks);
        let has_expired = is_idle && self.idle.has_expired_after(self.idle_ticks.get());
        !has_expired && unanswered_ticks.is_none_or(|ticks| ticks < UNANSWERED_TICKS_MAX)
    }

    fn is_usable(&self) -> bool {
        let has_expired = self.state.streams.get() == 0 && self.idle.has_expired();
        !self.retired.get() && !has_expired && !self.is_closed()
    }

    /// Returns whether the connection has ended, the backend has sent GOAWAY, or no stream ID is left.
    fn is_closed(&self) -> bool {
        // This sender opens no streams, so it never has to wait for one.
        let ready = self.sender.borrow_mut().poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Err(_)))
    }

    /// Returns whether the backend allows another stream. An excess request might wait for hours behind
    /// upgrades.
    fn has_capacity(&self) -> bool {
        let streams = self.state.streams.get();
        streams < STREAMS_MAX && (streams as usize) < self.sender.borrow().current_max_send_streams()
    }
}

/// Starts HTTP/2 over `stream`, and waits for the backend's settings.
async fn handshake(
    stream: Stream,
    descriptor: DescriptorPermit,
    budget: &SharedBudget,
    may_grow: bool,
    idle_timeout: Duration,
) -> Result<Rc<SharedConnection>, ConnectError> {
    let windows = ReceiveWindows::new(ConnectionWindows::of_backend(INITIAL_WINDOWS, may_grow), budget);
    let state = ConnectionState::new(windows);
    let (stream, first_frame) = FrameObserver::listen(stream, Rc::clone(&state));
    let refused = |error| ConnectError::Untrusted(io::Error::other(error));
    let (sender, connection) = builder().handshake(stream).await.map_err(refused)?;
    let driver = task::spawn("backend connection", driver::drive(connection, Rc::clone(&state)));
    // Fails if the backend does not use HTTP/2 or is about to shut down, because it has sent no
    // settings.
    first_frame.await.map_err(|_| ConnectError::Unreachable(io::ErrorKind::UnexpectedEof.into()))?;
    Ok(Rc::new(SharedConnection {
        sender: RefCell::new(sender),
        state,
        may_grow,
        idle_ticks: Cell::new(0),
        idle: IdleTimer::new(idle_timeout),
        retired: Cell::new(false),
        uploads: ConnectionUploads::default(),
        _driver: driver,
        _descriptor: descriptor,
    }))
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_max_send_streams(STREAMS_MAX as usize)
        .initial_window_size(INITIAL_WINDOWS.stream_bytes)
        .initial_connection_window_size(INITIAL_WINDOWS.connection_bytes)
        .data_frame_budget(DATA_FRAME_BUDGET)
        .max_send_buffer_size(SEND_BUFFER_BYTES_MAX)
        .max_header_list_size(RESPONSE_HEAD_BYTES_MAX)
        .max_concurrent_reset_streams(RESET_STREAMS_MAX)
        .max_local_error_reset_streams(Some(ERROR_RESETS_MAX));
    builder
}

impl StreamPermit {
    /// Reserves a stream, unless the connection's windows have no room for it.
    fn on(shared: &Rc<SharedConnection>) -> Option<Self> {
        let state = &shared.state;
        state.windows.try_open_stream().then(|| {
            state.streams.set(state.streams.get() + 1);
            Self { sending: None, of: Rc::clone(shared), last_read: state.last_read.get() }
        })
    }

    /// Sends the head of a request. `end_of_stream` means that no data follows.
    pub(super) fn send_head(
        &self,
        request: Request<()>,
        end_of_stream: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Error> {
        let unanswered_ticks = &self.of.state.unanswered_ticks;
        unanswered_ticks.set(unanswered_ticks.get().or(Some(0)));
        // A sender whose stream has to wait for the backend's limit refuses further requests.
        let mut sender = self.of.sender.borrow().clone();
        let sent = sender.send_request(request, end_of_stream);
        sent.map_err(|error| if self.of.is_closed() { Error::Closed } else { Error::Stream(error) })
    }

    /// Sends a request's body, or the data of an upgraded stream, until this is dropped.
    pub(super) fn send_body(&mut self, stream: SendStream<Bytes>, upload: BackendUpload, is_upgraded: bool) {
        let progress = upload.progress();
        let mut sending = SendBody::new(stream, upload, is_upgraded);
        // Most bodies are sent at once, and need no task.
        if Pin::new(&mut sending).poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            self.sending = Some(task::spawn("backend stream", sending));
            if let Some(progress) = progress {
                self.of.uploads.track(progress);
            }
        }
    }

    /// Returns the body of the response on this stream.
    pub(super) fn receive_body(&self, response: Response<RecvStream>) -> ReceiveBody {
        let length = response.headers().get(header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        ReceiveBody::new(MeteredStream::new(response.into_body(), &self.of.state.windows), length)
    }

    /// Prevents new streams on the connection, which closes with its last one.
    pub(super) fn retire(&self) {
        self.of.retired.set(true);
    }

    /// Returns whether `error` means that the connection has ended without a byte since the stream was reserved.
    pub(super) fn was_closed_silently(&self, error: &Error) -> bool {
        matches!(error, Error::Stream(error) if error.is_io())
            && self.of.state.last_read.get() == self.last_read
    }

    /// Returns whether the backend has announced that it supports upgrades.
    pub(super) fn supports_upgrades(&self) -> bool {
        self.of.sender.borrow().is_extended_connect_protocol_enabled()
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        let state = &self.of.state;
        state.streams.set(state.streams.get() - 1);
        state.windows.close_stream();
        self.of.idle.restart();
    }
}

impl Error {
    /// Returns whether the backend has not processed the request, so that any request may be sent again:
    /// no byte of it was written, or the backend has reported it (RFC 9113, section 8.7).
    pub(super) fn is_unprocessed(&self) -> bool {
        match self {
            Self::Closed => true,
            // A GOAWAY fails only the streams after its last stream ID, which the backend has not processed.
            Self::Stream(error) => {
                error.is_remote()
                    && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
            }
        }
    }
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
/// The number of bytes that a backend may send while clients do not read. The connection's window has room
/// for all streams, so that slow clients do not block others.
const INITIAL_WINDOWS: WindowSizes =
    WindowSizes { stream_bytes: 256 << 10, connection_bytes: (256 << 10) * STREAMS_MAX };
/// The number of ticks for which a connection may be silent after a request, and still get new ones. Pings are too
/// rare to find a backend that hangs, and new connections show whether it does. A first ping takes less time.
const UNANSWERED_TICKS_MAX: u32 = 17;
/// The maximum number of connections of one worker to one backend. They have a stream for each of a node's default request
/// slots.
const CONNECTIONS_MAX: usize = 100;
/// How many of them may grow their windows. The others accept new streams even if the budget is used up.
const GROWING_CONNECTIONS_MAX: usize = 16;
/// The maximum number of bytes of a request's body that wait to be written.
const SEND_BUFFER_BYTES_MAX: usize = 1 << 20;
/// The maximum number of streams that are reset because of the backend's errors, while a connection exists.
const ERROR_RESETS_MAX: usize = 1_024;
/// The maximum size of a response's head, and of its trailers.
const RESPONSE_HEAD_BYTES_MAX: u32 = 64 * 1024;
/// The maximum number of reset streams whose last frames may still arrive. Each frame of a further one counts as an
/// error of the backend, so this covers all streams being cancelled several times within the second that they are kept.
const RESET_STREAMS_MAX: usize = 10 * STREAMS_MAX as usize;
