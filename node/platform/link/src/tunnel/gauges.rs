//! What the congestion controller of a request tunnel observes, for its worker and for the control runtime.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

use graticule_node_mesh::mesh::{Limit, TrafficCounts};
use graticule_node_mesh::packet_size::ORDINARY_BYTES_MAX;
use tokio::sync::Notify;

/// The state of the sending direction of one tunnel. The thread of its worker changes it, and the control runtime
/// says when the path has changed or works again.
#[derive(Debug)]
pub(super) struct PathGauges {
    created_at: Instant,
    /// When the last acknowledgement arrived, in microseconds after `created_at`.
    acknowledged_micros: AtomicU64,
    /// The same for the last one that was followed by data, which proves that the peer was alive.
    proven_micros: AtomicU64,
    window_bytes: AtomicU64,
    delivered_bytes: [AtomicU64; Limit::ALL.len()],
    lost_bytes: AtomicU64,
    /// An estimate of the data that the QUIC library has taken and not sent, which it does not report. The estimate
    /// errs on the high side, and is corrected whenever the library runs out of data.
    unsent_bytes: AtomicU64,
    /// `drained` is notified as soon as `unsent_bytes` is below this value.
    awaited_bytes: AtomicU64,
    drained: Notify,
    streams_without_credit: AtomicU32,
    /// When the path has changed, in microseconds after `created_at`; 0 once congestion control knows it.
    path_changed_micros: AtomicU64,
    may_exceed_window: AtomicBool,
    /// Whether a large packet was sent after the last acknowledgement.
    awaits_acknowledgement: AtomicBool,
    /// The size of the largest packet that the library sends.
    packet_bytes: AtomicU16,
    /// When the first jumbo frame after the last acknowledgement was sent, in microseconds after `created_at`, or 0.
    jumbo_sent_micros: AtomicU64,
    /// Whether the next jumbo frame notifies `size_event`.
    awaits_jumbo: AtomicBool,
    /// Whether the path has changed after the last check of the size.
    is_size_doubted: AtomicBool,
    size_event: Notify,
    is_checking_size: AtomicBool,
    is_closing: AtomicBool,
}

impl PathGauges {
    pub(super) fn new(now: Instant, window_bytes: u64) -> Self {
        Self {
            created_at: now,
            acknowledged_micros: AtomicU64::new(0),
            proven_micros: AtomicU64::new(0),
            window_bytes: AtomicU64::new(window_bytes),
            delivered_bytes: Default::default(),
            lost_bytes: AtomicU64::new(0),
            unsent_bytes: AtomicU64::new(0),
            awaited_bytes: AtomicU64::new(0),
            drained: Notify::new(),
            streams_without_credit: AtomicU32::new(0),
            path_changed_micros: AtomicU64::new(0),
            may_exceed_window: AtomicBool::new(false),
            awaits_acknowledgement: AtomicBool::new(false),
            packet_bytes: AtomicU16::new(0),
            jumbo_sent_micros: AtomicU64::new(0),
            awaits_jumbo: AtomicBool::new(false),
            is_size_doubted: AtomicBool::new(false),
            size_event: Notify::new(),
            is_checking_size: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
        }
    }

