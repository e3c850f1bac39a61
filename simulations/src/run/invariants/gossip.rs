//! Checks that gossip reports no healthy node dead.

use std::time::Duration;

use super::SETTLED;
use crate::run::RunContext;
use crate::scenario::{Fault, Occurrence, Scenario};

/// Checks a report of gossip that a node is dead. A healthy node must not be reported dead unless packet
/// loss or latency exceed what gossip must tolerate.
pub(in crate::run) fn called_dead(stage: &RunContext, node: &str, dead: &str) {
    stage.count_check();
    let truth = stage.truth.borrow();
    let since = stage.now().checked_sub(SETTLED);
    let well = [node, dead].iter().all(|node| truth.is_node_sound(node, since));
    let borne = || {
        stage.scenario.faults.iter().all(|timed| is_borne_by_gossip(&timed.fault))
            && slowest(&stage.scenario) <= SILENCE_BORNE
    };
    if well && borne() {
        drop(truth);
        let what = format!("gossip reports {dead} dead to {node}, but it is healthy");
        stage.violation("nobody-is-evicted", Some(node), what);
    }
}

fn is_borne_by_gossip(fault: &Fault) -> bool {
    match fault {
        Fault::Cut { .. } | Fault::Partition { .. } => false,
        Fault::Link { impairment, .. } => {
            impairment.loss <= LOSS_BORNE && impairment.bytes_per_second.is_none()
        }
        _ => true,
    }
}

/// Returns the maximum additional latency on any link at any time, with all link faults that are active
/// simultaneously.
fn slowest(scenario: &Scenario) -> Duration {
    let slow = |occurrence: &Occurrence| match &scenario.faults[occurrence.fault].fault {
        Fault::Link { impairment, .. } => impairment.latency + impairment.jitter,
        _ => Duration::ZERO,
    };
    let all = scenario.occurrences();
    let together = all.iter().map(|one| {
        let lasts = |other: &&Occurrence| other.at <= one.at && other.ends.is_none_or(|ends| ends >= one.at);
        all.iter().filter(lasts).map(slow).sum()
    });
    together.max().unwrap_or_default()
}

/// How much packets may suddenly be delayed without a node being reported dead. Gossip considers a node
/// dead after it has been silent for eight times the average interval between its messages. In a small
/// fleet, where each message arrives from several peers, that may be only 0.6 s.
const SILENCE_BORNE: Duration = Duration::from_millis(500);
/// The share of packets that may be lost without a node being reported dead.
const LOSS_BORNE: f64 = 0.2;
