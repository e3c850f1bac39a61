//! Accepts the requests of an established HTTP/3 connection, until it has gone away gracefully or fails.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_http::frame_meter::Flood;
use graticule_node_http::headers;
use graticule_node_http::http3::{self, Code, RequestHead};
use graticule_node_runtime::pinned_in_place;
use graticule_node_runtime::task::{self, Task};
use http::{Method, Version};
use ipnet::IpNet;
use quinn_proto::{Dir, Event, StreamEvent};

use super::certificates::Certificates;
use super::control::ControlStreams;
use super::floods::FloodMeter;
use super::heads::{HeadError, PendingHead};
use super::response::{Output, respond};
use super::windows::{Budgets, Windows};
use crate::ingress::connection_monitor::{Activity, ConnectionMonitor};
use crate::ingress::http2::StreamTimeouts;
use crate::ingress::informational::InformationalWriter;
use crate::ingress::pending_response::{PendingResponse, RequestInfo};
use crate::ingress::quic::{Driver, InputError, RequestInput, RequestStream, now};
use crate::ingress::server::{LAST_REQUEST_GRACE, Server};
use crate::ingress::upload::{Upload, is_call};
use crate::ingress::{Client, Handler, TlsInfo};
use crate::message::{ClientRequest, Response};
use crate::response_body::ResponseBody;

/// What the HTTP/3 connections of one worker share.
pub(super) struct Shared<H> {
    pub(super) server: Rc<Server<H>>,
    pub(super) certificates: Arc<Certificates>,
    proxy_protocol_networks: Arc<[IpNet]>,
    budgets: Budgets,
}

pub(super) struct Session<'a, H> {
    shared: &'a Shared<H>,
    driver: &'a mut Driver,
    monitor: &'a Rc<ConnectionMonitor>,
    client: Client,
    /// Closes the connection if this node may no longer decrypt it.
    residency: Option<Task>,
    control: ControlStreams,
    heads: Vec<PendingHead>,
    /// The id of the first request stream that has not been accepted.
    next_stream_id: u64,
    stage: Stage,
    floods: FloodMeter,
    windows: Windows,
    cordoned_since: Option<Moment>,
}

/// The steps of a graceful shutdown (RFC 9114, section 5.2).
enum Stage {
    Open,
    /// The first GOAWAY is sent. Requests that were on their way are accepted until this time.
    Announced {
        until: Instant,
        _activity: Activity,
    },
    /// The second GOAWAY has named the last request.
    Finishing,
    /// The client has all responses, but may discard those that it has not read when the connection is closed.
    Lingering,
}

/// Why a connection is closed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending {
    pub(super) code: Code,
    pub(super) reason: &'static str,
    pub(super) flood: Option<Flood>,
}

impl<H> Shared<H> {
    pub(super) fn new(
        server: Rc<Server<H>>,
        certificates: Arc<Certificates>,
        proxy_protocol_networks: Arc<[IpNet]>,
    ) -> Self {
        let budgets = Budgets::new(server.limits.growth_bytes_max);
        Self { server, certificates, proxy_protocol_networks, budgets }
    }

    pub(super) fn is_load_balancer(&self, address: IpAddr) -> bool {
        self.proxy_protocol_networks.iter().any(|network| network.contains(&address))
    }
}

impl<'a, H: Handler> Session<'a, H> {
    pub(super) fn start(
        shared: &'a Shared<H>,
        driver: &'a mut Driver,
        monitor: &'a Rc<ConnectionMonitor>,
        secured: TlsInfo,
    ) -> Result<Self, Ending> {
        let limits = &shared.server.limits;
        let control = ControlStreams::open(&mut driver.quic.state(), limits.client.header_bytes_max as usize)
            .ok_or(Ending::new(Code::GENERAL_PROTOCOL_ERROR, "no control stream is permitted"))?;
        // This starts the timeout of an idle connection.
        drop(monitor.begin(false));
        let mut session = Self {
            client: Client {
                listener: None,
                address: driver.address(),
                secured: Some(Rc::new(secured)),
                informational: None,
            },
            shared,
            driver,
            monitor,
            residency: None,
            control,
            heads: Vec::new(),
            next_stream_id: 0,
            stage: Stage::Open,
            floods: FloodMeter::new(limits.http2.frames),
            windows: Windows::new(&limits.http2, &shared.budgets),
            cordoned_since: None,
        };
        session.watch_residency();
        Ok(session)
    }

