//! Sends a request through a tunnel, and waits for the head of the response.
//!
//! A missing `accepted` does not show that the peer lacks the request. So once a request whose method is not idempotent has
//! been written, it counts as processed unless the peer proves otherwise. One with an `Idempotency-Key` waits as long as any
//! other, because a backend rejects a repeat while it still processes the first attempt.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_link::tunnel::{
    FrameReader, FrameWriter, ReadError, Session, ShutdownReason, WatchedBody,
};
use graticule_node_mesh::framing::{
    BodyLength, FramingError, HeadForm, RequestHeadRef, ResponseDecoder, ResponseFrame, ResponseHead,
    ResponseProtocol, StreamKind,
};
use graticule_node_mesh::mesh::SUSPECT_WAIT_MAX;
use graticule_node_policy::gate::ask::ApprovalCookies;
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::retry::{Failure, Replay};
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::{Clock, World};
use http::StatusCode;
use quinn::{StreamId, WriteError};
use tokio::time::{Instant, sleep, timeout};

use super::tunnels::{Tunnel, TunnelGuard};
use super::{TunnelBody, seal, upload};
use crate::body::{ReplayRetention, RequestBody};
use crate::informational::{InformationalResponse, InformationalSender};
use crate::message::Response;
use crate::time_limit::within;

/// A request to send through a tunnel.
#[derive(Debug)]
pub struct TunnelRequest<'a, M> {
    pub head: RequestHeadRef<'a>,
    pub body: &'a RequestBody,
    /// Returns whether the request could and should be sent elsewhere if this peer does not respond.
    pub may_leave: M,
    /// Whether a repeat would fail although the method is safe. Then it waits for a stalled peer as if that had accepted it.
    pub works_once: bool,
    /// Is set if an idempotent request leaves a peer without a response or a refusal, and its failure counts as
    /// unprocessed although a backend may have it.
    pub is_unanswered: &'a Cell<bool>,
    /// How long the request waits for a free stream in the tunnel.
    pub open_timeout: Duration,
    /// The client that sent it.
    pub client: ClientKey,
    /// Receives the backend's informational responses, if they are passed on.
    pub informational: Option<&'a InformationalSender>,
    /// Receives the cookies of an authorizer's approval, which the peer sends ahead with status 100.
    pub cookies: Option<&'a RefCell<ApprovalCookies>>,
}

impl<M: Fn() -> bool> TunnelRequest<'_, M> {
    /// Returns whether the request can be sent elsewhere at once, whatever this peer is doing with it.
    fn can_be_repeated_elsewhere(&self) -> bool {
        self.body.replay(self.head.method.is_idempotent()) == Replay::Always && (self.may_leave)()
    }
}

/// Sends a request and waits for the head of its response.
///
/// `suspect` is called with the time of sending if the peer does not send `accepted` in time.
pub async fn send<M: Fn() -> bool>(
    world: &World,
    tunnel: &Rc<Tunnel>,
    request: TunnelRequest<'_, M>,
    suspect: impl Fn(Moment),
) -> Result<Response<Box<TunnelBody>>, Failure> {
    let mut guard = tunnel.enter();
    let session = session(tunnel, &request.may_leave, request.open_timeout).await?;
    guard.hold(&session);
    let mut opening = FrameWriter::buffer();
    opening.extend_from_slice(&StreamKind::Request.preface());
    let encoded =
        HeadForm::encode_fastest(request.head.headers, |form| request.head.encode(form, &mut opening));
    encoded.map_err(|error| {
        let is_large = matches!(error, FramingError::TooLarge(_));
        Failure::not_sent(if is_large { Reason::HeadersTooLarge } else { Reason::BadRequest })
    })?;
    let (sender, receiver) = match within(request.open_timeout, session.connection().open_bi()).await {
        Some(streams) => streams.map_err(|_| UNSENT)?,
        None => return Err(Failure::not_sent(Reason::Overloaded)),
    };
    let sent = world.clock.now();
    let mut writer = FrameWriter::new(Rc::clone(&session), sender, opening);
    writer.set_length(if request.head.upgrade { BodyLength::Unknown } else { request.head.body });
    let uploading = start_upload(request.head.tenant, request.body, writer).await.map_err(|_| UNSENT)?;
    let stream = receiver.id();
    let reader = FrameReader::new(receiver, ResponseDecoder::new(request.head.upgrade));
    let client = request.client;
    let mut exchange = Exchange { tunnel, session: &session, stream, request, reader };
    exchange.accepted(&*world.clock, || suspect(sent)).await?;
    let accepted = world.clock.now();
    tunnel.answered(sent, accepted);
    session.received();
    let head = exchange.head().await?;
    Ok(tunnel_response(head, client, &session, exchange.reader, accepted, (guard, uploading)))
}

