//! Decides how large the receive windows of an HTTP/2 connection are.
//!
//! A stream carries at most one window per round trip, and a reader that stops leaves a whole window in
//! memory. Windows therefore start small, and grow when a reader that keeps up needs more. The HTTP library
//! has one size for all streams of a connection, so growth is charged to the worker's [`GrowthBudget`] once
//! for each stream that can hold it.
//!
//! Windows never shrink while a stream is open: the library sends no `WINDOW_UPDATE` for a window that
//! this makes negative, and the stream would stall. Credit for the connection cannot be revoked at all.

use std::time::Duration;

use graticule_node_atomics::Moment;

/// The sizes of a connection's receive windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WindowSizes {
    /// The window of each stream.
    pub stream_bytes: u32,
    /// The window that all streams share.
    pub connection_bytes: u32,
}

/// The bytes by which the windows of a set of connections have grown.
#[derive(Debug)]
pub struct GrowthBudget {
    used_bytes: u32,
    bytes_max: u32,
}

/// The receive windows of one connection.
#[derive(Debug)]
pub struct ConnectionWindows {
    initial: WindowSizes,
    may_grow: bool,
    /// `None` until it is measured, and if the windows do not grow.
    round_trip: Option<Duration>,
    /// The bytes by which the window of each stream has grown.
    growth_bytes: u32,
    /// The number of streams for which the growth is charged, and added to the connection's window.
    streams: u32,
    /// When a reader last needed more than the initial window.
    needed_at: Moment,
}

/// Measures how large a window the reader of one stream needs.
#[derive(Debug, Default)]
pub struct ReadMeter {
    /// The bytes that were read in the current sample, or before the first one.
    bytes: u32,
    sample_start: Option<Moment>,
    /// Whether the reader has had to wait for data in the current sample.
    has_waited: bool,
}

impl GrowthBudget {
    pub fn new(bytes_max: u32) -> Self {
        Self { used_bytes: 0, bytes_max }
    }

    fn free_bytes(&self) -> u32 {
        self.bytes_max - self.used_bytes
    }
}

impl ConnectionWindows {
    /// Creates the windows of a client's connection. The client opens streams without asking, so the
    /// connection's window is what bounds the memory. It grows in proportion to that of a stream: blocking
    /// it always takes the same number of stalled streams.
    pub fn of_client(initial: WindowSizes, may_grow: bool) -> Self {
        let streams = initial.connection_bytes.div_ceil(initial.stream_bytes);
        Self { streams, ..Self::of_backend(initial, may_grow) }
    }

    /// Creates the windows of a connection to a backend, which has room for the windows of all streams.
    /// Each is reported with [`try_open_stream`](Self::try_open_stream).
    pub fn of_backend(initial: WindowSizes, may_grow: bool) -> Self {
        Self {
            initial,
            may_grow,
            round_trip: None,
            growth_bytes: 0,
            streams: 0,
            needed_at: Moment::default(),
        }
    }

    /// Returns the sizes that the windows should have.
    #[inline]
    pub fn sizes(&self) -> WindowSizes {
        WindowSizes {
            stream_bytes: self.initial.stream_bytes + self.growth_bytes,
            connection_bytes: self.initial.connection_bytes + self.charged_bytes(),
        }
    }

    /// Returns whether the windows are larger than at first.
    #[inline]
    pub fn has_grown(&self) -> bool {
        self.growth_bytes > 0
    }

    /// Returns the round trip by which readers are measured; `None` if the windows cannot grow.
    pub fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    /// Records the round trip to the peer.
    pub fn handle_round_trip(&mut self, round_trip: Duration) {
        if self.may_grow && round_trip >= ROUND_TRIP_MIN {
            self.round_trip = Some(round_trip.min(ROUND_TRIP_MAX));
        }
    }

    /// Grows the windows for a reader that needs `needed_bytes`, as far as the budget allows. A connection
    /// gets at most half of what the others have left, so that later ones can grow, too.
    pub fn handle_need(&mut self, needed_bytes: u32, budget: &mut GrowthBudget, now: Moment) {
        if needed_bytes <= self.initial.stream_bytes {
            return;
        }
        self.needed_at = now;
        let share_bytes = u32::midpoint(budget.free_bytes(), self.charged_bytes());
        let Some(affordable_bytes) = share_bytes.checked_div(self.streams) else { return };
        let size = needed_bytes.min(STREAM_BYTES_MAX).min(self.initial.stream_bytes + affordable_bytes);
        // Each change costs a SETTINGS frame, which a small one is not worth.
        let current = self.sizes().stream_bytes;
        if size > current + current / 8 {
            self.charge(size - self.initial.stream_bytes, self.streams, budget);
        }
    }

