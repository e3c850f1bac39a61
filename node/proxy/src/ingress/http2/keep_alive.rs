//! Detects HTTP/2 clients that no longer respond, by sending PING frames on idle connections.

use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use graticule_node_config::config::Http2Limits;
use graticule_node_runtime::ticker::{Alarm, Ticks};
use h2::{Ping, PingPong};

use crate::ingress::connection_monitor::ConnectionMonitor;

/// How long a connection is idle before a PING is sent, and how long the client then has to respond.
#[derive(Debug, Clone, Copy)]
pub(in crate::ingress) struct PingTimes {
    interval: Duration,
    timeout: Duration,
}

impl PingTimes {
    pub(in crate::ingress) fn of(limits: &Http2Limits) -> Self {
        Self { interval: limits.ping_interval, timeout: limits.ping_timeout }
    }
}

/// Sends a PING when nothing has been read for the configured interval. Any bytes that are read
/// afterwards prove that the client is alive.
pub(in crate::ingress) struct KeepAlive {
    monitor: Rc<ConnectionMonitor>,
    times: PingTimes,
    alarm: Alarm,
    pings: Option<PingPong>,
    /// The second in which an outstanding PING was sent. Cleared when its deadline is checked.
    pinged_at: Option<u32>,
}

impl KeepAlive {
    /// Starts the keep-alive of a connection whose reads are recorded in `monitor`.
    pub(in crate::ingress) fn new(
        monitor: &Rc<ConnectionMonitor>,
        times: PingTimes,
        alarm: Alarm,
        pings: Option<PingPong>,
    ) -> Self {
        alarm.set(Ticks::at_least(times.interval));
        Self { monitor: Rc::clone(monitor), times, alarm, pings, pinged_at: None }
    }

    /// Ready when the client has not responded to a PING in time.
    pub(super) fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.alarm.poll_due(cx).is_ready() {
            let last_read = self.monitor.last_read();
            let now = self.monitor.second();
            let idle = Duration::from_secs(now.saturating_sub(last_read).into());
            if self.pinged_at.take().is_some_and(|pinged_at| last_read < pinged_at) {
                return Poll::Ready(());
            }
            if idle < self.times.interval {
                self.alarm.set(Ticks::at_least(self.times.interval.saturating_sub(idle)));
            } else {
                self.send_ping(cx, now);
            }
        }
        Poll::Pending
    }

    fn send_ping(&mut self, cx: &mut Context<'_>, now: u32) {
        let Some(pings) = &mut self.pings else { return };
        // h2 sends another PING only after the PONG to the last one has been read.
        let _ = pings.poll_pong(cx);
        // Sending fails only on a closed connection, which is noticed when the connection is polled.
        if pings.send_ping(Ping::opaque()).is_ok() {
            self.pinged_at = Some(now);
        }
        self.alarm.set(Ticks::at_least(self.times.timeout));
    }
}
