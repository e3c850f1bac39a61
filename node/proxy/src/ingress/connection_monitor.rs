//! Tracks what a client connection is waiting for, and since when.
//!
//! Connections with HTTP/1, HTTP/2 and HTTP/3 all use a monitor for their deadlines. The connection's task reports its progress
//! and awaits `expired`, which does not complete while an `Activity` keeps the connection busy with a request.
//!
//! An idle HTTP/1 connection can be parked: it keeps its socket but drops its monitor, and gets a new one when it resumes.
//! A half-closed HTTP/1 client is probed with the first bytes of its response, to detect whether it is gone (see `probe.rs`).

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_http::frame_meter::Flood;
use graticule_node_runtime::ticker::{Alarm, Tick, Ticker, Ticks};

use super::informational::InformationalQueue;
use super::limits::Deadlines;
use super::upgraded_connection::UpgradeTarget;
use crate::shutdown_notice::ShutdownSignal;

/// The state of one connection that determines its deadlines.
#[derive(derive_more::Debug)]
#[debug("ConnectionMonitor {{ phase: {phase:?}, .. }}")]
pub(super) struct ConnectionMonitor {
    alarm: Alarm,
    deadlines: Deadlines,
    shutdown: ShutdownSignal,
    /// Whether the first byte on an idle connection begins a request head. This is so only in HTTP/1.
    heads: Cell<bool>,
    phase: Cell<Phase>,
    /// When the connection was accepted, until its first deadline is set.
    accepted_at: Cell<Option<Tick>>,
    /// When the last request ended.
    idle_since: Cell<Tick>,
    /// Whether the client ended its last idle time so soon that parking was not worth its cost.
    is_frequent: Cell<bool>,
    requests: Cell<u32>,
    /// Whether the request's body is still being read.
    is_uploading: Cell<bool>,
    /// Whether the current request has taken longer than a tick.
    is_response_late: Cell<bool>,
    /// Whether anything has been written since the last request began.
    response_started: Cell<bool>,
    /// Whether the client announced that no request follows the current one.
    is_last: Cell<bool>,
    /// Whether the connection closes while the client may still be sending the request.
    closes_during_upload: Cell<bool>,
    /// The second in which bytes were last read.
    last_read: Cell<u32>,
    informational: InformationalQueue,
    /// The flood of frames for which the client is disconnected.
    flood: Cell<Option<Flood>>,
    /// Whether GOAWAY is sent to the HTTP/2 client without an error.
    goaway_sent: Cell<bool>,
    /// Whether the connection had no request when GOAWAY was sent, so that the client gets only a short
    /// time to close.
    goaway_while_idle: Cell<bool>,
    /// The upstream side of an upgrade, until the connection is handed over to it.
    takeover: Cell<Option<UpgradeTarget>>,
}

/// What a connection is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The first bytes.
    Opening,
    /// The client's SETTINGS frame, the first after the HTTP/2 preface.
    Settings,
    /// A request, or that the client reads the rest of a response.
    Idle,
    /// The rest of a request head.
    Head,
    /// The response to a request.
    Busy,
}

/// Keeps a connection busy with a request until this is dropped.
#[derive(Debug)]
pub(super) struct Activity(Rc<ConnectionMonitor>);

impl ConnectionMonitor {
    /// Creates a monitor for one stage of a connection: when it is accepted, after a TLS or QUIC handshake, and when it resumes
    /// after being parked. After a handshake, `shutdown` is the connection's own signal, which can begin without that of the node.
    pub(super) fn new(ticker: &Ticker, deadlines: Deadlines, shutdown: ShutdownSignal) -> Rc<Self> {
        let alarm = ticker.alarm();
        Rc::new(Self {
            alarm,
            deadlines,
            shutdown,
            heads: Cell::default(),
            phase: Cell::new(Phase::Opening),
            accepted_at: Cell::default(),
            idle_since: Cell::default(),
            is_frequent: Cell::default(),
            requests: Cell::default(),
            is_uploading: Cell::default(),
            is_response_late: Cell::default(),
            response_started: Cell::default(),
            is_last: Cell::default(),
            closes_during_upload: Cell::default(),
            last_read: Cell::default(),
            informational: InformationalQueue::default(),
            flood: Cell::default(),
            goaway_sent: Cell::default(),
            goaway_while_idle: Cell::default(),
            takeover: Cell::default(),
        })
    }

    /// Returns the signal after which the connection takes no further requests.
    pub(super) fn shutdown(&self) -> &ShutdownSignal {
        &self.shutdown
    }

    pub(super) fn count_first_deadline_from(&self, accepted_at: Tick) {
        self.accepted_at.set(Some(accepted_at));
    }