/// Returns the tunnel's session. Waits for a connection that is being made only if the request can go nowhere
/// else: the control side has reached the peer, and each worker's own tunnel follows a round trip later.
pub(crate) async fn session(
    tunnel: &Tunnel,
    may_leave: impl Fn() -> bool,
    open_timeout: Duration,
) -> Result<Rc<Session>, Failure> {
    match tunnel.session() {
        Some(session) => Ok(session),
        None if may_leave() => Err(UNSENT),
        None => within(open_timeout, tunnel.connected()).await.ok_or(UNSENT),
    }
}

/// Sends the head at once, with the end of the request if there is no body. A task sends the body.
async fn start_upload(
    tenant: &TenantId,
    body: &RequestBody,
    mut writer: FrameWriter,
) -> Result<Option<Task>, WriteError> {
    let Some(body) = body.reader(ReplayRetention::UntilAccepted).filter(|_| !body.is_empty()) else {
        writer.finish().await?;
        return Ok(None);
    };
    writer.flush().await?;
    Ok(Some(task::spawn("upload", upload::send(tenant.clone(), body, writer))))
}

type FirstFrame = Result<Option<ResponseFrame>, ReadError>;

struct Exchange<'a, M> {
    tunnel: &'a Tunnel,
    session: &'a Rc<Session>,
    stream: StreamId,
    request: TunnelRequest<'a, M>,
    reader: FrameReader<ResponseProtocol>,
}

