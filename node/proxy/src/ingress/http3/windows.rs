//! Decides how much unread input and unacknowledged output an HTTP/3 connection may have.
//!
//! The library cannot change the window of a stream. The window of the connection also limits the heads of new requests,
//! so it grows by the windows of its uploads: otherwise, one that waits for its backend would block all others.

use std::cell::Cell;
use std::rc::Rc;

use graticule_node_config::config::Http2Limits;
use graticule_node_http::http2_windows::{STREAM_BYTES_MAX, WindowSizes};

use crate::ingress::quic::QuicConnection;

/// The bytes by which the connections of one worker have grown, in each direction at most `bytes_max`.
#[derive(Debug)]
pub(super) struct Budgets {
    input: Rc<Cell<u32>>,
    output: Rc<Cell<u32>>,
    bytes_max: u32,
}

#[derive(Debug)]
pub(super) struct Windows {
    initial: WindowSizes,
    may_grow: bool,
    send_buffer_bytes: u32,
    /// Never shrinks, because credit cannot be revoked.
    input: Grant,
    output: Grant,
    /// The datagrams that have arrived since `input` was considered.
    datagrams: usize,
}

/// A part of a budget, which returns to it when this is dropped.
#[derive(Debug)]
struct Grant {
    used_bytes: Rc<Cell<u32>>,
    used_bytes_max: u32,
    bytes: u32,
}

pub(super) fn initial_sizes(limits: &Http2Limits) -> WindowSizes {
    let sizes = limits.windows().sizes();
    if may_grow(limits) { WindowSizes { stream_bytes: STREAM_BYTES, ..sizes } } else { sizes }
}

fn may_grow(limits: &Http2Limits) -> bool {
    limits.stream_window_bytes.is_none() && limits.connection_window_bytes.is_none()
}

impl Budgets {
    pub(super) fn new(bytes_max: u32) -> Self {
        Self { input: Rc::default(), output: Rc::default(), bytes_max }
    }
}

impl Windows {
    pub(super) fn new(limits: &Http2Limits, budgets: &Budgets) -> Self {
        Self {
            initial: initial_sizes(limits),
            may_grow: may_grow(limits),
            send_buffer_bytes: limits.send_buffer_bytes_max,
            input: Grant {
                used_bytes: Rc::clone(&budgets.input),
                used_bytes_max: budgets.bytes_max,
                bytes: 0,
            },
            output: Grant {
                used_bytes: Rc::clone(&budgets.output),
                used_bytes_max: budgets.bytes_max,
                bytes: 0,
            },
            datagrams: 0,
        }
    }

    /// Adapts the windows of a connection that has just received `datagrams`.
    #[inline]
    pub(super) fn update(&mut self, quic: &QuicConnection, datagrams: usize) {
        self.datagrams += datagrams;
        if self.datagrams >= DATAGRAMS_PER_UPDATE && self.may_grow {
            self.datagrams = 0;
            // The library returns credit in eighths of the window, for which the extra quarter leaves room.
            if self.input.grow(quic.uploads.get().min(UPLOADS_MAX) * (STREAM_BYTES + STREAM_BYTES / 4)) {
                quic.state().set_receive_window((self.initial.connection_bytes + self.input.bytes).into());
            }
        }
        if quic.was_blocked.take() {
            // What was acknowledged after a lost packet stays in memory for another round trip.
            let in_flight_bytes = quic.state().congestion_state().window().saturating_mul(2);
            self.output.grow(in_flight_bytes.min(STREAM_BYTES_MAX.into()) as u32);
        } else if self.output.bytes > 0 && !quic.is_sending() {
            self.output.release();
        } else {
            return;
        }
        quic.state().set_send_window((self.send_buffer_bytes + self.output.bytes).into());
    }

    /// Returns whether the connection should be closed, because it holds growth that it does not need while the budget is
    /// scarce.
    #[inline]
    pub(super) fn should_close(&self, quic: &QuicConnection) -> bool {
        self.input.bytes > 0
            && quic.uploads.get() == 0
            && self.input.used_bytes.get() > self.input.used_bytes_max / 2
    }
}

impl Grant {
    /// Takes at most half of what the others have left, so that later ones can grow, too. Returns whether it has grown.
    fn grow(&mut self, wanted_bytes: u32) -> bool {
        let others_bytes = self.used_bytes.get() - self.bytes;
        let bytes = wanted_bytes.min((self.used_bytes_max - others_bytes) / 2);
        let grows = bytes > self.bytes;
        if grows {
            self.bytes = bytes;
            self.used_bytes.set(others_bytes + bytes);
        }
        grows
    }

    fn release(&mut self) {
        self.used_bytes.set(self.used_bytes.get() - std::mem::take(&mut self.bytes));
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.release();
    }
}

/// The window of a stream unless one is configured: 20 MB/s at a round trip of 100 ms.
const STREAM_BYTES: u32 = 2 << 20;
/// The number of uploads for which the window of a connection grows.
const UPLOADS_MAX: u32 = 16;
/// Far fewer than fill the initial window, and more than short uploads have.
const DATAGRAMS_PER_UPDATE: usize = 128;

#[cfg(test)]
mod tests {
    use graticule_node_http::http2_windows::GROWTH_BYTES_MAX;

    use super::*;

    #[test]
    fn many_connections_stay_within_the_budget_and_return_it() {
        let used_bytes = Rc::new(Cell::new(0));
        let grown = |_| {
            let mut grant =
                Grant { used_bytes: Rc::clone(&used_bytes), used_bytes_max: GROWTH_BYTES_MAX, bytes: 0 };
            grant.grow(40 << 20);
            grant
        };
        let mut all: Vec<_> = (0..10_000).map(grown).collect();
        assert_eq!(all.iter().map(|grant| grant.bytes).sum::<u32>(), used_bytes.get());
        assert!(used_bytes.get() <= GROWTH_BYTES_MAX);
        assert_eq!((all[0].bytes, all[9_999].bytes), (40 << 20, 0));
        assert!(!all[0].grow(1), "a grant does not shrink");
        all.clear();
        assert_eq!(used_bytes.get(), 0);
    }
}
