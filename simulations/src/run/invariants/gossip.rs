//! Checks that gossip reports no healthy node dead.

use std::time::Duration;

use super::SETTLED;
use crate::run::RunContext;
use crate::scenario::{Fault, Occurrence, Scenario};

/// Checks a report of gossip that a node is dead. A healthy node must not be reported dead unless packet
/// loss or latency exceed what gossip must tolerate.
pub(in crate::run) fn called_dead(context: &RunContext, node: &str, dead: &str) {
    context.count_check();
    let truth = context.truth.borrow();
    let since = context.now().checked_sub(SETTLED);
    let well = [node, dead].iter().all(|node| truth.is_node_sound(node, since))
        && context.scenario.fleet.can_gossip(node, dead, |public| truth.is_node_sound(public, since));
    let borne = || {
        context.scenario.faults.iter().all(|timed| is_borne_by_gossip(&timed.fault))
            && slowest(&context.scenario) <= SILENCE_BORNE
    };
    if well && borne() {
        drop(truth);
        let what = format!("gossip reports {dead} dead to {node}, but it is healthy");
        context.violation("nobody-is-evicted", Some(node), what);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::testing::{NONE, TestRun, ms};
    use crate::testing::TWO_SITES;

    const EVICTED: [&str; 1] = ["nobody-is-evicted"];

    /// Returns the violations if `eu-1` considers `us-1` dead after 30 s.
    fn reported_dead(faults: &[&str]) -> Vec<String> {
        let faults: Vec<_> = faults.iter().map(|fault| format!("{{ {fault} }}")).collect();
        let run = TestRun::new(&[&format!("fault = [{}]", faults.join(", "))]);
        run.advance_to(ms(30_000)).check(|context| called_dead(context, "eu-1", "us-1"))
    }

    fn link(keys: &str) -> String {
        format!("kind = 'link', from = ['any'], to = ['any'], {keys}")
    }

    #[test]
    fn death_is_a_violation_only_if_both_nodes_were_healthy() {
        assert_eq!(reported_dead(&["kind = 'crash', at = '20s', nodes = ['eu-2']"]), EVICTED);
        assert_eq!(reported_dead(&["kind = 'crash', at = '20s', nodes = ['us-1']"]), NONE);
        assert_eq!(reported_dead(&["kind = 'stall', at = '10s', for = '5s', nodes = ['eu-1']"]), NONE);
        assert_eq!(reported_dead(&["kind = 'stall', at = '10s', for = '3s', nodes = ['eu-1']"]), EVICTED);
    }

    #[test]
    fn sites_behind_nat_must_hear_of_each_other_while_a_public_node_is_healthy() {
        let with = |fault: &str| {
            let run = TestRun::new(&[&TWO_SITES[..], &[fault]].concat());
            run.advance_to(ms(30_000)).check(|context| called_dead(context, "eu-1", "us-1"))
        };
        assert_eq!(
            with("fault = [{ kind = 'nat', at = '29s', region = 'us', how = 'new-address' }]"),
            EVICTED
        );
        assert_eq!(with("fault = [{ kind = 'crash', at = '20s', nodes = ['uk-1'] }]"), NONE);
    }

    #[test]
    fn gossip_need_not_tolerate_cut_or_narrow_links() {
        assert_eq!(reported_dead(&["kind = 'cut', at = '1s', from = ['us-1'], to = ['eu-1']"]), NONE);
        assert_eq!(reported_dead(&["kind = 'partition', at = '1s', groups = [['us-1'], ['eu-1']]"]), NONE);
        assert_eq!(reported_dead(&[&link("at = '1s', bytes_per_second = 1000")]), NONE);
    }

    #[test]
    fn gossip_must_tolerate_the_loss_of_a_fifth() {
        assert_eq!(reported_dead(&[&link("at = '1s', loss = 0.2")]), EVICTED);
        assert_eq!(reported_dead(&[&link("at = '1s', loss = 0.21")]), NONE);
    }

    #[test]
    fn gossip_must_tolerate_500_ms_including_jitter() {
        assert_eq!(reported_dead(&[&link("at = '1s', latency = '400ms', jitter = '100ms'")]), EVICTED);
        assert_eq!(reported_dead(&[&link("at = '1s', latency = '400ms', jitter = '101ms'")]), NONE);
    }

    #[test]
    fn latencies_add_up_only_while_their_faults_overlap() {
        let first = link("at = '1s', for = '10s', latency = '300ms'");
        assert_eq!(reported_dead(&[&first, &link("at = '5s', latency = '300ms'")]), NONE);
        assert_eq!(reported_dead(&[&first, &link("at = '12s', latency = '300ms'")]), EVICTED);
    }
}