impl<M: Fn() -> bool> Exchange<'_, M> {
    /// Waits for `accepted`.
    async fn accepted(&mut self, clock: &dyn Clock, suspect: impl Fn()) -> Result<(), Failure> {
        let limit = self.tunnel.acceptance_timeout();
        let frame = if let Some(frame) = self.tunnel.timers().within(limit, self.reader.next()).await {
            frame
        } else {
            suspect();
            // Boxed, because they would enlarge the future of every request.
            if self.request.head.method.is_idempotent() {
                Box::pin(self.late_frame(clock))
                    .await
                    .inspect_err(|_| self.request.is_unanswered.set(true))?
            } else {
                Box::pin(self.late_frame_of_write()).await?
            }
        };
        match frame {
            Ok(Some(ResponseFrame::Accepted)) => {
                self.request.body.accept();
                Ok(())
            }
            Ok(Some(ResponseFrame::Refused(reason))) => {
                Err(Failure::unprocessed(self.exact_reason(reason).await))
            }
            Err(error) if error.is_after_accepted() => Err(Failure::sent(Reason::BackendFailed)),
            Err(error) if error.is_before_accepted() => Err(UNSENT),
            _ if self.request.head.method.is_idempotent() => {
                self.request.is_unanswered.set(true);
                Err(UNSENT)
            }
            Err(error) if error.is_tunnel_lost() => Err(Box::pin(self.failure_of_lost_write()).await),
            Ok(_) | Err(_) => Err(LOST),
        }
    }

    /// Waits for the late first frame of a request whose method is not idempotent. It stays on its stream, because the peer
    /// may have it, and QUIC delivers it once if the peer or the path recovers.
    async fn late_frame_of_write(&mut self) -> Result<FirstFrame, Failure> {
        let Self { tunnel, session, stream, reader, .. } = self;
        let mut proof = pin!(seal::is_unprocessed(tunnel, session, *stream));
        tokio::select! {
            biased;
            frame = reader.next() => Ok(frame),
            true = &mut proof => Err(REPLACED),
            failure = patience_ended(tunnel, session) => Err(failure),
        }
    }

    /// Returns the failure of a request whose method is not idempotent, and whose tunnel has ended before `accepted`.
    async fn failure_of_lost_write(&self) -> Failure {
        let connection = self.session.connection();
        if ShutdownReason::of(connection).is_some() {
            return match ShutdownReason::unprocessed_from(connection) {
                Some(first) if self.stream.index() >= first => Failure::unprocessed(Reason::Draining),
                _ => LOST,
            };
        }
        let proof = timeout(PROOF_TIMEOUT, seal::is_unprocessed(self.tunnel, self.session, self.stream));
        if proof.await == Ok(true) { REPLACED } else { LOST }
    }

    /// Waits for the late first frame of an idempotent request. Fails if it should go elsewhere or through a newer tunnel, or
    /// if it has no alternative and the peer is given up.
    async fn late_frame(&mut self, clock: &dyn Clock) -> Result<FirstFrame, Failure> {
        let timed_out = Failure::not_sent(Reason::TunnelTimeout);
        if self.request.body.replay(true) != Replay::Always {
            return self.late_frame_of_upload(clock).await.ok_or(timed_out);
        }
        if (self.request.may_leave)() {
            return Err(timed_out);
        }
        tokio::select! {
            biased;
            frame = self.reader.next() => Ok(frame),
            _ = self.tunnel.successor_of(self.session) => Err(REPLACED),
            () = self.tunnel.given_up(clock), if !self.request.works_once => Err(timed_out),
            _ = leave(self.tunnel, self.session, &self.request), if self.request.head.method.is_safe() => Err(timed_out),
        }
    }

    /// Like [`late_frame`](Self::late_frame), for a long body, which is costly to send again. It leaves only if the peer has
    /// been silent for long enough to be dead, or takes far too long.
    async fn late_frame_of_upload(&mut self, clock: &dyn Clock) -> Option<FirstFrame> {
        let began = Instant::now();
        let received =
            |tunnel: &Tunnel| tunnel.connection().map(|connection| connection.stats().udp_rx.datagrams);
        loop {
            let before = received(self.tunnel);
            if let Ok(frame) = timeout(SILENCE_MIN, self.reader.next()).await {
                return Some(frame);
            }
            let is_silent = self.tunnel.is_suspect() && received(self.tunnel) == before;
            let gives_up = if (self.request.may_leave)() {
                is_silent || began.elapsed() >= LATE_FRAME_TIMEOUT
            } else {
                is_silent && self.tunnel.is_given_up(clock.now()) || began.elapsed() >= SUSPECT_WAIT_MAX
            };
            if gives_up {
                return None;
            }
        }
    }

    /// Returns the exact reason of a refusal. A node of 0.5.0 may send one of [`SUBSTITUTE_REASONS`] first, and the exact
    /// one in its next frame. That frame, or the end of the stream, arrives with the refusal.
    async fn exact_reason(&mut self, reason: Reason) -> Reason {
        if !SUBSTITUTE_REASONS.contains(&reason) {
            return reason;
        }
        match timeout(self.tunnel.acceptance_timeout(), self.reader.next()).await {
            Ok(Ok(Some(ResponseFrame::ExactReason(Some(exact))))) => exact,
            _ => reason,
        }
    }

    /// Waits for the head of the response. Fails if the request [leaves](leave) a peer that seems to be dead.
    async fn head(&mut self) -> Result<ResponseHead, Failure> {
        loop {
            let frame = tokio::select! {
                biased;
                frame = self.reader.next() => frame,
                failure = leave(self.tunnel, self.session, &self.request) => return Err(failure),
            };
            match frame {
                Ok(Some(ResponseFrame::Head(head))) => return Ok(head),
                Ok(Some(ResponseFrame::Informational(ResponseHead { status, headers, .. }))) => {
                    if status == StatusCode::CONTINUE {
                        if let Some(cookies) = self.request.cookies {
                            cookies.borrow_mut().collect(&headers);
                        }
                    } else if let Some(informational) = self.request.informational {
                        informational.queue_response(InformationalResponse { status, headers });
                    }
                }
                Ok(Some(ResponseFrame::Refused(reason))) => {
                    return Err(Failure::after_acceptance(self.exact_reason(reason).await));
                }
                Err(error @ ReadError::Stream(_)) if !error.is_after_accepted() => {
                    return Err(LOST);
                }
                Ok(_) | Err(_) => return Err(Failure::sent(Reason::BackendFailed)),
            }
        }
    }
}

/// Returns the failure of a request once it should no longer wait for its peer.
async fn leave<M: Fn() -> bool>(
    tunnel: &Tunnel,
    session: &Rc<Session>,
    request: &TunnelRequest<'_, M>,
) -> Failure {
    loop {
        tunnel.interrupted().await;
        // Boxed, because it would enlarge the future of every request.
        if let Some(failure) = Box::pin(leave_during_silence(tunnel, session, request)).await {
            return failure;
        }
    }
}