    fn await_opening(&self, span: Ticks) {
        self.alarm.set_at(self.accepted_at.take().unwrap_or(self.alarm.now()) + span);
    }

    pub(super) fn await_proxy_header(&self) {
        self.await_opening(self.deadlines.proxy);
    }

    pub(super) fn await_handshake(&self) {
        self.await_opening(self.deadlines.handshake);
    }

    /// Starts waiting for the first bytes.
    pub(super) fn sniff(&self) {
        self.await_opening(self.deadlines.sniff);
    }

    /// Starts waiting for HTTP/1 requests.
    pub(super) fn open(&self) {
        self.heads.set(true);
        self.rest();
    }

    /// Continues to wait for HTTP/1 requests on a connection that was parked.
    pub(super) fn resume(&self, idle_since: Tick) {
        self.heads.set(true);
        self.phase.set(Phase::Idle);
        self.idle_since.set(idle_since);
        self.is_frequent.set(self.alarm.now() < idle_since + self.deadlines.pause);
        self.stay_idle();
    }

    /// Lets an idle HTTP/1 connection [expire](Self::expired) after another pause, or at its idle timeout.
    pub(super) fn stay_idle(&self) {
        let timeout = self.idle_since.get() + self.deadlines.idle;
        self.alarm.set_at(timeout.min(self.alarm.now() + self.deadlines.pause));
    }

    pub(super) fn idle_since(&self) -> Tick {
        self.idle_since.get()
    }

    pub(super) fn is_idle_too_long(&self) -> bool {
        self.alarm.now() >= self.idle_since.get() + self.deadlines.idle
    }

    /// Returns whether an HTTP/1 connection is parked only after a pause, and not as soon as it is idle.
    pub(super) fn is_frequent(&self) -> bool {
        self.is_frequent.get()
    }

    pub(super) fn await_preface(&self) {
        self.alarm.set(self.deadlines.sniff.min(self.deadlines.idle));
    }

    /// Starts waiting for the client's SETTINGS frame, which has to arrive before the deadline of the
    /// preface.
    pub(super) fn await_settings(&self) {
        self.phase.set(Phase::Settings);
    }

    /// Completes when the client exceeds the current deadline, and returns what the connection was
    /// waiting for. The next deadline is that of an idle connection. An idle HTTP/1 connection expires
    /// after a pause, so that it can be parked.
    pub(super) async fn expired(&self) -> Phase {
        self.alarm.due().await;
        while self.phase.get() == Phase::Busy {
            self.is_response_late.set(true);
            // The task is polled again, and checks the client.
            tokio::task::yield_now().await;
            self.alarm.due().await;
        }
        self.alarm.set(self.deadlines.idle);
        self.phase.get()
    }

    /// Returns whether the connection must be flushed while the response is being prepared: to write
    /// informational responses, or to detect that the client disconnects. Most responses are ready before
    /// it is worth the time to check for that.
    pub(super) fn needs_flush(&self) -> bool {
        self.is_response_late.get() || self.informational.is_waiting()
    }

    /// Returns whether the body of an HTTP/1 request is being read.
    pub(super) fn is_uploading(&self) -> bool {
        self.is_uploading.get()
    }

    /// Records bytes that were read from the client.
    pub(super) fn has_read(&self, bytes: &[u8]) {
        match self.phase.get() {
            // Empty lines before a request are ignored (RFC 9112, section 2.2).
            Phase::Idle if self.heads.get() && !bytes.iter().all(|byte| b"\r\n".contains(byte)) => {
                self.phase.set(Phase::Head);
                self.alarm.set(self.deadlines.head);
            }
            Phase::Settings => self.rest(),
            _ => {}
        }
        self.last_read.set(self.second());
    }

    /// Records that bytes were written: a client that reads the end of a response slowly is not idle.
    pub(super) fn has_written(&self, bytes: usize) {
        self.response_started.set(true);
        // An HTTP/2 client that only sends PING or SETTINGS is idle, although it gets an
        // acknowledgement.
        let is_response = self.heads.get() || bytes > ACKNOWLEDGEMENT_BYTES_MAX;
        if self.phase.get() == Phase::Idle && is_response && !self.goaway_while_idle.get() {
            self.alarm.set(self.deadlines.idle);
        }
    }

    /// Returns how long a half-closed client is assumed to wait for its response before it is probed, or
    /// `None` unless nothing is read or written until the response is ready. The delay is longer for a
    /// client that announced its last request, because it is expected to close its sending side.
    pub(super) fn probe_delay(&self) -> Option<Duration> {
        let awaits = self.phase.get() == Phase::Busy && self.heads.get();
        let is_quiet = awaits && !self.is_uploading.get() && !self.response_started.get();
        is_quiet.then(|| if self.is_last.get() { LAST_REQUEST_PROBE_DELAY } else { PROBE_DELAY })
    }