    /// Ready when the connection has failed, or the client has closed it.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Ending> {
        let now = now();
        let datagrams = self.driver.receive(now, cx);
        self.windows.update(&self.driver.quic, datagrams);
        let deadline = match self.advance(now) {
            Ok(deadline) => deadline,
            Err(ending) => return Poll::Ready(ending),
        };
        self.control.flush(&mut self.driver.quic.state());
        self.driver.quic.return_stream_credit(self.shared.server.limits.http2.streams_max);
        let sent_bytes = self.driver.transmit(now, deadline, cx);
        if self.driver.quic.is_sending() {
            self.monitor.has_written(sent_bytes);
        }
        Poll::Pending
    }

    /// Begins a graceful shutdown. At its end, the monitor expires.
    pub(super) fn go_away(&mut self) {
        self.control.queue_goaway(http3::GOAWAY_ID_MAX);
        // The frame may have to be sent again.
        let round_trips = (3 * self.driver.quic.state().rtt()).min(GOAWAY_DELAY_MAX);
        let until = now() + LAST_REQUEST_GRACE + round_trips;
        self.stage = Stage::Announced { until, _activity: self.monitor.begin(false) };
    }

    /// Acts on everything that has happened. Returns when it has to be called again at the latest.
    fn advance(&mut self, now: Instant) -> Result<Option<Instant>, Ending> {
        while let Some(event) = self.driver.quic.next_event() {
            match event {
                Event::Stream(event) => self.handle_stream_event(&event)?,
                Event::ConnectionLost { reason } => tracing::debug!(%reason, "client connection ended"),
                _ => {}
            }
        }
        self.driver.quic.wake_writers();
        if self.driver.address() != self.client.address {
            self.follow_client()?;
        }
        let next_head = if self.heads.is_empty() { None } else { self.read_heads(now)? };
        let quic = &self.driver.quic;
        if let Some(error) = quic.fault.take() {
            return Err(Ending::of_error(error, Flood::EmptyFrames));
        }
        if quic.stream_errors.get() > self.shared.server.limits.http2.error_resets_max {
            return Err(Flood::Library.into());
        }
        if quic.state().is_closed() {
            return Err(Ending::new(Code::NO_ERROR, ""));
        }
        if self.windows.should_close(quic) {
            self.monitor.shutdown().begin();
        }
        let next_leftover = quic.discard_leftovers(now, self.shared.server.limits.client.body_timeout);
        Ok(next_head.into_iter().chain(next_leftover).chain(self.advance_shutdown(now)).min())
    }

    fn handle_stream_event(&mut self, event: &StreamEvent) -> Result<(), Ending> {
        let quic = &self.driver.quic;
        let control_error = |error| Ending::of_error(error, Flood::ControlFrames);
        let is_cancelled = match *event {
            StreamEvent::Opened { dir: Dir::Bi } => return self.accept_requests(),
            StreamEvent::Opened { dir: Dir::Uni } => {
                while let Some(id) = quic.accept(Dir::Uni) {
                    self.floods.count_unidirectional_stream(self.monitor.second())?;
                    self.control.accept(&mut quic.state(), id).map_err(control_error)?;
                }
                false
            }
            StreamEvent::Readable { id } if id.dir() == Dir::Uni => {
                return self.control.read(&mut quic.state(), id).map_err(control_error);
            }
            StreamEvent::Stopped { id, .. } if id.dir() == Dir::Uni => {
                return Err(Ending::new(Code::CLOSED_CRITICAL_STREAM, "the control stream was stopped"));
            }
            StreamEvent::Readable { id } => quic.handle_readable(id),
            StreamEvent::Stopped { id, error_code } => quic.handle_stopped(id, error_code),
            StreamEvent::Writable { id } => {
                quic.handle_writable(id);
                false
            }
            StreamEvent::Finished { .. } | StreamEvent::Available { .. } => false,
        };
        if is_cancelled {
            self.floods.count_cancellation(self.monitor.second())?;
        }
        Ok(())
    }

    fn accept_requests(&mut self) -> Result<(), Ending> {
        let quic = &self.driver.quic;
        let head_bytes_max = self.shared.server.limits.client.header_bytes_max as usize;
        while let Some(id) = quic.accept(Dir::Bi) {
            if let Stage::Finishing | Stage::Lingering = self.stage {
                quic.reset(id, Code::REQUEST_REJECTED);
                self.floods.count_cancellation(self.monitor.second())?;
            } else {
                self.next_stream_id = u64::from(id) + 4;
                let input = RequestInput::new(RequestStream::open(quic, id), head_bytes_max);
                self.heads.push(PendingHead::new(input));
            }
        }
        Ok(())
    }

    /// Handles the requests whose heads have arrived. Returns the next deadline of the others.
    fn read_heads(&mut self, now: Instant) -> Result<Option<Instant>, Ending> {
        // Rules depend on the client's address, so requests wait until a new one is proven or given up.
        if self.driver.is_moving() {
            return Ok(None);
        }
        let timeout = self.shared.server.limits.client.header_timeout;
        let mut heads = std::mem::take(&mut self.heads);
        let mut waiting = Vec::new();
        for mut pending in heads.drain(..) {
            match pending.poll(now, timeout) {
                Poll::Ready(Ok(head)) => self.handle_request(head, pending.input),
                Poll::Ready(Err(error)) => self.handle_failed_head(&error, pending.input)?,
                Poll::Pending => waiting.push(pending),
            }
        }
        heads.shrink_to(HEADS_KEPT);
        heads.append(&mut waiting);
        self.heads = heads;
        Ok(self.heads.iter().filter_map(PendingHead::deadline).min())
    }

    /// Handles one request in a separate task.
    fn handle_request(&mut self, head: RequestHead, mut input: RequestInput) {
        let server = &self.shared.server;
        let RequestHead { method, target, protocol, headers, content_length } = head;
        let is_head = method == Method::HEAD;
        if !headers::has_at_most_headers(&headers, server.limits.client.headers_max as usize) {
            return self.refuse_too_large(input);
        }
        let reads_while_sending = || {
            method == Method::CONNECT
                || headers.contains("expect")
                || content_length.is_none() && is_call(&headers)
        };
        if !input.is_end_stream() && !reads_while_sending() {
            input.let_finish();
        }
        let output = Output(Rc::clone(input.stream()));
        let informational = InformationalWriter::Http3(Rc::clone(input.stream()));
        input.count_as_upload();
        let ((body, upload), input) = if method == Method::CONNECT {
            ((Upload::empty(), None), Some(Box::new(input)))
        } else {
            let continue_writer = headers.contains("expect").then(|| informational.clone());
            (Upload::http3(input, &headers, content_length, continue_writer), None)
        };
        let client = Client { informational: Some(informational), ..self.client.clone() };
        let protocol = protocol.as_deref().map(Into::into);
        let request = Box::new(ClientRequest { method, target, version: VERSION, headers, protocol, body });
        let response_future = Some(Rc::clone(&server.handler).handle(request, &client));
        let info = RequestInfo { version: VERSION, is_head, remainder: None };
        let response = PendingResponse::new(response_future, self.monitor.begin(false), info);
        let timeouts = self.stream_timeouts();
        // Boxed, because the runtime moves a spawned future several times.
        let responding = pinned_in_place(|| respond(response, output, input, upload, timeouts));
        task::spawn_detached("client stream", responding);
        if server.handler.sheds_connection(&mut self.cordoned_since) {
            self.monitor.shutdown().begin();
        }
    }

    #[cold]
    fn handle_failed_head(&mut self, error: &HeadError, input: RequestInput) -> Result<(), Flood> {
        match *error {
            HeadError::Input(InputError::Invalid(error)) if error.is_too_large() => {
                self.refuse_too_large(input);
            }
            HeadError::Input(InputError::Invalid(error)) => input.stream().reject(error),
            HeadError::Input(InputError::Reset) => self.floods.count_cancellation(self.monitor.second())?,
            HeadError::Input(InputError::Failed) => {}
            HeadError::Timeout => {
                self.shared.server.handler.refused(&self.client, VERSION, Reason::RequestTimeout);
                input.stream().abandon(Code::REQUEST_INCOMPLETE);
            }
        }
        Ok(())
    }

    #[cold]
    fn refuse_too_large(&self, mut input: RequestInput) {
        input.let_finish();
        self.shared.server.handler.refused(&self.client, VERSION, Reason::HeadersTooLarge);
        let info = RequestInfo { version: VERSION, is_head: false, remainder: None };
        let no_response = None::<std::future::Pending<Response<ResponseBody>>>;
        let response = PendingResponse::new(no_response, self.monitor.begin(false), info);
        let output = Output(Rc::clone(input.stream()));
        task::spawn_detached("client stream", respond(response, output, None, None, self.stream_timeouts()));
    }

    fn stream_timeouts(&self) -> StreamTimeouts {
        let limits = &self.shared.server.limits.client;
        StreamTimeouts { body: limits.body_timeout, upgrade: limits.upgrade_timeout }
    }

    /// Applies the address that the client has just proven to further requests, and to the connection.
    #[cold]
    fn follow_client(&mut self) -> Result<(), Ending> {
        self.client.address = self.driver.address();
        if self.shared.is_load_balancer(self.client.address) {
            return Err(Ending::new(Code::VERSION_FALLBACK, "use TCP"));
        }
        // A client cannot prolong its time by moving on.
        if !self.monitor.shutdown().has_started() {
            self.watch_residency();
        }
        Ok(())
    }

    pub(super) fn goaway_delay(&self) -> Duration {
        self.shared.server.goaway_delay(&self.client)
    }

    fn watch_residency(&mut self) {
        let closing = self.monitor.shutdown().clone();
        let misplaced = Rc::clone(&self.shared.server).close_when_due(self.client.clone(), closing);
        let quic = Rc::clone(&self.driver.quic);
        self.residency = Some(task::spawn("client residency", async move {
            misplaced.await;
            quic.close(Code::NO_ERROR, "this node no longer serves the host");
        }));
    }

    /// Returns when the next step is due.
    fn advance_shutdown(&mut self, now: Instant) -> Option<Instant> {
        let mut deadline = None;
        if let Stage::Announced { until, .. } = self.stage {
            if now < until {
                return Some(until);
            }
            self.control.queue_goaway(self.next_stream_id);
            self.stage = Stage::Finishing;
            let last_head = now + self.shared.server.limits.client.header_timeout;
            self.heads.iter_mut().for_each(|pending| pending.expect_by(last_head));
            deadline = Some(last_head);
        }
        if matches!(self.stage, Stage::Finishing) && self.driver.quic.is_idle() {
            self.monitor.start_goaway();
            self.stage = Stage::Lingering;
        }
        deadline
    }
}

impl Ending {
    pub(super) const fn new(code: Code, reason: &'static str) -> Self {
        Self { code, reason, flood: None }
    }

    /// `flood` is counted if the error is one of too many useless frames.
    fn of_error(error: http3::Error, flood: Flood) -> Self {
        tracing::debug!(%error, "client violated HTTP/3");
        let flood = (error.code == Code::EXCESSIVE_LOAD).then_some(flood);
        Self { code: error.code, reason: error.reason, flood }
    }
}

impl From<Flood> for Ending {
    fn from(flood: Flood) -> Self {
        tracing::debug!(%flood, "client connection ended");
        Self { code: Code::EXCESSIVE_LOAD, reason: flood.label(), flood: Some(flood) }
    }
}

const VERSION: Version = Version::HTTP_3;
/// The longest time for which a distant client delays the second GOAWAY.
const GOAWAY_DELAY_MAX: Duration = Duration::from_secs(2);
/// The capacity for pending heads that a connection keeps.
const HEADS_KEPT: usize = 8;
