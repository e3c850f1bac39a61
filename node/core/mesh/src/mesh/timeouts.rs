//! The probe interval of a peer, and how long its probes and responses may take to arrive.

use std::time::Duration;

/// Returns the probe interval for a peer with this lowest round-trip time. The interval is slightly
/// longer than the round trip, so that the response arrives before the next probe, which acknowledges
/// it, and lies between [`PROBE_INTERVAL_MIN`] and [`PROBE_INTERVAL_MAX`].
///
/// The report in a probe takes half a round trip to arrive, so sending it much more often has hardly any
/// benefit. At any distance, one probe may be lost before silence makes the peer suspect. With
/// round-trip times of 50 to 100 ms, that leaves less than two regular intervals plus jitter, so these
/// peers are probed slightly more often.
pub fn probe_interval(rtt: Duration) -> Duration {
    let by_rtt = (rtt.saturating_mul(11) / 10).clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX);
    by_rtt.min(silence(rtt).saturating_sub(3 * SLACK) / 2)
}

/// Returns how long a peer with this lowest round-trip time may take to accept a request.
pub fn acceptance_timeout(rtt: Duration) -> Duration {
    rtt.saturating_mul(3).max(ACCEPTANCE_TIMEOUT_MIN)
}

/// Returns how long a peer may send no probe until it becomes suspect. A failed peer must get no more
/// requests max(250 ms, 3 x RTT) after its failure, and its last probe arrives half a round trip after
/// the failure:
///
/// ```text
/// RTT / 2 + silence + slack = max(250 ms, 3 x RTT)
/// ```
///
/// The slack covers timer delays and the time to publish the new state.
pub(super) fn silence(rtt: Duration) -> Duration {
    detection_time_max(rtt).saturating_sub(rtt / 2 + SLACK)
}

/// Returns how long a peer that still sends probes may leave those of this node unanswered, because they
/// may not arrive there. This includes one interval, because a late answer is only sent with the peer's
/// next probe.
pub(super) fn answer_timeout(rtt: Duration) -> Duration {
    detection_time_max(rtt).saturating_add(probe_interval(rtt))
}

/// Returns how long an acknowledgement in a request tunnel outweighs every reason to suspect the peer. A peer that fails
/// right after sending it is suspect no later than by its silence, or by a request that it does not accept.
pub(super) fn acknowledgement_validity(rtt: Duration) -> Duration {
    silence(rtt).min(acceptance_timeout(rtt).saturating_sub(rtt))
}

/// Returns how long a resting peer may send nothing, or leave a probe unanswered, until it is probed often again.
pub(super) fn rest_timeout(rtt: Duration) -> Duration {
    rtt.saturating_add(REST_INTERVAL + PROBE_INTERVAL_MAX)
}

/// Returns how long after its failure a peer may still get requests.
fn detection_time_max(rtt: Duration) -> Duration {
    rtt.saturating_mul(3).max(SILENCE_MAX)
}

/// The probe interval of the nearest peers.
pub const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The probe interval of the farthest peers.
pub const PROBE_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// The probe interval of two nodes of a large fleet that do not use each other.
pub const REST_INTERVAL: Duration = Duration::from_secs(3);
/// How long after a peer has become suspect it is awaited by requests that can go nowhere else. It may only be starved of
/// CPU. If it is dead, clients get their refusal before the 10 s after which many give up.
pub const SUSPECT_WAIT_MAX: Duration = Duration::from_secs(8);
const ACCEPTANCE_TIMEOUT_MIN: Duration = Duration::from_millis(150);
const SILENCE_MAX: Duration = Duration::from_millis(250);
pub(super) const SLACK: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn timeouts_depend_on_round_trip_time() {
        // RTT; interval; acceptance timeout max(150, 3 x RTT); silence max(250, 3 x RTT) - RTT / 2 - 10;
        // in milliseconds.
        for (rtt, interval, requests, silent) in [
            (0, 100, 150, 240),
            (20, 100, 150, 230),
            (40, 95, 150, 220),
            (80, 85, 240, 200),
            (100, 105, 300, 240),
            (200, 220, 600, 490),
            (300, 250, 900, 740),
        ] {
            let rtt = ms(rtt);
            let limits = (probe_interval(rtt), acceptance_timeout(rtt), silence(rtt));
            assert_eq!(limits, (ms(interval), ms(requests), ms(silent)), "for {rtt:?}");
        }
    }

    proptest! {
        #[test]
        fn one_lost_probe_is_tolerated_at_any_distance(rtt in 0u64..2_000_000) {
            let rtt = Duration::from_micros(rtt);
            prop_assert!(silence(rtt) >= 2 * probe_interval(rtt) + 3 * SLACK, "{:?}", silence(rtt));
            prop_assert!(probe_interval(rtt) >= Duration::from_millis(80));
            prop_assert!(answer_timeout(rtt) >= rtt + 2 * probe_interval(rtt));
        }
    }
}
