//! What was delivered and lost during one round trip.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::{Acknowledgement, PATH_RTT_MIN, bytes_in};

/// A round lasts until a packet that was sent in it is acknowledged. So its figures describe what was sent in the round before.
#[derive(Debug, Clone, Default)]
pub(super) struct Round {
    started_at: Moment,
    /// So far, the time of its last acknowledgement.
    ended_at: Moment,
    delivered_bytes: u64,
    /// The part of `delivered_bytes` that was acknowledged while the sender had more data.
    backlogged_bytes: u64,
    lost_bytes: u64,
    is_marked: bool,
    lowest_rtt: Option<Duration>,
    rtt_sum: Duration,
    acknowledgements: u32,
}

impl Round {
    pub(super) fn new(now: Moment) -> Self {
        Self { started_at: now, ended_at: now, ..Self::default() }
    }

    /// Returns whether the acknowledgement of a packet that was sent at `sent_at` belongs to the next round.
    pub(super) fn is_over(&self, sent_at: Moment, now: Moment) -> bool {
        sent_at >= self.started_at && now.since(self.started_at) >= PATH_RTT_MIN
    }

    pub(super) fn record(&mut self, acknowledgement: Acknowledgement, now: Moment) {
        let Acknowledgement { bytes, sent_at, is_backlogged } = acknowledgement;
        self.ended_at = now;
        self.delivered_bytes = self.delivered_bytes.saturating_add(bytes);
        if is_backlogged {
            self.backlogged_bytes = self.backlogged_bytes.saturating_add(bytes);
        }
        let rtt = now.since(sent_at);
        self.lowest_rtt = Some(self.lowest_rtt.map_or(rtt, |lowest| lowest.min(rtt)));
        self.rtt_sum = self.rtt_sum.saturating_add(rtt);
        self.acknowledgements = self.acknowledgements.saturating_add(1);
    }

    /// Ends the round. If the sender had more data, the wait for the next acknowledgement belongs to it.
    pub(super) fn end(&mut self, now: Moment) {
        if self.was_backlogged() {
            self.ended_at = now;
        }
    }

    pub(super) fn record_loss(&mut self, bytes: u64) {
        self.lost_bytes = self.lost_bytes.saturating_add(bytes);
    }

    pub(super) fn record_mark(&mut self) {
        self.is_marked = true;
    }

    /// Returns the delivery rate in bytes per second. A burst counts as if it had taken the whole round trip.
    pub(super) fn rate(&self, path_rtt: Duration) -> u64 {
        let duration = self.duration().max(path_rtt);
        self.delivered_bytes.saturating_mul(1_000_000) / (duration.as_micros() as u64).max(1)
    }

    /// Estimates what was delivered in the last `path_rtt`, if the rate before this round was `earlier_rate`.
    pub(super) fn delivered_within(&self, path_rtt: Duration, earlier_rate: u64) -> u64 {
        match path_rtt.checked_sub(self.duration()) {
            Some(earlier) => self
                .delivered_bytes
                .max(self.backlogged_bytes.saturating_add(bytes_in(earlier_rate, earlier))),
            None => bytes_in(self.rate(path_rtt), path_rtt),
        }
    }

    /// Returns whether the window, and not a lack of data, limited most of the round.
    pub(super) fn was_backlogged(&self) -> bool {
        self.backlogged_bytes > self.delivered_bytes / 2
    }

    pub(super) fn delivered_bytes(&self) -> u64 {
        self.delivered_bytes
    }

    pub(super) fn lost_bytes(&self) -> u64 {
        self.lost_bytes
    }

    pub(super) fn sent_bytes(&self) -> u64 {
        self.delivered_bytes.saturating_add(self.lost_bytes)
    }

    pub(super) fn is_marked(&self) -> bool {
        self.is_marked
    }

    pub(super) fn lowest_rtt(&self) -> Option<Duration> {
        self.lowest_rtt
    }

    pub(super) fn mean_rtt(&self) -> Duration {
        self.rtt_sum / self.acknowledgements.max(1)
    }

    fn duration(&self) -> Duration {
        self.ended_at.since(self.started_at)
    }
}
