//! Checks for excessive resource usage at the end, when no client is waiting any more.

use super::RunContext;

/// Checks everything that the environment can measure.
pub(super) fn check(context: &RunContext) {
    // A stalled node cannot release anything.
    let can_respond = |node: &str| context.truth.borrow().can_respond(node);
    for (node, what) in context.driver.growth().into_iter().filter(|(node, _)| can_respond(node)) {
        context.violation("nothing-grows", Some(&node), what);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::testing::{TestRun, ms};

    #[test]
    fn growth_is_a_violation_unless_the_node_is_stalled() {
        let run = TestRun::new(&["fault = [{ kind = 'stall', at = '1s', nodes = ['eu-1'] }]"]);
        run.fleet().growth =
            ["eu-1", "us-1"].map(|node| (node.to_owned(), "1 request in flight".to_owned())).into();
        check(&run.advance_to(ms(2_000)).context);
        let violations = run.outcome().violations;
        let found: Vec<_> =
            violations.iter().map(|found| (&*found.invariant, found.node.as_deref())).collect();
        assert_eq!(found, [("nothing-grows", Some("us-1"))]);
    }
}
