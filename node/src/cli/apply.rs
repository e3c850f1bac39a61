//! `graticule plan`, `graticule apply` and `graticule verify`: compare a directory of documents with the
//! fleet, and publish it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use graticule_node_api::client;
use graticule_node_api::history::{History, HistoryChange, NewChange, NewRevision};
use graticule_node_core::document::LoadedDocuments;
use graticule_node_core::history::Entry;
use serde::Serialize;
use tokio::time::Instant;

use super::client::{Caller, block_on, call_as};
use super::local_documents::LocalDocuments;
use super::output::{print, print_error, print_json};
use super::plan::Plan;
use super::published::PublishedDocuments;
use super::signing::PublishOptions;
use super::status::voter_warning;
use super::{AdminOptions, Failure};

/// Compare the documents of a directory with those of the fleet.
#[derive(Debug, clap::Args)]
pub(super) struct CompareOptions {
    /// The directory with fleet.toml and tenants/
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    admin: AdminOptions,
}

/// Publish the documents of a directory.
#[derive(Debug, clap::Args)]
pub(super) struct ApplyOptions {
    #[command(flatten)]
    compare: CompareOptions,
    #[command(flatten)]
    publish: PublishOptions,
    /// Change all nodes at once, which is possible only if the documents permit nothing new
    #[arg(long)]
    now: bool,
    /// Also publish documents that are equal but signed with another key, which is then no longer needed
    #[arg(long)]
    sign_again: bool,
}

/// Documents that are ready to be published.
pub(super) struct Publication {
    pub(super) note: String,
    pub(super) now: bool,
    pub(super) revisions: Vec<NewRevision>,
}

/// Prints what would change.
pub(super) fn plan(options: &CompareOptions) -> Result<(), Failure> {
    let local = LocalDocuments::read(&options.directory)?;
    let published = block_on(PublishedDocuments::get(options.admin.at()))??;
    published.check_mesh(&local)?;
    let plan = Plan::of(&published.load()?, &local.loaded, published.differences(&local).len());
    if options.admin.json {
        return print_json(&plan);
    }
    print(plan.text());
    Ok(())
}

/// Publishes documents, and waits until they are in force on all nodes.
pub(super) fn apply(options: ApplyOptions) -> Result<(), Failure> {
    let ApplyOptions { compare: CompareOptions { directory, admin }, publish, now, sign_again } = options;
    let (local, key) = (LocalDocuments::read(&directory)?, publish.key()?);
    block_on(async {
        let published = PublishedDocuments::get(admin.at()).await?;
        published.check_mesh(&local)?;
        let mut differences = published.differences(&local);
        if sign_again {
            differences.extend(published.signed_by_others(&key, &differences));
        }
        let plan = Plan::of(&published.load()?, &local.loaded, differences.len());
        if !admin.json {
            print(plan.text());
        }
        if differences.is_empty() {
            return Ok(());
        }
        check_immediate(now, &plan)?;
        let revisions = published.revisions(&key, &differences)?;
        self::publish(&admin, Publication { note: publish.note, now, revisions }).await
    })?
}

/// Fails if a plan that permits something new is to change all nodes at once.
fn check_immediate(now: bool, plan: &Plan) -> Result<(), Failure> {
    if now && plan.widens {
        let why = "the documents permit something new, so they cannot change all nodes at once";
        return Err(Failure::Failed(format!("{why}; publish them without --now")));
    }
    Ok(())
}

/// Publishes documents, and reports the rollout until it has ended.
pub(super) async fn publish(admin: &AdminOptions, publication: Publication) -> Result<(), Failure> {
    let Publication { note, now, revisions } = publication;
    for revisions in batches(revisions) {
        let change = NewChange { note: note.clone(), now, revisions };
        let committed = call_as(admin.at(), &client::change_documents(&change)).await?;
        let change = follow(admin.at(), committed.index, now).await?;
        if admin.json {
            print_json(&change)?;
        }
        if change.state != ACTIVE {
            return Err(Failure::Found);
        }
    }
    until_in_use(admin.at()).await
}

/// Waits until all live nodes use the published documents. Prints those that do not, and fails.
async fn until_in_use(admin: Caller<'_>) -> Result<(), Failure> {
    let published = PublishedDocuments::get(admin).await?.load()?;
    let nodes = nodes_behind(admin, &published, ACTIVATION_TIME_MAX).await?.join(", ");
    if nodes.is_empty() {
        return Ok(());
    }
    print_error(format!("not in use on {nodes}; see their logs, and whether they have `[history]`"));
    Err(Failure::Found)
}

