//! Publishes signed documents, follows their rollout, and waits until the nodes use them.

use std::collections::BTreeSet;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_api::history::{Committed, History, HistoryChange, NewChange, NewRevision, TextsQuery};
use graticule_node_api::{UnconfirmedNode, client};
use graticule_node_consensus::history::DocumentPath;
use graticule_node_policy::policy::FeedName;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::client::{Caller, call_as};
use super::output::{listed, print_error, print_json};
use super::published::{ACTIVE, PublishedDocuments, ROLLING, conflict_notes};
use super::{AdminOptions, Failure, confirmation, drift};

mod batches;

pub(super) use batches::batches;

/// Documents that are ready to be published.
pub(super) struct Publication {
    pub(super) note: String,
    pub(super) now: bool,
    pub(super) force: bool,
    /// One change each, in this order.
    pub(super) batches: Vec<Vec<NewRevision>>,
}

impl Publication {
    /// Publishes the documents, and reports their rollout until it has ended. `before` is the history that they were
    /// compared with, and `feeds` are those that they rely on.
    pub(super) async fn publish(
        self,
        admin: &AdminOptions,
        before: &History,
        feeds: &BTreeSet<FeedName>,
    ) -> Result<(), Failure> {
        let Self { note, now, force, batches } = self;
        let count = batches.len();
        for (done, revisions) in batches.into_iter().enumerate() {
            let publishing = async {
                let change = NewChange { note: note.clone(), now, revisions };
                let call =
                    if force { client::force_documents(&change) } else { client::change_documents(&change) };
                let committed = call_as(admin.at(), &call.without_waiting()).await?;
                follow(admin, committed.index, before, now, feeds).await
            };
            publishing.await.inspect_err(|_| {
                if done > 0 {
                    print_error(format_args!(
                        "{done} of {count} parts are in force; run the command again to publish the rest"
                    ));
                }
            })?;
        }
        Ok(())
    }
}