/// Looks for an alternative until something arrives in `session`, and then returns `None`.
///
/// Any repeatable request leaves a suspect peer. But a dead peer is suspect only until its control tunnel ends, or until it
/// has restarted. Requests with a safe method also leave after that.
async fn leave_during_silence<M: Fn() -> bool>(
    tunnel: &Tunnel,
    session: &Rc<Session>,
    request: &TunnelRequest<'_, M>,
) -> Option<Failure> {
    let received = || session.connection().stats().udp_rx.datagrams;
    let before = received();
    let deadline = Instant::now() + READ_WAIT;
    loop {
        if tunnel.is_suspect() && request.can_be_repeated_elsewhere() {
            return Some(LOST);
        }
        sleep(ALTERNATIVE_CHECK_INTERVAL).await;
        if received() != before {
            return None;
        }
        if !request.head.method.is_safe() || request.body.replay(true) != Replay::Always {
            continue;
        }
        let current = tunnel.session();
        if current.as_ref().is_some_and(|current| !Rc::ptr_eq(current, session)) {
            request.is_unanswered.set(true);
            return Some(REPLACED);
        }
        let is_lost = current.is_none() || !tunnel.is_peer_responsive();
        if is_lost && (request.may_leave)() || Instant::now() >= deadline {
            return Some(LOST);
        }
    }
}

/// Returns the failure of a request that must not be repeated, once it has waited long enough for `accepted`.
async fn patience_ended(tunnel: &Tunnel, session: &Session) -> Failure {
    let received = || session.connection().stats().udp_rx.datagrams;
    let before = received();
    for _ in 0..WRITE_WAITS_MAX {
        sleep(WRITE_WAIT).await;
        if !tunnel.is_peer_responsive() {
            return LOST;
        }
    }
    if received() == before { LOST } else { TIMED_OUT }
}

fn tunnel_response(
    head: ResponseHead,
    client: ClientKey,
    session: &Rc<Session>,
    reader: FrameReader<ResponseProtocol>,
    accepted: Moment,
    guards: (TunnelGuard, Option<Task>),
) -> Response<Box<TunnelBody>> {
    let is_upgrade = head.status == StatusCode::SWITCHING_PROTOCOLS;
    let length = if is_upgrade { BodyLength::Unknown } else { head.body };
    let reader =
        reader.watched_by(guards.0.backlog(), session, WatchedBody { client, length, is_response: true });
    let body = TunnelBody::answer(reader, length, accepted, guards);
    Response::from_parts(head.status, head.headers, Box::new(body))
}

const SUBSTITUTE_REASONS: [Reason; 6] = [
    Reason::NotSupported,
    Reason::BadRequest,
    Reason::HeadersTooLarge,
    Reason::NotPermitted,
    Reason::PolicySkew,
    Reason::TunnelLost,
];
const UNSENT: Failure = Failure::not_sent(Reason::TunnelLost);
const LOST: Failure = Failure::sent(Reason::TunnelLost);
const TIMED_OUT: Failure = Failure::sent(Reason::TunnelTimeout);
/// The request may go to the same peer through its new tunnel: it is idempotent, or the peer has sealed the earlier one.
const REPLACED: Failure = Failure::unprocessed(Reason::TunnelLost);
/// How long a request that must not be repeated waits for a late `accepted` of a silent peer. This covers a short outage
/// or stall, and the change to another path.
const WRITE_WAIT: Duration = SUSPECT_WAIT_MAX;
/// How often it waits that long for a peer that is alive.
const WRITE_WAITS_MAX: u32 = 2;
/// How long it waits for a new tunnel and the peer's proof after its tunnel has ended.
const PROOF_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an accepted request with a safe method waits for a silent peer that nothing can replace. Its client then gets a
/// refusal that invites a retry, before the 10 s after which many give up.
const READ_WAIT: Duration = Duration::from_secs(8);
/// How often a request that waits for a suspect peer looks for an alternative.
const ALTERNATIVE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a suspect peer must send nothing until an idempotent request with a long body is sent
/// elsewhere. Together with the timeout before, this is less than 250 ms for near peers.
const SILENCE_MIN: Duration = Duration::from_millis(80);
/// How long such a request waits for a peer that sends something, but not `accepted`, if it has an alternative.
const LATE_FRAME_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