/// Returns the live nodes that use other documents than the published ones. Waits for them up to `time`,
/// because nodes notice changes one after the other.
async fn nodes_behind(
    admin: Caller<'_>,
    published: &LoadedDocuments,
    time: Duration,
) -> Result<Vec<String>, Failure> {
    let (digest, begun) = (published.policy.digest.to_string(), Instant::now());
    loop {
        let nodes = call_as(admin, &client::nodes()).await?;
        let behind = nodes.iter().filter(|node| node.alive && node.policy_digest != digest);
        let behind: Vec<_> = behind.map(|node| node.name.to_string()).collect();
        if behind.is_empty() || begun.elapsed() >= time {
            return Ok(behind);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Divides documents among changes that fit into the log. The fleet document comes first.
fn batches(revisions: Vec<NewRevision>) -> Vec<Vec<NewRevision>> {
    let mut batches: Vec<Vec<NewRevision>> = Vec::new();
    let mut room = 0;
    for revision in revisions {
        let text = |text: &Option<String>| text.as_ref().map_or(0, String::len) + SIGNATURE_BYTES_MAX;
        let length = text(&revision.document.text) + text(&revision.fallback.text);
        if let Some(batch) = batches.last_mut().filter(|_| length <= room) {
            batch.push(revision);
        } else {
            batches.push(vec![revision]);
            room = BATCH_BYTES_MAX;
        }
        room = room.saturating_sub(length);
    }
    batches
}

/// Prints the progress of a rollout until it has ended.
async fn follow(admin: Caller<'_>, index: u64, now: bool) -> Result<HistoryChange, Failure> {
    let mut last = None;
    loop {
        let history = call_as(admin, &client::history()).await?;
        let change = history.changes.into_iter().find(|change| change.index == index);
        if let Some(change) = change {
            let progress = progress(&change, now);
            if last.as_ref() != Some(&progress) {
                print_error(&progress);
                last = Some(progress);
            }
            if change.state != ROLLING {
                return Ok(change);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes how far a change has been rolled out. `now` means that it took effect on all nodes at once.
fn progress(change: &HistoryChange, now: bool) -> String {
    let (index, nodes) = (change.index, change.nodes.join(", "));
    let reason = change.reason.as_deref().unwrap_or_default();
    match change.state.as_str() {
        ROLLING if nodes.is_empty() => format!("change {index} is published"),
        ROLLING => format!("change {index} is in force on {nodes}"),
        ACTIVE if change.requests == 0 && !now && !change.documents.iter().all(|new| new.removed) => {
            format!(
                "change {index} is in force on all nodes; untested: no request used it during the rollout"
            )
        }
        ACTIVE => format!("change {index} is in force on all nodes"),
        "halted" => format!("change {index} was halted and stays in force on {nodes}: {reason}"),
        _ => format!("change {index} was rolled back: {reason}"),
    }
}

/// How far the nodes of a fleet have the documents of a directory.
#[derive(Debug, Serialize)]
struct Drift {
    /// The differences between the directory and the published documents.
    plan: Plan,
    /// The nodes that use other documents than the published ones.
    nodes: Vec<String>,
    /// The node that decides about changes; without one, documents cannot be changed.
    leader: Option<String>,
}

/// Reports differences between a directory, the published documents, and what the nodes use.
pub(super) fn verify(options: &CompareOptions) -> Result<(), Failure> {
    let local = LocalDocuments::read(&options.directory)?;
    let (drift, history) = block_on(Drift::find(options.admin.at(), &local))??;
    if options.admin.json {
        print_json(&drift)?;
    } else {
        print(drift.text(&options.directory));
        voter_warning(&history).iter().for_each(print);
    }
    if drift.is_none() { Ok(()) } else { Err(Failure::Found) }
}

impl Drift {
    async fn find(admin: Caller<'_>, local: &LocalDocuments) -> Result<(Self, History), Failure> {
        let published = PublishedDocuments::get(admin).await?;
        let history = call_as(admin, &client::history()).await?;
        let loaded = published.load()?;
        let plan = Plan::of(&loaded, &local.loaded, published.differences(local).len());
        let nodes = nodes_behind(admin, &loaded, GOSSIP_TIME_MAX).await?;
        Ok((Self { plan, nodes, leader: history.leader.clone() }, history))
    }

    /// Returns whether all nodes use the directory's documents, and those can still be changed.
    fn is_none(&self) -> bool {
        self.plan.documents == 0 && self.nodes.is_empty() && self.leader.is_some()
    }

    fn text(&self, directory: &Path) -> String {
        let nodes = match self.nodes.as_slice() {
            [] => "all live nodes use the published documents".to_owned(),
            nodes => format!("other documents are in use on {}", nodes.join(", ")),
        };
        let differs = (self.plan.documents > 0)
            .then(|| format!("\n{} differs from the published documents", directory.display()));
        format!("{}\n{nodes}{}", self.plan.text(), differs.unwrap_or_default())
    }
}

/// The state of a change that is being rolled out.
pub(super) const ROLLING: &str = "rolling";
const ACTIVE: &str = "active";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long nodes may take to use documents after their rollout.
const ACTIVATION_TIME_MAX: Duration = Duration::from_secs(10);
/// How long it may take until all nodes know which documents the others use.
const GOSSIP_TIME_MAX: Duration = Duration::from_secs(3);
/// Leaves room in an entry of the log.
const BATCH_BYTES_MAX: usize = 3 << 20;
const _: () = assert!(BATCH_BYTES_MAX < Entry::BYTES_MAX);
/// The path, version, key and signature of a document.
const SIGNATURE_BYTES_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use graticule_node_api::history::SignedDocument;
    use serde_json::json;

    use super::*;

    #[test]
    fn large_changes_are_divided_in_their_order() {
        let document = |at: usize, bytes: usize| {
            let text = Some("x".repeat(bytes));
            let (key, signature) = (String::new(), String::new());
            let document = SignedDocument { path: at.to_string(), version: 1, text, key, signature };
            NewRevision { fallback: SignedDocument { text: None, ..document.clone() }, document }
        };
        let sizes = [10, 1 << 20, 1 << 20, 1 << 20, 4 << 20, 10, 10];
        let all: Vec<_> = sizes.iter().enumerate().map(|(at, bytes)| document(at, *bytes)).collect();
        let batches = batches(all.clone());
        assert_eq!(batches.iter().map(Vec::len).collect::<Vec<_>>(), [3, 1, 1, 2]);
        assert_eq!(batches.concat(), all);
    }

    fn change(index: u64, state: &str, nodes: &[&str]) -> HistoryChange {
        let document =
            json!({"path": "tenants/acme.toml", "version": 2, "removed": false, "signer": "alice"});
        let change = json!({
            "index": index, "accepted_ms": 0, "note": "", "state": state, "reason": null, "requests": 1,
            "nodes": nodes, "documents": [document],
        });
        serde_json::from_value(change).unwrap()
    }

    fn plan(documents: usize, widens: bool) -> Plan {
        Plan { documents, widens, changes: Vec::new() }
    }

    #[test]
    fn progress_names_the_nodes_on_which_a_change_is_in_force() {
        let said = |state, nodes| {
            progress(&HistoryChange { reason: Some("5xx".to_owned()), ..change(4, state, nodes) }, false)
        };
        assert_eq!(said("rolling", &[]), "change 4 is published");
        assert_eq!(said("rolling", &["eu-1", "us-1"]), "change 4 is in force on eu-1, us-1");
        assert_eq!(said("halted", &["eu-1"]), "change 4 was halted and stays in force on eu-1: 5xx");
        assert_eq!(said("rolled-back", &[]), "change 4 was rolled back: 5xx");
    }

    #[test]
    fn change_is_untested_if_requests_could_have_used_it_and_none_did() {
        let mut change = change(4, "active", &[]);
        assert!(!progress(&change, false).contains("untested"));
        change.requests = 0;
        assert!(progress(&change, false).contains("untested"));
        assert!(!progress(&change, true).contains("untested"), "--now observes nothing");
        change.documents[0].removed = true;
        assert!(!progress(&change, false).contains("untested"), "no request can use a removed tenant");
    }

    #[test]
    fn only_a_plan_that_permits_nothing_new_may_change_all_nodes_at_once() {
        assert!(check_immediate(true, &plan(1, true)).is_err());
        assert!(check_immediate(true, &plan(1, false)).is_ok());
        assert!(check_immediate(false, &plan(1, true)).is_ok());
    }

    #[test]
    fn verification_needs_equal_documents_on_all_nodes_and_a_leader() {
        let none = || Drift { plan: plan(0, false), nodes: Vec::new(), leader: Some("eu-1".to_owned()) };
        assert!(none().is_none());
        assert!(!Drift { leader: None, ..none() }.is_none());
        for (drift, said) in [
            (Drift { plan: plan(1, false), ..none() }, "\ndocs differs from the published documents"),
            (Drift { nodes: vec!["us-1".to_owned()], ..none() }, "\nother documents are in use on us-1"),
        ] {
            assert!(!drift.is_none());
            assert!(drift.text(Path::new("docs")).ends_with(said), "{drift:?}");
        }
    }
}
