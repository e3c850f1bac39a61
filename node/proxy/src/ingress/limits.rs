//! Limits and timeouts for the clients of one worker.

use std::time::Duration;

use graticule_node_config::config::{self, Http2Limits};
use graticule_node_runtime::ticker::Ticks;
use h2::server;

use super::lingering_close::LINGER_TIMEOUT;
use crate::http2::DATA_FRAME_BUDGET;

/// The limits of one worker's ingress.
#[derive(Debug, Clone, Copy)]
pub struct IngressLimits {
    /// The configured limits, with this worker's share of the connections; further ones wait in the
    /// kernel's queue.
    pub client: config::IngressLimits,
    /// Additional limits for HTTP/2.
    pub http2: Http2Limits,
    /// By how much the windows of all clients may grow, for each protocol and direction.
    pub growth_bytes_max: u32,
}

/// The timeouts among the limits, in ticks of the worker's clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadlines {
    pub(super) sniff: Ticks,
    pub(super) proxy: Ticks,
    pub(super) handshake: Ticks,
    pub(super) head: Ticks,
    pub(super) idle: Ticks,
    /// The part of `idle` after which an HTTP/1 connection is parked.
    pub(super) pause: Ticks,
    pub(super) linger: Ticks,
}

impl IngressLimits {
    pub(super) fn deadlines(&self) -> Deadlines {
        Deadlines {
            sniff: Ticks::at_least(self.client.sniff_timeout),
            proxy: Ticks::at_least(self.client.proxy_timeout),
            handshake: Ticks::at_least(self.client.handshake_timeout),
            head: Ticks::at_least(self.client.header_timeout),
            idle: Ticks::at_least(self.client.idle_timeout),
            pause: Ticks::at_least(self.client.idle_timeout.min(PAUSE)),
            linger: Ticks::at_least(LINGER_TIMEOUT),
        }
    }

    /// Returns the configuration of HTTP/2 connections, with every available limit.
    pub(super) fn http2(&self) -> server::Builder {
        let limits = self.http2;
        let windows = limits.windows().sizes();
        let mut builder = server::Builder::new();
        builder
            .initial_window_size(windows.stream_bytes)
            .initial_connection_window_size(windows.connection_bytes)
            .data_frame_budget(DATA_FRAME_BUDGET)
            .enable_connect_protocol()
            .max_concurrent_streams(limits.streams_max)
            .max_frame_size(limits.frame_bytes_max)
            .max_header_list_size(self.client.header_bytes_max)
            .header_table_size(limits.header_table_bytes_max)
            .max_send_buffer_size(limits.send_buffer_bytes_max as usize)
            .max_pending_accept_reset_streams(limits.pending_resets_max as usize)
            .max_local_error_reset_streams(Some(limits.error_resets_max as usize));
        builder
    }
}

/// A client that sends its requests with shorter pauses does not pay for parking.
const PAUSE: Duration = Duration::from_millis(500);
