//! Checks that draining nodes receive no new requests, once their peers and clients must know that they
//! drain.

use std::time::Duration;

use super::{Delivery, FinishedRequest, SETTLED};
use crate::run::truth::Component;

impl Delivery<'_> {
    /// Checks that other nodes send no requests to a draining node once they must know that it drains.
    pub(super) fn check_server_is_not_draining(&self) {
        let (edge, server, truth) = (self.edge.node, self.server.node, self.stage.truth.borrow());
        let since = self.at.checked_sub(SETTLED);
        let told = edge != server
            && truth.draining_since(server).is_some_and(|since| since + LEAVING_KNOWN < self.at)
            && [Component::way(server, edge), Component::way(edge, server)]
                .iter()
                .all(|way| truth.is_sound(way, since))
            && truth.is_node_sound(edge, since);
        if told {
            let what = format!("{} was sent to {server}, which had long been draining", self.receipt.target);
            self.stage.violation("not-by-who-leaves", Some(edge), what);
        }
    }
}

impl FinishedRequest<'_> {
    /// Checks that a draining node serves its own clients for a limited time and then accepts nothing new.
    pub(super) fn check_edge_has_not_left(&self) {
        let asked = self.sample.sent.saturating_sub(LEAVING_KNOWN);
        // The node measures this time by its own clock.
        let closed = self.stage.truth.borrow().life(self.last_edge()).is_some_and(|life| {
            life.draining_since().is_some_and(|since| life.own_time(since, asked) > ACCEPTING)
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
