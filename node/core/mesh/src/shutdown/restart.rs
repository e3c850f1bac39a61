//! Chooses when a node closes and ends if its clients have no other node.
//!
//! They queue in its listeners from its closing until the next process has started. So the node serves on while slow requests
//! are in flight, and closes when it can end at once. The time between the drain's delay and its deadline has three parts:
//!
//! | part | the node |
//! |---|---|
//! | first half | closes when no slow request or stream is in flight |
//! | third quarter | closes when no slow request is in flight |
//! | last quarter | is closed |
//!
//! Once closed, it waits only for the requests that are no streams, and that have begun during the drain. The others have had
//! their time, and may never end.

use std::ops::RangeInclusive;
use std::time::Duration;

use graticule_node_atomics::Moment;

use super::{CHECK_INTERVAL, ShutdownSettings};

/// Selects the requests in flight for which a restart waits.
#[derive(Debug, Clone)]
pub struct AwaitedRequests {
    now: Moment,
    first_seen: RangeInclusive<Moment>,
    includes_streams: bool,
}

impl AwaitedRequests {
    /// Returns whether the restart waits for a request. `first_seen` is kept with the request, and is set by the first call, so
    /// that requests need not record their start.
    pub fn includes(&self, first_seen: &mut Option<Moment>, is_stream: bool) -> bool {
        self.first_seen.contains(first_seen.get_or_insert(self.now)) && (self.includes_streams || !is_stream)
    }

    /// Returns whether it waits for a connection that the node forwards unread. Its requests cannot be seen, and it ends only
    /// after the node has closed.
    pub fn includes_forwarded(&self) -> bool {
        *self.first_seen.end() == Moment::MAX
    }
}

#[derive(Debug, Clone)]
pub(super) struct Restart {
    streams_until: Moment,
    close_at_latest: Moment,
    first_count: Option<Moment>,
    pub(super) count_at: Moment,
    is_quiet: bool,
    /// When the node ends, unless it finds an awaited request before. `None` until it closes.
    end_at: Option<Moment>,
}

impl Restart {
    /// `since` is the beginning of the drain.
    pub(super) fn new(since: Moment, settings: ShutdownSettings) -> Self {
        let quarter = settings.deadline.saturating_sub(settings.delay) / 4;
        Self {
            streams_until: since + settings.delay + 2 * quarter,
            close_at_latest: since + settings.delay + 3 * quarter,
            first_count: None,
            count_at: since,
            is_quiet: false,
            end_at: None,
        }
    }

    pub(super) fn awaited(&mut self, now: Moment) -> AwaitedRequests {
        let first_count = *self.first_count.get_or_insert(now);
        if self.end_at.is_some() {
            let first_seen = first_count + Duration::from_micros(1)..=Moment::MAX;
            return AwaitedRequests { now, first_seen, includes_streams: false };
        }
        // The age of those in the first count is unknown.
        let first_seen = first_count..=(now - SLOW).max(first_count);
        AwaitedRequests { now, first_seen, includes_streams: now < self.streams_until }
    }

    pub(super) fn handle_count(&mut self, awaited: u64, now: Moment) {
        self.count_at = now + CHECK_INTERVAL;
        self.is_quiet = awaited == 0;
        if !self.is_quiet {
            self.end_at = self.end_at.map(|end_at| end_at.max(now + FLUSH_TIME));
        }
    }

    /// Returns whether the node closes now. The drain's delay must have passed.
    pub(super) fn try_close(&mut self, now: Moment) -> bool {
        self.end_at = (self.is_quiet || now >= self.close_at_latest).then(|| now + CLOSING_TIME);
        self.end_at.is_some()
    }

    pub(super) fn is_over(&self, now: Moment) -> bool {
        self.end_at.is_some_and(|end_at| now >= end_at)
    }
}

/// The age at which a request is slow.
const SLOW: Duration = Duration::from_millis(250);
/// How long a closed node waits for the last requests of its open connections.
const CLOSING_TIME: Duration = Duration::from_millis(400);
/// How long it waits after the end of a request, whose connection may still hold a part of the response.
const FLUSH_TIME: Duration = Duration::from_millis(150);

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::super::{Occupancy, ShutdownInput, ShutdownMachine, ShutdownOutput};
    use super::*;

    /// When a request is in flight, in milliseconds after the signal, and whether it is a stream.
    type Request = (Range<u64>, bool);

    const FOREVER: u64 = u64::MAX;

    /// Returns when a node with the default deadline closes and ends. Requests that would begin after its closing are queued.
    fn restart(delay_s: u64, requests: impl IntoIterator<Item = Request>) -> (u64, u64) {
        let settings =
            ShutdownSettings { delay: Duration::from_secs(delay_s), deadline: Duration::from_secs(25) };
        let mut node = ShutdownMachine::new(settings);
        node.handle_input(ShutdownInput::Restart, Occupancy::default(), Moment::from_millis(0)).unwrap();
        let mut requests: Vec<_> = requests.into_iter().map(|request| (request, None)).collect();
        let mut closed = FOREVER;
        loop {
            let now = node.poll_timeout().unwrap();
            let millis = now.as_micros() / 1_000;
            let awaited = node.awaited(now).unwrap();
            let mut occupancy = Occupancy::default();
            let mut count = 0;
            for ((time, is_stream), first_seen) in &mut requests {
                if time.contains(&millis) && time.start <= closed {
                    occupancy.requests += 1;
                    count += u64::from(awaited.includes(first_seen, *is_stream));
                }
            }
            assert_eq!(awaited.includes_forwarded(), closed != FOREVER);
            node.handle_count(count, now);
            node.handle_timeout(occupancy, now);
            while let Some(output) = node.poll_output() {
                match output {
                    ShutdownOutput::Close => closed = millis,
                    ShutdownOutput::End(_) => return (closed, millis),
                    _ => {}
                }
            }
        }
    }

    /// Returns a request every 50 ms.
    fn traffic(duration_ms: u64, is_stream: bool) -> impl Iterator<Item = Request> {
        (0..600).map(move |index| (index * 50..index * 50 + duration_ms, is_stream))
    }

    #[test]
    fn fast_requests_do_not_delay_a_restart() {
        assert_eq!(restart(5, traffic(100, false)), (5_000, 5_100));
    }

    #[test]
    fn node_serves_on_until_slow_requests_and_streams_have_finished() {
        for is_stream in [false, true] {
            let slow = [(0..3_000, is_stream), (2_000..8_000, is_stream)];
            assert_eq!(restart(0, traffic(100, false).chain(slow)), (8_000, 8_100));
        }
    }

    #[test]
    fn endless_requests_keep_clients_waiting_only_briefly() {
        assert_eq!(restart(5, [(0..FOREVER, true)]), (15_000, 15_400));
        assert_eq!(restart(5, [(0..FOREVER, false)]), (20_000, 20_400));
        assert_eq!(restart(5, traffic(60_000, true)), (15_000, 15_400));
        assert_eq!(restart(5, [(4_900..FOREVER, true)]), (5_000, 5_400));
    }

    #[test]
    fn node_with_a_stream_closes_between_slow_requests() {
        assert_eq!(restart(5, [(0..FOREVER, true), (14_000..17_000, false)]), (17_000, 17_400));
    }

    #[test]
    fn requests_finish_if_slow_ones_never_cease() {
        assert_eq!(restart(5, traffic(2_000, false)), (20_000, 22_000));
        assert_eq!(restart(5, traffic(2_000, false).chain([(0..FOREVER, true)])), (20_000, 22_140));
        assert_eq!(restart(5, traffic(60_000, false)), (20_000, 25_000));
    }
}
