//! Checks for excessive resource usage at the end, when no client is waiting any more.

use super::RunContext;

/// Checks everything that the environment can measure.
pub(super) fn check(stage: &RunContext) {
    // A stalled node cannot release anything.
    let can_respond = |node: &str| stage.truth.borrow().can_respond(node);
    for (node, what) in stage.driver.growth().into_iter().filter(|(node, _)| can_respond(node)) {
        stage.violation("nothing-grows", Some(&node), what);
    }
}
