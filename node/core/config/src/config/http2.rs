//! `[ingress.http2]`: limits for HTTP/2 clients, in addition to those for all versions of HTTP.

use std::ops::RangeInclusive;
use std::time::Duration;

use graticule_node_http::frame_meter::FrameLimits;
use graticule_node_http::http2_windows::{ConnectionWindows, WindowSizes};
use graticule_node_reader::diagnostics::{Diagnostics, Location};
use graticule_node_reader::settings::{combined, default, optional, settings};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, duration, size};

settings! {
    /// The limits of one HTTP/2 connection. None of them is left to the defaults of the HTTP library.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Http2Limits {
        /// Maximum number of concurrent streams.
        streams_max: u32 = default(100, count(COUNTS));
        /// Fixed flow-control window of a stream, in bytes.
        stream_window_bytes: Option<u32> = optional(size(WINDOW_BYTES));
        /// Fixed flow-control window of the connection, in bytes.
        connection_window_bytes: Option<u32> = optional(size(WINDOW_BYTES));
        /// Maximum size of a frame from the client, in bytes.
        frame_bytes_max: u32 = default(FRAME_BYTES, size(FRAME_BYTES..=(1 << 24) - 1));
        /// Maximum size of the decoder's table for header compression (HPACK), in bytes.
        header_table_bytes_max: u32 = default(4_096, size(0..=64 << 10));
        /// Maximum size of the send buffer for one response, in bytes.
        send_buffer_bytes_max: u32 = default(256 << 10, size(FRAME_BYTES..=16 << 20));
        /// Maximum number of streams that the client has reset before they were processed.
        pending_resets_max: u32 = default(20, count(COUNTS));
        /// Maximum number of streams that were reset because of the client's errors, while the
        /// connection exists.
        error_resets_max: u32 = default(100, count(COUNTS));
        /// Interval between keep-alive pings.
        ping_interval: Duration = default(Duration::from_secs(30), duration(PING_TIMES));
        /// Timeout for the answer to a ping.
        ping_timeout: Duration = default(Duration::from_secs(20), duration(PING_TIMES));
        /// Rate limits for frames that are cheap to send but expensive to process.
        frames: FrameLimits = combined(frame_limits)
            => "control_frames_per_second_max resets_per_second_max empty_frames_per_second_max";
    }
}

fn frame_limits(table: &Table<'_>) -> FrameLimits {
    let limit = |key| table.or(key, 200, count(COUNTS));
    FrameLimits {
        control_frames_per_second_max: limit("control_frames_per_second_max"),
        resets_per_second_max: limit("resets_per_second_max"),
        empty_frames_per_second_max: limit("empty_frames_per_second_max"),
    }
}

impl Http2Limits {
    /// Returns the windows of a new connection. They grow only if neither is configured.
    pub fn windows(&self) -> ConnectionWindows {
        let initial = WindowSizes {
            stream_bytes: self.stream_window_bytes.unwrap_or(256 << 10),
            connection_bytes: self.connection_window_bytes.unwrap_or(1 << 20),
        };
        let may_grow = self.stream_window_bytes.is_none() && self.connection_window_bytes.is_none();
        ConnectionWindows::of_client(initial, may_grow)
    }

    /// Returns the limits of an empty table, for tests. Never `None`, because every limit has a default.
    pub fn unconfigured() -> Option<Self> {
        Self::read(&Diagnostics::new(""), &Node::empty_table(Location::Document))
    }
}

const COUNTS: RangeInclusive<u32> = 1..=100_000;
/// The initial value in RFC 9113, which is also the minimum for frames.
const FRAME_BYTES: u32 = 16_384;
/// The minimum is the initial window of the protocol, which settings cannot reduce.
const WINDOW_BYTES: RangeInclusive<u32> = 65_535..=(1 << 31) - 1;
const PING_TIMES: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(1);
