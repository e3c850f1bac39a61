//! Metrics of the history of the fleet's documents.

use std::sync::atomic::Ordering;

use graticule_node_consensus::history::{Catalogue, ChangeState};
use graticule_node_control::history::{HistoryState, HistoryStatus};
use graticule_node_state::NodeState;
use graticule_node_telemetry_core::metrics::Exposition;

/// Adds the metric families if there is a history.
pub(super) fn write(history: &HistoryState, shared: &NodeState, page: &mut Exposition) {
    let catalogue = &history.catalogue;
    if catalogue.index() == 0 {
        return;
    }
    let help = "Index of the last entry of the history of documents that this node has.";
    page.gauge("graticule_history_index", help, catalogue.index() as f64);
    let own = &shared.snapshot().here.node;
    if catalogue.voters().any(|voter| voter.is_voter && voter.node == *own) {
        write_voter(&history.status, page);
    }
    let help = "Kinds of conflicts between the histories of nodes that this node knows of.";
    page.gauge("graticule_history_conflicts", help, history.status.conflicts.len() as f64);
    let condition = history.progress.condition.clone().unwrap_or_default();
    let help = "Whether this node cannot save the history: 1 or 0.";
    page.gauge("graticule_history_disk_failing", help, condition.is_disk_failing.into());
    let help = "Changes that this node has given up for a recovery, until the next change.";
    page.gauge("graticule_history_changes_discarded", help, condition.discarded.into());
    let help = "Changes of documents that are being rolled out, halted on some nodes, or rolled back.";
    page.gauges("graticule_history_changes", help);
    page.samples("state", changes(catalogue));
    let help = "Documents that were rejected because of their signatures.";
    page.counter(
        "graticule_history_documents_rejected_total",
        help,
        shared.counters.documents_rejected.load(Ordering::Relaxed) as f64,
    );
}

/// Adds the metrics that only voters have.
fn write_voter(HistoryStatus { leader, silent_voters, .. }: &HistoryStatus, page: &mut Exposition) {
    let help = "Whether the history has a leader as this voter sees it: 1 or 0.";
    page.gauge("graticule_history_has_leader", help, leader.is_some().into());
    let help = "Voters that do not respond to the leader.";
    page.gauge("graticule_history_voters_silent", help, silent_voters.len() as f64);
}

/// Returns the number of changes in each state other than being in force everywhere.
fn changes(catalogue: &Catalogue) -> [(&'static str, u64); 3] {
    let mut rolling = 0;
    let mut halted = 0;
    let mut rolled_back = 0;
    for change in catalogue.changes() {
        match change.state {
            ChangeState::Rolling { .. } => rolling += 1,
            ChangeState::Halted { .. } => halted += u64::from(!catalogue.nodes(change).is_empty()),
            ChangeState::RolledBack { .. } => rolled_back += 1,
            ChangeState::Active => {}
        }
    }
    [("rolling", rolling), ("halted", halted), ("rolled-back", rolled_back)]
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use graticule_gossip_core::NodeName;
    use graticule_node_base::signer_key::SignerKey;
    use graticule_node_consensus::history::{
        Change, Contents, Entry, Halt, Revision, Scope, Signature, SignedDocument, Stage, VoterChange,
    };
    use graticule_node_link::testing::policy;
    use graticule_node_state::testing::snapshot;

    use super::*;

    fn version(version: u64) -> SignedDocument {
        let key = SignerKey::new([0; 32]);
        let signature = Signature::new([0; 64]);
        let contents = Some(Contents(bytes::Bytes::new()));
        SignedDocument { path: "tenants/acme.toml".parse().unwrap(), version, contents, key, signature }
    }

    fn publish(catalogue: &mut Catalogue, index: u64, first: u64) {
        let revisions = vec![Revision { document: version(first), fallback: version(first + 1) }];
        let change = Change {
            accepted_ms: 0,
            note: String::new(),
            revisions,
            immediate: false,
            summary: None,
            memos: None,
            forced: None,
        };
        catalogue.apply(index, &Entry::Change(change)).unwrap();
    }

    fn text(catalogue: &Catalogue, leader: Option<NodeName>) -> String {
        let (shared, _) = NodeState::new(snapshot(policy(&[]), ("node-1", "eu"), &[]), 1);
        let mut page = Exposition::default();
        let state = HistoryState {
            catalogue: Arc::new(catalogue.clone()),
            status: HistoryStatus { leader, ..HistoryStatus::default() },
            ..HistoryState::default()
        };
        write(&state, &shared, &mut page);
        page.text()
    }

    #[test]
    fn halted_change_is_counted_until_it_is_replaced() {
        let mut catalogue = Catalogue::found(7, vec![version(1)], 1, 0);
        publish(&mut catalogue, 2, 2);
        let has = |catalogue: &Catalogue, state: &str, count: u64| {
            let text = text(catalogue, None);
            let sample = format!("{{state=\"{state}\"}} {count}\n");
            assert!(text.contains(&sample), "{sample} in {text}");
        };
        has(&catalogue, "rolling", 1);
        let stage =
            |change, scope| Entry::Stage(Stage { change, scope, requests: 0, failures: None, is_move: None });
        catalogue.apply(3, &stage(2, Scope::Nodes(vec!["node-1".parse().unwrap()]))).unwrap();
        let halt = |change, is_kept| Entry::Halt(Halt { change, reason: "errors".to_owned(), is_kept });
        catalogue.apply(4, &halt(2, true)).unwrap();
        has(&catalogue, "rolling", 0);
        has(&catalogue, "halted", 1);
        publish(&mut catalogue, 5, 4);
        has(&catalogue, "halted", 1);
        catalogue.apply(6, &stage(5, Scope::All)).unwrap();
        has(&catalogue, "halted", 0);
        publish(&mut catalogue, 7, 6);
        catalogue.apply(8, &halt(7, false)).unwrap();
        has(&catalogue, "rolled-back", 1);
    }

    #[test]
    fn only_voters_report_whether_there_is_a_leader() {
        assert_eq!(text(&Catalogue::default(), None), "", "there is no history");
        let mut catalogue = Catalogue::found(7, vec![version(1)], 1, 0);
        assert!(!text(&catalogue, None).contains("has_leader"));
        let node: NodeName = "node-1".parse().unwrap();
        let voter = VoterChange { id: 1, node: node.clone(), is_voter: true, wanted: None };
        catalogue.apply(1, &Entry::Voter(voter)).unwrap();
        assert!(text(&catalogue, None).contains("graticule_history_has_leader 0\n"));
        assert!(text(&catalogue, Some(node)).contains("graticule_history_has_leader 1\n"));
    }
}
