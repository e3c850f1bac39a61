//! Tells operators about conflicts between the histories of nodes, and the way out of each.

use std::collections::{BTreeMap, BTreeSet};

use graticule_gossip_core::NodeName;
use graticule_node_api::history::HistoryConflict;
use graticule_node_consensus::history::{Condition, ConflictKind, ConflictReport};

/// Returns one description for each kind among `reports`, each of which names the node that has found it.
pub(crate) fn describe<'r>(
    reports: impl Iterator<Item = (&'r NodeName, &'r ConflictReport)>,
) -> Vec<HistoryConflict> {
    let mut by_kind: BTreeMap<ConflictKind, Vec<_>> = BTreeMap::new();
    for (finder, report) in reports {
        by_kind.entry(report.kind).or_default().push((finder, report));
    }
    by_kind.iter().map(|(kind, reports)| of_kind(*kind, reports)).collect()
}

fn of_kind(kind: ConflictKind, reports: &[(&NodeName, &ConflictReport)]) -> HistoryConflict {
    let nodes: BTreeSet<_> = reports.iter().flat_map(|(finder, report)| [*finder, &report.node]).collect();
    let histories: BTreeSet<_> = reports.iter().map(|(_, report)| report.history).collect();
    let (label, relation) = match kind {
        ConflictKind::OtherHistory => ("other-history", "have histories that were founded separately"),
        ConflictKind::Fork => ("fork", "each have changes that the other lacks"),
        ConflictKind::LostChanges => ("lost-changes", "differ, because the second has lost changes"),
        ConflictKind::UnverifiedRecovery => {
            ("unverified-recovery", "differ, because the first does not accept the signature of a recovery")
        }
    };
    let example = reports.first().map(|(finder, report)| format!("{finder} and {} {relation}", report.node));
    HistoryConflict {
        kind: label.to_owned(),
        nodes: nodes.into_iter().map(ToString::to_string).collect(),
        histories: histories.into_iter().map(|history| format!("{history:016x}")).collect(),
        detail: format!(
            "{}; compare `graticule history show` of both, save what you need with `graticule history export`, and \
             run `{RECOVER}` with the --admin of the node whose documents are to stay",
            example.unwrap_or_default()
        ),
    }
}

/// Returns the conflict of a history without a leader, if too few of its voters have their whole log to elect one.
pub(crate) fn voters_behind<'c>(
    voters: &[NodeName],
    conditions: impl Iterator<Item = (&'c NodeName, &'c Condition)>,
) -> Option<HistoryConflict> {
    let behind = conditions.filter(|(node, condition)| condition.is_log_behind && voters.contains(node));
    let nodes: BTreeSet<_> = behind.map(|(node, _)| node.to_string()).collect();
    let nodes = Vec::from_iter(nodes);
    let detail = format!(
        "the voters {} have lost entries of the history, as after a restore from a backup or the loss of a disk, and \
         do not lead; run `{RECOVER}` with the --admin of a node that has the latest changes",
        nodes.join(", ")
    );
    let kind = "voters-behind".to_owned();
    (!nodes.is_empty() && 2 * nodes.len() >= voters.len()).then(|| HistoryConflict {
        kind,
        nodes,
        histories: Vec::new(),
        detail,
    })
}

const RECOVER: &str = "graticule history recover --others-are-gone";

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> [NodeName; 3] {
        ["a", "b", "c"].map(|name| name.parse().unwrap())
    }

    #[test]
    fn reports_of_one_kind_are_one_conflict_with_a_way_out() {
        let [a, b, c] = nodes();
        let report = |node: &NodeName, history| ConflictReport {
            kind: ConflictKind::OtherHistory,
            node: node.clone(),
            history,
        };
        let conflicts =
            describe([(&a, &report(&b, 2)), (&b, &report(&a, 1)), (&c, &report(&b, 2))].into_iter());
        let [conflict] = &conflicts[..] else { panic!("{conflicts:?}") };
        assert_eq!((conflict.nodes.join(" "), conflict.histories.len()), ("a b c".to_owned(), 2));
        assert!(conflict.detail.starts_with("a and b have histories") && conflict.detail.contains(RECOVER));
    }

    #[test]
    fn voters_are_behind_if_the_others_are_no_majority() {
        let voters = nodes();
        let behind = Condition { is_log_behind: true, ..Condition::default() };
        let conflict =
            |count| voters_behind(&voters, voters.iter().take(count).map(|voter| (voter, &behind)));
        assert_eq!([conflict(0), conflict(1)], [None, None]);
        assert_eq!(conflict(2).unwrap().nodes, ["a", "b"]);
    }
}
