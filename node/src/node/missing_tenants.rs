//! Finds out whether the history may have tenants or hosts that this node's documents lack. A server name without a
//! tenant may then belong to one that must not be decrypted here.

use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_gossip_core::RefusedDocuments;
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_state::NodeState;
use tokio::time::sleep;

/// Keeps `may_lack_tenants` of the node's readiness up to date, for ever.
pub(super) async fn follow(shared: &NodeState, history: &HistoryHandle, is_first_start: bool) {
    let flag = &shared.readiness.may_lack_tenants;
    let mut published = shared.published();
    let mut has_caught_up = false;
    loop {
        let known = Knowledge::of(&history.state());
        // The flag stays set until the workers have these documents, and their errors are recorded.
        let presentation = history.state().presentation;
        while flag.load(Ordering::Relaxed) && !shared.documents_in_use.include(presentation) {
            sleep(POLL_INTERVAL).await;
        }
        // Later, a node is behind for a moment with every change.
        has_caught_up |= known.has_history && !known.is_behind;
        let may_lack_tenants = if known.has_history {
            !has_caught_up || known.has_left_out || shared.reloads.documents() != RefusedDocuments::default()
        } else {
            !known.trusts_files(is_first_start, !shared.snapshot().policy.tenants.is_empty())
        };
        flag.store(may_lack_tenants, Ordering::Release);
        tokio::select! {
            biased;
            () = history.until(|state| Knowledge::of(state) != known) => {}
            // Cannot fail, because `shared` holds the sender.
            _ = published.changed() => {}
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Knowledge {
    has_history: bool,
    /// Whether another node has announced entries that this one lacks.
    is_behind: bool,
    /// Whether the current version of some document is not in force.
    has_left_out: bool,
}

impl Knowledge {
    fn of(state: &HistoryState) -> Self {
        Self {
            has_history: state.catalogue.index() > 0,
            is_behind: state.status.is_behind,
            has_left_out: state.has_stepped_back || !state.rejected.is_empty(),
        }
    }

    /// Returns whether the files of a node without a history have all tenants. They do in a running fleet that is about to
    /// begin one. A node that awaits a restore or a copy has only enough to start with.
    fn trusts_files(self, is_first_start: bool, has_tenants: bool) -> bool {
        has_tenants && !is_first_start && !self.is_behind
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_trusted_only_in_a_running_fleet_that_has_no_history_yet() {
        let alone = Knowledge::of(&HistoryState::default());
        assert!(alone.trusts_files(false, true));
        assert!(!alone.trusts_files(true, true), "the disk is new");
        assert!(!alone.trusts_files(false, false), "it has restarted while it awaits a restore");
        assert!(!Knowledge { is_behind: true, ..alone }.trusts_files(false, true), "a peer has a history");
    }

    #[test]
    fn document_that_was_unreadable_at_the_start_counts_as_left_out() {
        assert!(!Knowledge::of(&HistoryState::default()).has_left_out);
        assert!(
            Knowledge::of(&HistoryState { has_stepped_back: true, ..HistoryState::default() }).has_left_out
        );
    }
}
