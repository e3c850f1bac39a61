//! Decides which lost packets of a client's connection count as congestion.
//!
//! CUBIC takes every loss for congestion, so on a lossy radio link a page never leaves its first small window. The filter hides
//! the losses that cannot come from a full link, and only at the beginning of a transfer. A long transfer is plain CUBIC, and
//! therefore as fair as TCP even where a queue is too short to be seen.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::PACKET_BYTES;

/// The losses and delays of the current transfer on one connection. A transfer begins after a pause.
#[derive(Debug, Clone, Default)]
pub struct LossFilter {
    delivered_bytes: u64,
    lost_bytes: u64,
    acknowledged_at: Moment,
    has_queue: bool,
}

/// The round trip of a path.
#[derive(Debug, Clone, Copy)]
pub struct RoundTrip {
    pub smoothed: Duration,
    pub min: Duration,
}

impl LossFilter {
    pub fn handle_acknowledgement(&mut self, bytes: u64, round_trip: RoundTrip, now: Moment) {
        if now.since(self.acknowledged_at) > PAUSE {
            *self = Self::default();
        }
        self.acknowledged_at = now;
        self.delivered_bytes = self.delivered_bytes.saturating_add(bytes);
        self.has_queue = round_trip.smoothed > round_trip.min + (round_trip.min / 4).max(QUEUE_MIN);
    }

    /// Handles the loss of packets, and returns whether the window must be lowered.
    pub fn handle_loss(&mut self, bytes: u64) -> bool {
        self.lost_bytes = self.lost_bytes.saturating_add(bytes);
        let tolerated_bytes = self.delivered_bytes / 100 * LOSS_PERCENT_MAX + CHANCE_BYTES;
        self.has_queue || self.lost_bytes > tolerated_bytes || self.delivered_bytes > TRANSFER_BYTES_MAX
    }
}

const PAUSE: Duration = Duration::from_secs(1);
/// A shorter delay cannot be told from that of timers and busy processes.
const QUEUE_MIN: Duration = Duration::from_millis(4);
const LOSS_PERCENT_MAX: u64 = 5;
/// Among a few packets, any share can be lost by chance.
const CHANCE_BYTES: u64 = 3 * PACKET_BYTES;
/// The part of a transfer in which losses are filtered: about one web page.
const TRANSFER_BYTES_MAX: u64 = 2 * 1024 * 1024;