    /// Returns whether the client announced that no request follows the current one.
    pub(super) fn is_last_request(&self) -> bool {
        self.is_last.get()
    }

    /// Records whether the body of an HTTP/1 request is being read.
    pub(super) fn set_uploading(&self, is_uploading: bool) {
        self.is_uploading.set(is_uploading);
    }

    /// Returns the second in which bytes were last read.
    pub(super) fn last_read(&self) -> u32 {
        self.last_read.get()
    }

    /// Records the start of a request. `is_last` means that the client announced that no other follows.
    pub(super) fn begin(self: &Rc<Self>, is_last: bool) -> Activity {
        self.phase.set(Phase::Busy);
        if self.heads.get() {
            self.alarm.set(Ticks::ONE);
        } else {
            self.alarm.clear();
        }
        self.is_response_late.set(false);
        self.response_started.set(false);
        self.is_last.set(is_last);
        self.goaway_while_idle.set(false);
        self.hold()
    }

    fn hold(self: &Rc<Self>) -> Activity {
        self.requests.set(self.requests.get() + 1);
        Activity(Rc::clone(self))
    }

    /// Records the flood of frames for which the client is disconnected.
    pub(super) fn record_flood(&self, flood: Flood) {
        self.flood.set(Some(flood));
    }

    /// Returns the flood of frames for which the client is disconnected.
    pub(super) fn flood(&self) -> Option<Flood> {
        self.flood.get()
    }

    /// Records that GOAWAY is sent. A client without an open request gets a short time to close; any
    /// other gets the idle timeout after its last response.
    pub(super) fn start_goaway(&self) {
        self.goaway_sent.set(true);
        if self.requests.get() == 0 {
            self.goaway_while_idle.set(true);
            self.alarm.set(self.deadlines.linger);
        }
    }

    pub(super) fn has_sent_goaway(&self) -> bool {
        self.goaway_sent.get()
    }

    /// Returns the informational responses that wait to be sent.
    pub(super) fn informational(&self) -> &InformationalQueue {
        &self.informational
    }

    /// Sets the upstream side of an upgrade, which takes effect when HTTP has ended on the connection.
    pub(super) fn set_upgrade_target(&self, takeover: UpgradeTarget) {
        self.takeover.set(Some(takeover));
    }

    /// Takes the upstream side of an upgrade, if there is one.
    pub(super) fn take_upgrade_target(&self) -> Option<UpgradeTarget> {
        self.takeover.take()
    }

    /// Records that the connection carries another protocol from now on, and keeps it busy until the
    /// result is dropped.
    pub(super) fn upgrade(self: &Rc<Self>) -> Activity {
        self.heads.set(false);
        self.begin(true)
    }

    /// Records that the connection closes after the response, although the client may still be sending
    /// the request.
    pub(super) fn set_closes_during_upload(&self) {
        self.closes_during_upload.set(true);
    }

    /// Returns whether the connection closes while the client may still be sending the request.
    pub(super) fn closes_during_upload(&self) -> bool {
        self.closes_during_upload.get()
    }

    /// Returns the current second of a coarse clock.
    pub(super) fn second(&self) -> u32 {
        self.alarm.second()
    }

    fn rest(&self) {
        self.phase.set(Phase::Idle);
        self.idle_since.set(self.alarm.now());
        self.alarm.set(if self.heads.get() { self.deadlines.pause } else { self.deadlines.idle });
    }
}

impl Activity {
    pub(super) fn monitor(&self) -> &ConnectionMonitor {
        &self.0
    }

    /// Returns a second activity of the same connection, which stays busy until both are dropped.
    pub(super) fn share(&self) -> Self {
        self.0.hold()
    }

    /// Returns whether the connection is closing, so that this is its last request.
    pub(super) fn is_last(&self) -> bool {
        self.0.shutdown.has_started()
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        let requests = self.0.requests.get() - 1;
        self.0.requests.set(requests);
        if requests == 0 {
            self.0.rest();
        }
    }
}

/// Writes of up to this length on an idle HTTP/2 connection count as acknowledgements, which have 9 or
/// 17 bytes each.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 128;
/// How long a half-closed client is assumed to wait for its response before it is probed. This begins when
/// the response is late, so the first probe is sent up to 1.2 s after the request.
const PROBE_DELAY: Duration = Duration::from_secs(1);
/// Like [`PROBE_DELAY`], for a client that announced that no other request follows.
const LAST_REQUEST_PROBE_DELAY: Duration = Duration::from_millis(2_800);