    /// Counts a new stream to a backend, unless the budget does not cover its window.
    #[inline]
    pub fn try_open_stream(&mut self, budget: &mut GrowthBudget) -> bool {
        let is_covered = self.growth_bytes <= budget.free_bytes();
        if is_covered {
            self.charge(self.growth_bytes, self.streams + 1, budget);
        }
        is_covered
    }

    /// Records the end of a stream to a backend. After the last one, the windows have their initial sizes.
    #[inline]
    pub fn close_stream(&mut self, budget: &mut GrowthBudget) {
        let growth_bytes = if self.streams == 1 { 0 } else { self.growth_bytes };
        self.charge(growth_bytes, self.streams - 1, budget);
    }

    /// Returns whether a client's connection should be closed, because it holds growth that it no longer
    /// needs while the budget is scarce.
    #[inline]
    pub fn should_close(&self, budget: &GrowthBudget, now: Moment) -> bool {
        self.has_grown()
            && budget.used_bytes > budget.bytes_max / 2
            && now.since(self.needed_at) >= UNUSED_MAX
    }

    /// Returns the growth of a closed connection to the budget.
    pub fn close(&mut self, budget: &mut GrowthBudget) {
        self.charge(0, 0, budget);
    }

    fn charged_bytes(&self) -> u32 {
        self.growth_bytes * self.streams
    }

    fn charge(&mut self, growth_bytes: u32, streams: u32, budget: &mut GrowthBudget) {
        budget.used_bytes -= self.charged_bytes();
        self.growth_bytes = growth_bytes;
        self.streams = streams;
        budget.used_bytes += self.charged_bytes();
    }
}

impl ReadMeter {
    /// Records that the reader has read everything that has arrived.
    pub fn handle_wait(&mut self) {
        self.has_waited = true;
    }

    /// Counts bytes that were read. Returns whether the body is long enough to be
    /// [measured](Self::measure); short ones need no clock.
    #[inline]
    pub fn handle_read(&mut self, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX));
        self.sample_start.is_some() || self.bytes > UNMEASURED_BYTES
    }

    /// Returns the window that the reader needs, in bytes, at most once per round trip. A reader that has
    /// not had to wait is the bottleneck itself, and needs nothing.
    pub fn measure(&mut self, round_trip: Duration, now: Moment) -> Option<u32> {
        let elapsed = self.sample_start.map(|start| now.since(start));
        if elapsed.is_some_and(|elapsed| elapsed < round_trip) {
            return None;
        }
        let sample = std::mem::replace(self, Self { bytes: 0, sample_start: Some(now), has_waited: false });
        let needed = u128::from(sample.bytes) * ROUND_TRIPS_PER_WINDOW * round_trip.as_micros();
        let needed = needed.checked_div(elapsed?.as_micros())?;
        sample.has_waited.then(|| u32::try_from(needed).unwrap_or(u32::MAX))
    }
}

