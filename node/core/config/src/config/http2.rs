//! `[ingress.http2]`: limits for HTTP/2 clients, in addition to those for all versions of HTTP.

use std::ops::RangeInclusive;
use std::time::Duration;

use graticule_node_http::frame_meter::FrameLimits;
use graticule_node_http::http2_windows::{ConnectionWindows, WindowSizes};
use graticule_node_reader::diagnostics::{Diagnostics, Location};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;

keys! {
    /// The limits of one HTTP/2 connection. None of them is left to the defaults of the HTTP library.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Http2Limits {
        /// Streams that are open at once.
        pub streams_max: u32 = integer(COUNTS).or(100).public();
        /// Unread data of one stream.
        pub stream_window_bytes: Option<u32> = size(WINDOW_BYTES).otherwise("grows from 256 KiB").public();
        /// Unread data of all streams.
        pub connection_window_bytes: Option<u32> = size(WINDOW_BYTES).otherwise("grows from 1 MiB").public();
        /// The largest frame.
        pub frame_bytes_max: u32 = size(FRAME_BYTES..=(1 << 24) - 1).or(FRAME_BYTES).public();
        /// The table for header compression.
        pub header_table_bytes_max: u32 = size(0..=64 << 10).or(4_096).public();
        /// Unsent data of each response.
        pub send_buffer_bytes_max: u32 = size(FRAME_BYTES..=16 << 20).or(256 << 10).public();
        /// Streams that are reset before they are processed.
        pub pending_resets_max: u32 = integer(COUNTS).or(20).public();
        /// Streams that are reset for the client's errors.
        // Maximum number of streams that were reset because of the client's errors, while the connection exists.
        pub error_resets_max: u32 = integer(COUNTS).or(100).public();
        /// The time between keep-alive pings.
        pub ping_interval: Duration = duration(PING_TIMES).or(seconds(30)).public();
        /// The wait for the answer to a ping.
        pub ping_timeout: Duration = duration(PING_TIMES).or(seconds(20)).public();
        /// SETTINGS, PRIORITY, PING and unknown frames.
        fn control_frames_per_second_max: u32 = integer(COUNTS).or(200).public();
        /// RST_STREAM frames.
        fn resets_per_second_max: u32 = integer(COUNTS).or(200).public();
        /// Empty frames that end nothing.
        fn empty_frames_per_second_max: u32 = integer(COUNTS).or(200).public();
        /// Rate limits for frames that are cheap to send but expensive to process.
        let frames: FrameLimits = frame_limits;
    }
}

fn frame_limits(table: &Table<'_>) -> FrameLimits {
    FrameLimits {
        control_frames_per_second_max: Http2Limits::control_frames_per_second_max(table),
        resets_per_second_max: Http2Limits::resets_per_second_max(table),
        empty_frames_per_second_max: Http2Limits::empty_frames_per_second_max(table),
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
