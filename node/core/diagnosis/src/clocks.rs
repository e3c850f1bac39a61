//! The problem of a node whose wall clock differs from those of the others.

use std::time::Duration;

use graticule_node_api::Finding;

use crate::kind::{Kind, Severity};
use crate::words::format_duration;

/// A clock that is off.
#[derive(Debug, Clone, Copy)]
pub struct SkewedClock<'a> {
    pub node: &'a str,
    pub amount: Duration,
    pub is_ahead: bool,
    /// The other node if no majority says which of the two is right.
    pub rival: Option<&'a str>,
}

impl SkewedClock<'_> {
    pub fn finding(self) -> Finding {
        let Self { node, amount, is_ahead, rival } = self;
        let direction = if is_ahead { "ahead" } else { "behind" };
        let amount = format_duration(amount);
        let (summary, cause) = match rival {
            None => (
                format!("the clock of {node} is {amount} {direction}"),
                "it differs from most clocks of the fleet, whose time quotas use".to_owned(),
            ),
            Some(rival) => (
                format!("the clocks of {node} and {rival} differ by {amount}"),
                format!(
                    "no majority says which is right; {node} is {direction}, and quotas use the time of {rival}"
                ),
            ),
        };
        Kind::ClockSkew.finding(Severity::Warning, node, summary, cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_names_the_node_and_without_a_majority_also_the_other() {
        let clock =
            SkewedClock { node: "us-1", amount: Duration::from_mins(5), is_ahead: false, rival: None };
        let finding = clock.finding();
        assert_eq!((&*finding.kind, &*finding.summary), ("clock-skew", "the clock of us-1 is 5 min behind"));
        assert!(SkewedClock { rival: Some("eu-1"), ..clock }.finding().summary.contains("us-1 and eu-1"));
    }
}
