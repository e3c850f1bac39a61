//! Detects requests that are stalled by their client.
//!
//! To keep the data path free of measurements, requests are sampled every [`SAMPLE_INTERVAL`]. A request
//! is stalled if it was waiting for its client at several consecutive samples, and hardly any bytes were
//! transferred between them.

use std::time::Duration;

/// The side that must act before a request can continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Turn {
    /// This node or a backend must act.
    #[default]
    Node,
    /// The client must send more of the request body.
    Client,
    /// The client must read more of the response.
    Reader,
    /// Either side may send more, but neither has to, as on an idle WebSocket.
    Either,
}

/// The state of a request at one point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// The side that must act next.
    pub turn: Turn,
    /// Bytes of the request and response bodies that have been transferred so far.
    pub moved: u64,
}

/// The recent progress of one request, computed from its samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    moved: u64,
    turn: Turn,
    /// Consecutive samples with the same `turn` and hardly any bytes transferred.
    idle_samples: u32,
}

impl Progress {
    pub fn record(&mut self, sample: Sample) {
        let moves = sample.moved.saturating_sub(self.moved) >= BYTES_PER_SAMPLE_MIN;
        let same = sample.turn == self.turn && sample.turn != Turn::Node;
        self.idle_samples = if moves || !same { 0 } else { self.idle_samples.saturating_add(1) };
        self.moved = sample.moved;
        self.turn = sample.turn;
    }

    /// Returns the number of consecutive samples without progress. It is always 0 while this node or a
    /// backend must act.
    pub(crate) fn idle_samples(&self) -> u32 {
        self.idle_samples
    }

    /// Returns whether the request made no progress between the last two samples because it was waiting
    /// for its client.
    pub(crate) fn waits_for_client(&self) -> bool {
        matches!(self.turn, Turn::Client | Turn::Reader) && self.idle_samples > 0
    }

    /// Returns whether the request may be evicted if its client holds many slots.
    pub fn is_slow(&self) -> bool {
        match self.turn {
            Turn::Node => false,
            Turn::Client => self.idle_samples >= SLOW_UPLOAD_SAMPLES,
            Turn::Reader => self.idle_samples >= SLOW_RESPONSE_SAMPLES,
            Turn::Either => self.idle_samples >= STALLED_SAMPLES,
        }
    }

    /// Returns whether the request may be evicted regardless of how many slots its client holds.
    pub fn is_stalled(&self) -> bool {
        matches!(self.turn, Turn::Client | Turn::Reader) && self.idle_samples >= STALLED_SAMPLES
    }
}

/// The interval at which requests are sampled.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// Idle samples until a request whose client sends nothing is slow: 1 s.
const SLOW_UPLOAD_SAMPLES: u32 = 4;
/// Idle samples until a request whose client reads nothing is slow: 3 s. Operating systems and HTTP/2
/// clients announce free buffer space in steps of up to a megabyte, so a client that reads 500 kB/s can
/// seem idle for 2 s.
const SLOW_RESPONSE_SAMPLES: u32 = 12;
/// Idle samples until a request is stalled: 15 s. A client that reads 20 kB/s can take that long to free
/// space in the socket buffer.
const STALLED_SAMPLES: u32 = 60;
/// The minimum number of bytes between two samples that counts as progress; equals 256 bytes per second.
const BYTES_PER_SAMPLE_MIN: u64 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the progress after `samples` samples with the same `turn`, and `bytes` transferred
    /// between each two.
    fn sampled(samples: u32, turn: Turn, bytes: u64) -> Progress {
        let mut progress = Progress::default();
        // One more sample is needed, because the first one only establishes the turn.
        (0..=u64::from(samples)).for_each(|at| progress.record(Sample { turn, moved: at * bytes }));
        progress
    }

    #[test]
    fn request_without_client_progress_becomes_slow_and_then_stalled() {
        for (turn, slow_samples) in
            [(Turn::Client, SLOW_UPLOAD_SAMPLES), (Turn::Reader, SLOW_RESPONSE_SAMPLES)]
        {
            let after = |samples| {
                let progress = sampled(samples, turn, 0);
                (progress.is_slow(), progress.is_stalled())
            };
            assert_eq!(after(slow_samples - 1), (false, false));
            assert_eq!(after(slow_samples), (true, false));
            assert_eq!(after(STALLED_SAMPLES), (true, true));
        }
    }

    #[test]
    fn transfer_below_minimum_rate_is_stalled() {
        assert!(sampled(STALLED_SAMPLES, Turn::Client, BYTES_PER_SAMPLE_MIN - 1).is_stalled());
        assert!(!sampled(STALLED_SAMPLES, Turn::Client, BYTES_PER_SAMPLE_MIN).is_slow());
    }

    #[test]
    fn request_waiting_for_backend_is_not_stalled() {
        let mut progress = sampled(STALLED_SAMPLES, Turn::Node, 0);
        assert!(!progress.is_slow() && !progress.is_stalled());
        progress = sampled(STALLED_SAMPLES, Turn::Client, 0);
        progress.record(Sample { turn: Turn::Node, moved: 0 });
        assert_eq!(progress.idle_samples(), 0);
    }

    #[test]
    fn idle_connection_becomes_slow_later_and_never_stalled() {
        assert!(!sampled(STALLED_SAMPLES - 1, Turn::Either, 0).is_slow());
        assert!(sampled(STALLED_SAMPLES, Turn::Either, 0).is_slow());
        assert!(!sampled(STALLED_SAMPLES * 10, Turn::Either, 0).is_stalled());
    }
}
