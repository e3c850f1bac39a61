//! Computes how much of a report's period lies in gaps, which are the times about which its records prove nothing.

use std::collections::BTreeMap;

use crate::audit::{Coverage, Finding, NodeGap};
use crate::period::Period;
use crate::stamp::Interval;

pub(super) fn of(findings: &[Finding], period: Period) -> Coverage {
    let mut by_node = BTreeMap::<Option<&String>, Vec<Interval>>::new();
    for finding in findings {
        if let Some(gap) = finding.gap {
            by_node.entry(finding.node.as_ref()).or_default().push(gap);
        }
    }
    Coverage {
        period_ms: period.interval().length_ms(),
        uncovered_ms: union_ms(by_node.values().flatten().copied().collect()),
        fleet_uncovered_ms: by_node.remove(&None).map_or(0, union_ms),
        nodes: by_node
            .into_iter()
            .filter_map(|(node, gaps)| Some(NodeGap { node: node?.clone(), uncovered_ms: union_ms(gaps) }))
            .collect(),
    }
}

fn union_ms(mut gaps: Vec<Interval>) -> u64 {
    gaps.sort_unstable();
    let (mut sum_ms, mut reached_ms) = (0, 0);
    for gap in gaps {
        sum_ms += gap.last_ms.saturating_sub(gap.first_ms.max(reached_ms));
        reached_ms = reached_ms.max(gap.last_ms);
    }
    sum_ms
}
