//! Checks that draining nodes receive no new requests, once their peers and clients must know that they
//! drain.

use std::time::Duration;

use super::{SETTLED, name, violation};
use crate::fleet::ReceivedRequest;
use crate::judge::Sample;
use crate::run::RunContext;
use crate::run::truth::Component;
use crate::scenario::Load;

/// Checks that other nodes send no requests to a draining node once they must know that it drains.
pub(super) fn not_by_who_leaves(
    stage: &RunContext,
    receipt: &ReceivedRequest,
    (edge, server): (&str, &str),
    at: Duration,
) {
    let truth = stage.truth.borrow();
    let since = at.checked_sub(SETTLED);
    let way = |from: &str, to: &str| Component::Way(from.to_owned(), to.to_owned());
    let told = edge != server
        && truth.draining_since(server).is_some_and(|since| since + LEAVING_KNOWN < at)
        && [way(server, edge), way(edge, server)].iter().all(|way| truth.is_sound(way, since))
        && truth.is_node_sound(edge, since);
    drop(truth);
    if told {
        let what = format!("{} was sent to {server}, which had long been draining", receipt.target);
        violation(stage, "not-by-who-leaves", Some(edge), what);
    }
}

/// Checks that a draining node serves its own clients for a limited time and then accepts nothing new.
pub(super) fn not_from_who_has_left(stage: &RunContext, sample: &Sample, load: &Load) {
    let truth = stage.truth.borrow();
    let asked = sample.sent.saturating_sub(LEAVING_KNOWN);
    // The node measures this time by its own clock.
    let closed = truth.life(&sample.last_edge).is_some_and(|life| {
        life.draining_since().is_some_and(|since| life.own_time(since, asked) > ACCEPTING)
    });
    drop(truth);
    if closed && sample.fate.is_served() {
        let what = format!(
            "{} was accepted by {}, which had long been draining",
            name(load, sample),
            sample.last_edge
        );
        violation(stage, "not-by-who-leaves", Some(&sample.last_edge), what);
    }
}

/// Maximum time until peers know that a node drains: the next probe reports it, or the one after it.
const LEAVING_KNOWN: Duration = Duration::from_secs(1);
/// How long a draining node accepts new requests from clients: the default of `drain.delay`.
const ACCEPTING: Duration = Duration::from_secs(5);
