//! Measures the recent packet loss of a tunnel.

use std::cell::Cell;
use std::time::Duration;

use graticule_node_atomics::Moment;
use quinn::Connection;

/// Compares a connection's counters with those of some seconds ago.
#[derive(Debug, Default)]
pub(super) struct LossMeter {
    /// When the counters were read, and the packets that had been sent and lost by then.
    before: Cell<Option<(Moment, u64, u64)>>,
}

impl LossMeter {
    /// Returns the share of packets that were lost since the last measurement, if it is time for another
    /// one. That takes longer if probes `are_rare`.
    pub(super) fn measure(&self, connection: &Connection, are_rare: bool, now: Moment) -> Option<f32> {
        let interval = if are_rare { RARE_PROBES_INTERVAL } else { INTERVAL };
        let before = self.before.get();
        if before.is_some_and(|(at, ..)| now.since(at) < interval) {
            return None;
        }
        let path = connection.stats().path;
        self.before.set(Some((now, path.sent_packets, path.lost_packets)));
        let (_, sent, lost) = before?;
        Some(share(path.sent_packets.saturating_sub(sent), path.lost_packets.saturating_sub(lost)))
    }
}

/// Returns the share rounded to whole percent, so that it only changes if the difference matters.
fn share(sent: u64, lost: u64) -> f32 {
    let share = lost as f32 / sent.max(1) as f32;
    (share.min(1.0) * 100.0).round() / 100.0
}

/// A tunnel sends about ten packets a second, which are too few for a shorter interval.
const INTERVAL: Duration = Duration::from_secs(5);
const RARE_PROBES_INTERVAL: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_is_in_whole_percent() {
        let shares = [(0, 0), (50, 0), (60, 1), (50, 25), (10, 20)].map(|(sent, lost)| share(sent, lost));
        assert_eq!(shares.map(|share| share.to_string()), ["0", "0", "0.02", "0.5", "1"]);
    }
}