/// Prints the progress of a change until its rollout has ended, and fails unless it has reached all nodes.
pub(super) async fn follow(
    admin: &AdminOptions,
    index: u64,
    before: &History,
    now: bool,
    feeds: &BTreeSet<FeedName>,
) -> Result<(), Failure> {
    let unknown = |why: &str| {
        Failure::Failed(format!(
            "{why}; change {index} may still take effect: see `graticule history show`, or run the command again"
        ))
    };
    let mut last = None;
    let mut seen: Option<HistoryChange> = None;
    let mut led = Instant::now();
    loop {
        let history = call_as(admin.at(), &client::history()).await.map_err(|failure| match failure {
            Failure::Failed(why) => unknown(&why),
            printed @ (Failure::Found | Failure::Unenforced) => printed,
        })?;
        if !is_same_epoch(&history, before) {
            return Err(unknown("the history was recovered in the meantime"));
        }
        let mut change = history.changes.iter().find(|change| change.index == index).cloned();
        if let Some(forgotten) = seen.take().filter(|_| change.is_none() && history.index >= index) {
            change = Some(ended(admin.at(), forgotten).await?);
        }
        seen.clone_from(&change);
        let mut unconfirmed_nodes = None;
        let mut unconfirmed_archive = None;
        let mut left_nodes = Vec::new();
        if let Some(change) = &change {
            if change.state == ACTIVE {
                Committed { unconfirmed_nodes, left_nodes, unconfirmed_archive, .. } =
                    confirmation::ask_with_feeds(admin.at(), Some(index), feeds).await;
            }
            let progress =
                Some(progress(change, now, !feeds.is_empty(), unconfirmed_nodes.as_deref(), &left_nodes));
            progress.iter().filter(|_| progress != last).for_each(print_error);
            last = progress;
        }
        match &change {
            Some(change) if change.state != ROLLING => {
                return conclude(
                    &Conclusion { change, unconfirmed_nodes, left_nodes, unconfirmed_archive },
                    admin.json,
                );
            }
            Some(_) if history.leader.is_some() || history.unreachable_leader.is_some() => {
                led = Instant::now();
            }
            _ if led.elapsed() < LEADERLESS_TIME_MAX => {}
            Some(_) => return Err(unknown("the history has no leader, so the rollout stands still")),
            None => return Err(unknown("the called node does not get the change")),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Finds out from the texts of a document how a rollout has ended. A change is forgotten at that moment if sign-ups
/// have filled the history meanwhile.
async fn ended(admin: Caller<'_>, change: HistoryChange) -> Result<HistoryChange, Failure> {
    let query = TextsQuery { path: change.documents.first().map(|document| document.path.clone()) };
    let texts = call_as(admin, &client::history_texts(&query)).await?.texts;
    if texts.iter().any(|text| text.change == Some(change.index)) {
        return Ok(HistoryChange { state: ACTIVE.to_owned(), nodes: Vec::new(), ..change });
    }
    print_error(format_args!(
        "change {} was rolled back or halted, and later changes have displaced the reason; see the log of the leader",
        change.index
    ));
    Err(Failure::Found)
}

/// Returns whether indexes mean the same in both.
fn is_same_epoch(one: &History, other: &History) -> bool {
    one.id == other.id && one.recoveries == other.recoveries && one.recovered_ms == other.recovered_ms
}

/// A change whose rollout has ended.
#[derive(Serialize)]
struct Conclusion<'c> {
    #[serde(flatten)]
    change: &'c HistoryChange,
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed_nodes: Option<Vec<UnconfirmedNode>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    left_nodes: Vec<NodeName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed_archive: Option<String>,
}

fn conclude(conclusion: &Conclusion<'_>, json: bool) -> Result<(), Failure> {
    if json {
        print_json(conclusion)?;
    }
    if conclusion.change.state == ACTIVE { Ok(()) } else { Err(Failure::Found) }
}

/// Describes how far a change has been rolled out. `now` means that it had no stages. `unconfirmed` is `None` if it is
/// unknown which nodes use it.
fn progress(
    change: &HistoryChange,
    now: bool,
    needs_feeds: bool,
    unconfirmed: Option<&[UnconfirmedNode]>,
    left: &[NodeName],
) -> String {
    let reach = match unconfirmed {
        Some([]) if left.is_empty() => "in force on all nodes".to_owned(),
        Some([]) => "in force on all nodes that have not left".to_owned(),
        Some(nodes) => format!("published, but not confirmed by {}", confirmation::names(nodes)),
        None => "rolled out".to_owned(),
    };
    let index = change.index;
    let nodes = change.nodes.join(", ");
    let reason = change.reason.as_deref().unwrap_or_default();
    match change.state.as_str() {
        ROLLING if nodes.is_empty() => format!("change {index} is published"),
        // These nodes may still lack a list.
        ROLLING if needs_feeds => format!("change {index} has reached {nodes}"),
        ROLLING => format!("change {index} is in force on {nodes}"),
        ACTIVE if change.requests == 0 && !now && !change.documents.iter().all(|new| new.removed) => {
            format!("change {index} is {reach}; untested: no request used it during the rollout")
        }
        ACTIVE => format!("change {index} is {reach}"),
        "halted" => format!("change {index} was halted and stays in force on {nodes}: {reason}"),
        _ => format!("change {index} was rolled back: {reason}"),
    }
}

/// Fails if there are documents that another writer has changed while this command ran.
pub(super) fn check_not_replaced(replaced: &[DocumentPath]) -> Result<(), Failure> {
    if replaced.is_empty() {
        return Ok(());
    }
    print_error(format_args!(
        "the fleet differs from your documents, because another writer has changed {} in the meantime; see `graticule history show`",
        listed(replaced)
    ));
    Err(Failure::Found)
}

/// Waits until all live nodes use the published documents, or later ones. Prints those that do not, and fails.
pub(super) async fn until_in_use(admin: Caller<'_>, published: PublishedDocuments) -> Result<(), Failure> {
    let drift::NodeDrift { behind, history, .. } = drift::find(admin, published, ACTIVATION_TIME_MAX).await?;
    conflict_notes(&history).for_each(print_error);
    if !behind.is_empty() {
        print_error(format_args!(
            "not in use on {}; see their logs, and whether they have `[history]`",
            behind.join(", ")
        ));
    }
    if behind.is_empty() && history.conflicts.is_empty() { Ok(()) } else { Err(Failure::Found) }
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a rollout may stand still. Elections take less, also with slow disks.
const LEADERLESS_TIME_MAX: Duration = Duration::from_secs(10);
/// How long nodes may take to use documents after their rollout.
const ACTIVATION_TIME_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn change(index: u64, state: &str, nodes: &[&str]) -> HistoryChange {
        let document =
            json!({"path": "tenants/acme.toml", "version": 2, "removed": false, "signer": "alice"});
        let change = json!({
            "index": index, "accepted_ms": 0, "note": "", "state": state, "reason": null, "requests": 1,
            "nodes": nodes, "documents": [document],
        });
        serde_json::from_value(change).unwrap()
    }

    #[test]
    fn progress_names_the_nodes_on_which_a_change_is_in_force() {
        let said = |state, nodes| {
            progress(
                &HistoryChange { reason: Some("5xx".to_owned()), ..change(4, state, nodes) },
                false,
                false,
                None,
                &[],
            )
        };
        assert_eq!(said("rolling", &[]), "change 4 is published");
        assert_eq!(said("rolling", &["eu-1", "us-1"]), "change 4 is in force on eu-1, us-1");
        let with_feeds = progress(&change(4, "rolling", &["eu-1"]), false, true, None, &[]);
        assert_eq!(with_feeds, "change 4 has reached eu-1");
        assert_eq!(said("halted", &["eu-1"]), "change 4 was halted and stays in force on eu-1: 5xx");
        assert_eq!(said("rolled-back", &[]), "change 4 was rolled back: 5xx");
    }

    #[test]
    fn change_is_in_force_on_all_nodes_only_if_all_have_confirmed() {
        let said = |unconfirmed| progress(&change(4, "active", &[]), false, false, unconfirmed, &[]);
        let dead = [UnconfirmedNode { node: "us-1".parse().unwrap(), error: String::new() }];
        assert_eq!(said(Some(&dead[..0])), "change 4 is in force on all nodes");
        assert_eq!(said(Some(&dead[..])), "change 4 is published, but not confirmed by us-1");
        assert_eq!(said(None), "change 4 is rolled out");
        let with_left =
            progress(&change(4, "active", &[]), false, false, Some(&[]), &["us-1".parse().unwrap()]);
        assert_eq!(with_left, "change 4 is in force on all nodes that have not left");
    }

    #[test]
    fn change_is_untested_if_requests_could_have_used_it_and_none_did() {
        let mut change = change(4, "active", &[]);
        assert!(!progress(&change, false, false, None, &[]).contains("untested"));
        change.requests = 0;
        assert!(progress(&change, false, false, None, &[]).contains("untested"));
        assert!(!progress(&change, true, false, None, &[]).contains("untested"), "--now observes nothing");
        change.documents[0].removed = true;
        assert!(
            !progress(&change, false, false, None, &[]).contains("untested"),
            "no request can use a removed tenant"
        );
    }
}
