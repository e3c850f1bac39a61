//! Distinguishes congestion from the random loss of a path, and limits the window after congestion.

use super::round::Round;
use super::{PACKET_BYTES, WINDOW_BYTES_MIN};

/// Compares the recent loss with the background: what the path loses although the tunnel does not fill it.
#[derive(Debug, Clone, Copy)]
pub(super) struct LossModel {
    background_share: f64,
    /// The last rounds without congestion. On a slow link, one round has too few packets to tell.
    recent: Packets,
}

#[derive(Debug, Clone, Copy, Default)]
struct Packets {
    sent: f64,
    lost: f64,
}

impl Default for LossModel {
    fn default() -> Self {
        Self { background_share: 0.01, recent: Packets::default() }
    }
}

impl LossModel {
    /// Adds a round, and returns whether it shows congestion. `is_shared` is whether other flows queue at the bottleneck.
    pub(super) fn detect_congestion(&mut self, round: &Round, packet_bytes: u64, is_shared: bool) -> bool {
        let tolerated = if is_shared { SHARED_TOLERATED_SHARE } else { TOLERATED_SHARE };
        let packets = Packets::of(round, packet_bytes);
        let decay = RECENT_PACKETS / (RECENT_PACKETS + packets.sent);
        let recent = Packets {
            sent: self.recent.sent * decay + packets.sent,
            lost: self.recent.lost * decay + packets.lost,
        };
        let is_congested = Self::is_heavy(round)
            || self.is_excessive(packets, tolerated)
            || self.is_excessive(recent, tolerated);
        self.recent = if is_congested { Packets::default() } else { recent };
        is_congested
    }

    /// Returns whether a round has lost so much that the window must be lowered before its end.
    pub(super) fn is_heavy(round: &Round) -> bool {
        round.lost_bytes() > LOST_PACKETS_MAX * PACKET_BYTES
    }

    /// Learns from a round that has not filled the path. Rounds with more packets have more weight.
    pub(super) fn learn_background(&mut self, round: &Round, packet_bytes: u64) {
        let packets = Packets::of(round, packet_bytes);
        let share = packets.lost / packets.sent.max(1.0);
        // A few packets can have any share by chance.
        if share <= BACKGROUND_SHARE_MAX || !self.is_excessive(packets, TOLERATED_SHARE) {
            let weight = (packets.sent / (packets.sent + BACKGROUND_PACKETS)).min(0.5);
            self.background_share += (share - self.background_share) * weight;
            self.background_share = self.background_share.min(BACKGROUND_SHARE_MAX);
        }
    }

    /// Returns how many bytes must be sent for `bytes` to arrive.
    #[expect(clippy::cast_sign_loss, reason = "the share is below 1")]
    pub(super) fn compensate(self, bytes: u64) -> u64 {
        (bytes as f64 / (1.0 - self.background_share)) as u64
    }

    /// Returns whether more were lost than chance explains, by two standard deviations.
    fn is_excessive(self, packets: Packets, tolerated_share: f64) -> bool {
        let tolerated = packets.sent * (self.background_share + tolerated_share);
        packets.lost > tolerated + 2.0 * tolerated.sqrt() + 2.0
    }
}

impl Packets {
    fn of(round: &Round, packet_bytes: u64) -> Self {
        let packets = |bytes: u64| bytes as f64 / packet_bytes as f64;
        Self { sent: packets(round.sent_bytes()), lost: packets(round.lost_bytes()) }
    }
}

/// A limit of the window after congestion. It rises slowly at first, and faster with each round without congestion.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ceiling {
    bytes: u64,
    step_bytes: u64,
}

impl Ceiling {
    /// Returns a limit a little below what the path has delivered in `round`, but at least half of the `window`.
    pub(super) fn after_congestion(round: &Round, window: u64) -> Self {
        let bytes = (round.delivered_bytes().min(window) / 10 * 9).max(window / 2).max(WINDOW_BYTES_MIN);
        Self { bytes, step_bytes: (bytes / 512).max(PACKET_BYTES / 4) }
    }

    pub(super) fn raised(self) -> Self {
        Self {
            bytes: self.bytes.saturating_add(self.step_bytes),
            step_bytes: self.step_bytes.saturating_add(self.step_bytes / 2),
        }
    }

    pub(super) fn bytes(self) -> u64 {
        self.bytes
    }
}

/// More loss than this is congestion, whatever its cause.
const BACKGROUND_SHARE_MAX: f64 = 0.1;
/// The loss beyond the background that is no congestion yet, as in version 3 of BBR.
const TOLERATED_SHARE: f64 = 0.02;
/// The same beside other flows. TCP with the first version of BBR causes this much loss and ignores it.
const SHARED_TOLERATED_SHARE: f64 = 0.15;
/// The most in one round. The QUIC library closes a connection if a stream has more than 1,024 gaps, and a gap lasts for
/// up to two rounds.
const LOST_PACKETS_MAX: u64 = 500;
const RECENT_PACKETS: f64 = 200.0;
const BACKGROUND_PACKETS: f64 = 500.0;