/// The total growth of the connections that share a budget, unless memory is scarce.
pub const GROWTH_BYTES_MAX: u32 = 256 << 20;
/// The size to which the window of a stream can grow.
pub const STREAM_BYTES_MAX: u32 = 16 << 20;
/// The round trips of data that a window holds. The library returns credit in thirds of a window, so a
/// window that limits its stream at least doubles.
const ROUND_TRIPS_PER_WINDOW: u128 = 3;
/// The bytes of a body that are read before its reader is measured.
const UNMEASURED_BYTES: u32 = 256 << 10;
/// The round trip below which the initial windows carry more than 1 Gbit/s, and do not grow.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(1);
/// The longest round trip that counts. A peer can delay the acknowledgement by which it is measured.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// How long a client's connection may hold scarce growth without needing it.
const UNUSED_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    const INITIAL: WindowSizes = WindowSizes { stream_bytes: 256 << 10, connection_bytes: 1 << 20 };
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    const START: Moment = Moment::from_millis(0);

    /// Reads `bytes` every 10 ms for a second, and returns the needs that are measured.
    fn needs(bytes: usize, waits: bool) -> Vec<u32> {
        let mut meter = ReadMeter::default();
        let read = |step: u64| {
            if waits {
                meter.handle_wait();
            }
            meter.handle_read(bytes).then(|| meter.measure(ROUND_TRIP, Moment::from_millis(step * 10)))?
        };
        (0..100).filter_map(read).collect()
    }

    fn grown_client(budget: &mut GrowthBudget) -> ConnectionWindows {
        let mut windows = ConnectionWindows::of_client(INITIAL, true);
        windows.handle_need(u32::MAX, budget, START);
        windows
    }

    #[test]
    fn reader_that_keeps_up_needs_three_round_trips_of_data() {
        assert_eq!(needs(500_000, true), [15_000_000; 9]);
    }

    #[test]
    fn reader_that_is_behind_needs_nothing() {
        assert!(needs(500_000, false).is_empty());
    }

    #[test]
    fn short_body_is_not_measured() {
        let mut meter = ReadMeter::default();
        assert!(!meter.handle_read(256 << 10));
        assert!(meter.handle_read(1));
    }

    #[test]
    fn pause_lowers_the_need() {
        let mut meter = ReadMeter::default();
        assert_eq!(meter.measure(ROUND_TRIP, START), None);
        meter.handle_wait();
        meter.handle_read(1_000_000);
        assert_eq!(meter.measure(ROUND_TRIP, Moment::from_millis(10_000)), Some(30_000));
    }

    #[test]
    fn only_distant_peers_with_growing_windows_are_measured() {
        let measured = |may_grow, round_trip| {
            let mut windows = ConnectionWindows::of_client(INITIAL, may_grow);
            windows.handle_round_trip(round_trip);
            windows.round_trip()
        };
        assert_eq!(measured(true, ROUND_TRIP), Some(ROUND_TRIP));
        assert_eq!(measured(true, Duration::from_secs(9)), Some(ROUND_TRIP_MAX));
        assert_eq!(measured(true, Duration::from_micros(200)), None);
        assert_eq!(measured(false, ROUND_TRIP), None);
    }

    #[test]
    fn windows_of_a_client_grow_in_proportion_and_never_shrink() {
        let mut budget = GrowthBudget::new(GROWTH_BYTES_MAX);
        let mut windows = ConnectionWindows::of_client(INITIAL, true);
        for (needed, expected) in [(9, 256), (270, 256), (1_024, 1_024), (512, 1_024), (99_999, 16_384)] {
            windows.handle_need(needed << 10, &mut budget, START);
            let sizes = WindowSizes { stream_bytes: expected << 10, connection_bytes: expected << 12 };
            assert_eq!(windows.sizes(), sizes);
        }
    }

    #[test]
    fn many_connections_stay_within_the_budget_and_return_it() {
        let mut budget = GrowthBudget::new(GROWTH_BYTES_MAX);
        let mut all: Vec<_> = (0..10_000).map(|_| grown_client(&mut budget)).collect();
        let growth = all.iter().map(|windows| windows.sizes().connection_bytes - INITIAL.connection_bytes);
        assert!(growth.sum::<u32>() <= GROWTH_BYTES_MAX);
        assert!(all[7].has_grown() && !all[9_999].has_grown());
        for windows in &mut all {
            windows.close(&mut budget);
        }
        assert_eq!(budget.used_bytes, 0);
    }

    #[test]
    fn unused_growth_closes_a_connection_only_if_the_budget_is_scarce() {
        let mut budget = GrowthBudget::new(GROWTH_BYTES_MAX);
        let later = Moment::from_millis(10_000);
        let mut windows = grown_client(&mut budget);
        assert!(!windows.should_close(&budget, later));
        let _others = [grown_client(&mut budget), grown_client(&mut budget)];
        assert!(windows.should_close(&budget, later));
        assert!(!ConnectionWindows::of_client(INITIAL, true).should_close(&budget, later));
        windows.handle_need(1 << 20, &mut budget, Moment::from_millis(1));
        assert!(!windows.should_close(&budget, later));
    }

    #[test]
    fn growth_is_charged_for_each_stream_to_a_backend_until_the_last_one_ends() {
        let mut budget = GrowthBudget::new(GROWTH_BYTES_MAX);
        let mut windows = ConnectionWindows::of_backend(INITIAL, true);
        for _ in 0..64 {
            assert!(windows.try_open_stream(&mut budget));
        }
        windows.handle_need(u32::MAX, &mut budget, START);
        let grown_bytes = INITIAL.stream_bytes + (2 << 20);
        let further = (0..100).filter(|_| windows.try_open_stream(&mut budget)).count();
        assert_eq!((further, budget.used_bytes), (64, GROWTH_BYTES_MAX));
        for _ in 0..128 {
            assert_eq!(windows.sizes().stream_bytes, grown_bytes);
            windows.close_stream(&mut budget);
        }
        assert_eq!((windows.sizes(), budget.used_bytes), (INITIAL, 0));
    }
}