    /// Records that the library has taken `bytes` of a stream.
    pub(super) fn written(&self, bytes: usize) {
        self.unsent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Records that the library has sent packets with `bytes` in all, each of at most `mtu`.
    pub(super) fn sent(&self, bytes: u64, mtu: u16, now: Instant) {
        self.may_exceed_window.store(false, Relaxed);
        if bytes >= LARGE_PACKET_BYTES_MIN {
            self.awaits_acknowledgement.store(true, Relaxed);
        }
        if bytes.min(mtu.into()) > ORDINARY_BYTES_MAX.into() && self.jumbo_sent_micros.load(Relaxed) == 0 {
            self.jumbo_sent_micros.store(self.micros(now), Relaxed);
            if self.awaits_jumbo.swap(false, Relaxed) {
                self.size_event.notify_one();
            }
        }
        let overhead = bytes.div_ceil(u64::from(mtu.max(1))) * PACKET_OVERHEAD_BYTES;
        self.set_unsent(self.unsent_bytes().saturating_sub(bytes.saturating_sub(overhead)));
    }

    /// Records that the library had no more data to send.
    pub(super) fn ran_dry(&self) {
        self.set_unsent(0);
    }

    /// Records that a head, a part of a body or credit was read from the peer. It shows that the peer still processed
    /// requests at the last acknowledgement, and says nothing about later ones.
    pub(super) fn received(&self) {
        self.proven_micros.store(self.acknowledged_micros.load(Relaxed), Relaxed);
    }

    /// Records an acknowledgement, after which the congestion window has `window_bytes`. It proves that packets pass in
    /// both directions.
    pub(super) fn acknowledged(&self, now: Instant, window_bytes: u64) {
        self.acknowledged_micros.store(self.micros(now), Relaxed);
        self.window_bytes.store(window_bytes, Relaxed);
        self.awaits_acknowledgement.store(false, Relaxed);
        self.jumbo_sent_micros.store(0, Relaxed);
    }

    /// Returns whether large packets are waiting, and nothing was acknowledged after `since`.
    pub(super) fn is_stalled_since(&self, since: Instant) -> bool {
        self.awaits_acknowledgement.load(Relaxed)
            && self.acknowledged_micros.load(Relaxed) < self.micros(since)
    }

    /// Records that packets take another path from `now` on.
    pub(super) fn change_path(&self, now: Instant) {
        self.path_changed_micros.store(self.micros(now), Relaxed);
        self.is_size_doubted.store(true, Relaxed);
        self.size_event.notify_one();
    }

    /// Returns whether an acknowledged packet that was `sent` then is the first one of a new path.
    pub(super) fn take_path_change(&self, sent: Instant) -> bool {
        let changed_micros = self.path_changed_micros.load(Relaxed);
        let is_first = changed_micros != 0 && self.micros(sent) >= changed_micros;
        if is_first {
            self.path_changed_micros.store(0, Relaxed);
        }
        is_first
    }

    /// Lets the next few packets exceed the window if nothing was acknowledged after `since`. Returns whether that is so.
    pub(super) fn unblock_if_silent_since(&self, since: Instant) -> bool {
        let is_silent = self.acknowledged_micros.load(Relaxed) < self.micros(since);
        self.may_exceed_window.store(is_silent, Relaxed);
        is_silent
    }

    pub(super) fn may_exceed_window(&self) -> bool {
        self.may_exceed_window.load(Relaxed)
            || self.is_checking_size.load(Relaxed)
            || self.is_closing.load(Relaxed)
    }

    /// Lifts the window for good. While data waits for a full window, the library would not send the close either.
    pub(super) fn set_closing(&self) {
        self.is_closing.store(true, Relaxed);
    }

    pub(super) fn packet_bytes(&self) -> u16 {
        self.packet_bytes.load(Relaxed)
    }

    pub(super) fn set_packet_bytes(&self, bytes: u16) {
        self.packet_bytes.store(bytes, Relaxed);
    }

    /// Returns when the first jumbo frame after the last acknowledgement was sent.
    pub(super) fn jumbo_unanswered_since(&self) -> Option<Instant> {
        let micros = self.jumbo_sent_micros.load(Relaxed);
        (micros > 0).then(|| self.created_at + Duration::from_micros(micros))
    }

    /// Returns whether the path has changed since the last call.
    pub(super) fn take_size_doubt(&self) -> bool {
        self.is_size_doubted.swap(false, Relaxed)
    }

    /// Waits until the path changes, or possibly less long. Only one task may wait.
    pub(super) async fn size_doubted(&self) {
        self.size_event.notified().await;
    }

    /// The same, but the first jumbo frame after an acknowledgement also ends the wait.
    pub(super) async fn jumbo_sent_or_doubted(&self) {
        self.awaits_jumbo.store(true, Relaxed);
        self.size_event.notified().await;
    }

    /// The window does not apply during a check of the size, because lost packets may fill it.
    pub(super) fn set_checking_size(&self, is_checking: bool) {
        self.is_checking_size.store(is_checking, Relaxed);
    }

    fn micros(&self, instant: Instant) -> u64 {
        instant.saturating_duration_since(self.created_at).as_micros() as u64
    }

    /// Counts acknowledged bytes under the current limit.
    pub(super) fn delivered(&self, bytes: u64, lacks_data: bool, is_limited_by_loss: bool) {
        let limit = match (lacks_data, is_limited_by_loss) {
            (true, _) if self.streams_without_credit.load(Relaxed) > 0 => Limit::Receiver,
            (true, _) => Limit::Demand,
            (false, true) => Limit::Loss,
            (false, false) => Limit::Bandwidth,
        };
        self.delivered_bytes[limit as usize].fetch_add(bytes, Relaxed);
    }

    /// Counts lost bytes, which the library sends again.
    pub(super) fn lost(&self, bytes: u64) {
        self.lost_bytes.fetch_add(bytes, Relaxed);
        self.unsent_bytes.fetch_add(bytes, Relaxed);
    }

    /// Records that a stream begins or ceases to wait for credit.
    pub(super) fn count_without_credit(&self, is_waiting: bool) {
        if is_waiting {
            self.streams_without_credit.fetch_add(1, Relaxed);
        } else {
            self.streams_without_credit.fetch_sub(1, Relaxed);
        }
    }

    pub(super) fn window_bytes(&self) -> u64 {
        self.window_bytes.load(Relaxed)
    }

    pub(super) fn unsent_bytes(&self) -> u64 {
        self.unsent_bytes.load(Relaxed)
    }

    /// Waits until less than `bytes` are unsent, or possibly less long. Only one task may wait.
    pub(super) async fn drained_below(&self, bytes: u64) {
        self.awaited_bytes.store(bytes, Relaxed);
        self.drained.notified().await;
    }

    fn set_unsent(&self, bytes: u64) {
        self.unsent_bytes.store(bytes, Relaxed);
        if bytes < self.awaited_bytes.load(Relaxed) {
            self.awaited_bytes.store(0, Relaxed);
            self.drained.notify_one();
        }
    }

    pub(super) fn counts(&self) -> TrafficCounts {
        TrafficCounts {
            delivered_bytes: self.delivered_bytes.each_ref().map(|bytes| bytes.load(Relaxed)),
            lost_bytes: self.lost_bytes.load(Relaxed),
        }
    }

    /// Returns when the last acknowledgement arrived that was followed by data.
    pub(super) fn acknowledged_at(&self) -> Instant {
        self.created_at + Duration::from_micros(self.proven_micros.load(Relaxed))
    }
}

/// A little more than the headers of a packet and of one frame, and the authentication tag.
const PACKET_OVERHEAD_BYTES: u64 = 48;
/// Smaller packets may contain only acknowledgements, which nobody acknowledges.
const LARGE_PACKET_BYTES_MIN: u64 = 500;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgement_counts_only_when_data_follows() {
        let start = tokio::time::Instant::now().into_std();
        let [early, late] = [10, 900].map(|millis| start + Duration::from_millis(millis));
        let gauges = PathGauges::new(start, 1);
        gauges.acknowledged(early, 1);
        gauges.received();
        gauges.acknowledged(late, 1);
        assert_eq!(gauges.acknowledged_at(), early);
        gauges.received();
        assert_eq!(gauges.acknowledged_at(), late);
    }
}
