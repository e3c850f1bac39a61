//! Checks that draining nodes receive no new requests, once their peers and clients must know that they
//! drain.

use std::time::Duration;

use super::{Delivery, FinishedRequest, SETTLED};
use crate::run::truth::Component;

impl Delivery<'_> {
    /// Checks that other nodes send no requests to a draining node once they must know that it drains.
    pub(super) fn check_server_is_not_draining(&self) {
        let edge = self.edge.node;
        let server = self.server.node;
        let truth = self.context.truth.borrow();
        let since = self.at.checked_sub(SETTLED);
        let is_announced = edge != server
            && truth.draining_since(server).is_some_and(|since| since + LEAVING_KNOWN < self.at)
            && [Component::way(server, edge), Component::way(edge, server)]
                .iter()
                .all(|way| truth.is_sound(way, since))
            && truth.is_node_sound(edge, since);
        if is_announced {
            let what = format!("{} was sent to {server}, which had long been draining", self.receipt.target);
            self.context.violation("not-by-who-leaves", Some(edge), what);
        }
    }
}

impl FinishedRequest<'_> {
    /// Checks that a draining node serves its own clients for a limited time and then accepts nothing new.
    pub(super) fn check_edge_has_not_left(&self) {
        let drain_deadline = self.sample.sent.saturating_sub(LEAVING_KNOWN);
        // The node measures this time by its own clock.
        let closed = self.context.truth.borrow().life(self.last_edge()).is_some_and(|life| {
            life.draining_since().is_some_and(|since| life.own_time(since, drain_deadline) > ACCEPTING)
        });
        if closed && self.sample.fate.is_served() {
            let what = format!("was accepted by {}, which had long been draining", self.last_edge());
            self.violation("not-by-who-leaves", &what);
        }
    }
}

/// Maximum time until peers know that a node drains: the next probe reports it, or the one after it.
const LEAVING_KNOWN: Duration = Duration::from_secs(1);
/// How long a draining node accepts new requests from clients: the default of `drain.delay`.
const ACCEPTING: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use crate::run::testing::{NONE, answered, receipt, received, refused, sample, served};

    const TOO_LATE: [&str; 1] = ["not-by-who-leaves"];
    const DRAIN: &str = "fault = [{ kind = 'drain', at = '10s', nodes = ['us-1'] }]";

    fn drain_and(fault: &str) -> String {
        DRAIN.replace("}]", &format!("}}, {{ {fault} }}]"))
    }

    #[test]
    fn peers_stop_sending_one_second_after_a_node_begins_to_drain() {
        assert_eq!(received(&[DRAIN], &receipt(&["eu-1", "us-1"], "us", 10_900)), NONE);
        assert_eq!(received(&[DRAIN], &receipt(&["eu-1", "us-1"], "us", 11_100)), TOO_LATE);
    }

    #[test]
    fn draining_node_may_serve_and_relay_the_requests_of_its_own_clients() {
        assert_eq!(received(&[DRAIN], &receipt(&["us-1"], "us", 13_000)), NONE);
        assert_eq!(received(&[DRAIN], &receipt(&["us-1", "eu-1"], "eu", 13_000)), NONE);
    }

    #[test]
    fn edge_with_a_faulty_link_need_not_know_of_the_drain() {
        let faults = drain_and("kind = 'cut', at = '5s', from = ['us-1'], to = ['eu-1']");
        assert_eq!(received(&[&faults], &receipt(&["eu-1", "us-1"], "us", 13_000)), NONE);
        assert_eq!(received(&[&faults], &receipt(&["eu-2", "us-1"], "us", 13_000)), TOO_LATE);
    }

    #[test]
    fn node_accepts_no_clients_one_second_after_its_delay() {
        assert_eq!(answered(&[DRAIN], &sample("us-1", 15_900, served("us"))), NONE);
        assert_eq!(answered(&[DRAIN], &sample("us-1", 16_100, served("us"))), TOO_LATE);
        assert_eq!(answered(&[DRAIN], &sample("us-1", 16_100, refused(503, "draining"))), NONE);
    }

    #[test]
    fn delay_is_measured_by_the_clock_of_the_node() {
        let faults = drain_and("kind = 'clock', at = '0s', nodes = ['us-1'], drift_ppm = -500000");
        assert_eq!(answered(&[&faults], &sample("us-1", 20_900, served("us"))), NONE);
        assert_eq!(answered(&[&faults], &sample("us-1", 21_100, served("us"))), TOO_LATE);
    }

    #[test]
    fn node_serves_again_after_its_drain_is_cancelled() {
        let cancelled = "fault = [{ kind = 'drain', at = '10s', for = '2s', nodes = ['us-1'] }]";
        assert_eq!(received(&[cancelled], &receipt(&["eu-1", "us-1"], "us", 20_000)), NONE);
        assert_eq!(answered(&[cancelled], &sample("us-1", 20_000, served("us"))), NONE);
    }
}
