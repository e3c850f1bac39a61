//! `graticule verify`: checks that all nodes use the documents of a directory, and will go on doing so.

use std::path::{Path, PathBuf};

use graticule_node_api::history::{History, HistoryConflict};
use serde::Serialize;

use super::client::{Caller, block_on};
use super::drift::{self, NodeDrift};
use super::local_documents::LocalDocuments;
use super::managed::Adoption;
use super::managed_files::ManagedFiles;
use super::output::{print, print_error, print_json};
use super::plan::Plan;
use super::published::PublishedDocuments;
use super::status::history_notes;
use super::{AdminOptions, Failure, confirmation};

/// Compare the documents of a directory with those that the nodes use.
#[derive(Debug, clap::Args)]
pub(super) struct VerifyOptions {
    /// The directory with fleet.toml and tenants/
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Fail unless all known nodes confirm the documents, also those that are down, cut off or have left
    #[arg(long)]
    require_all: bool,
    #[command(flatten)]
    admin: AdminOptions,
}

/// How far the nodes of a fleet have the documents of a directory.
#[derive(Debug, Default, Serialize)]
struct Drift {
    /// The differences between the directory and the published documents.
    plan: Plan,
    /// The nodes that use other documents than the published ones.
    nodes: Vec<String>,
    /// The node that decides about changes, and has confirmed the published documents.
    leader: Option<String>,
    /// The conflicts between the histories of nodes.
    conflicts: Vec<HistoryConflict>,
    /// The nodes that do not respond, and whose documents are therefore unknown.
    unknown: Vec<String>,
    /// The files that somebody wrote for tenants that the tenant API manages.
    not_in_force: Vec<String>,
}

/// Reports differences between a directory, the published documents, and what the nodes use.
pub(super) fn run(options: &VerifyOptions) -> Result<(), Failure> {
    let local = LocalDocuments::read(&options.directory)?;
    let (drift, history) = block_on(Drift::find(options.admin.at(), &options.directory, &local))??;
    if options.admin.json {
        print_json(&drift)?;
    } else {
        print(drift.text(&options.directory));
        history_notes(History { leader: drift.leader.clone(), ..history }).iter().for_each(print);
    }
    let feeds = confirmation::feeds_of(local.texts.keys(), &[], &local.loaded.policy);
    let is_confirmed = !options.require_all || confirmation::have_all_confirmed(options.admin.at(), &feeds)?;
    if drift.is_none() && is_confirmed { Ok(()) } else { Err(Failure::Found) }
}

/// Compares the documents, except for the tenants that the tenant API manages.
fn plan(published: &PublishedDocuments, local: &LocalDocuments) -> Result<Plan, Failure> {
    let (managed, differences): (Vec<_>, Vec<_>) =
        published.differences(local).into_iter().partition(|new| {
            let deciding = super::managed::deciding(&new.path);
            Adoption::None.leaves(published, &deciding, local.texts.get(&deciding).map(String::as_str))
        });
    // If the managed tenants do not fit the directory, their removal is shown as its consequence.
    let with_managed = (!managed.is_empty()).then(|| published.load_with(&differences).ok()).flatten();
    Ok(Plan {
        paths: differences.iter().map(|new| new.path.to_string()).collect(),
        ..Plan::of(&published.load()?, with_managed.as_ref().unwrap_or(&local.loaded), differences.len())
    })
}

impl Drift {
    async fn find(
        admin: Caller<'_>,
        directory: &Path,
        local: &LocalDocuments,
    ) -> Result<(Self, History), Failure> {
        let mut published = PublishedDocuments::get_latest(admin).await?;
        let NodeDrift { behind, dead, history } = drift::find_exactly(admin, published.clone()).await?;
        let has_lost_leader =
            published.history.leader.is_some() && history.leader != published.history.leader;
        if has_lost_leader || history.changes != published.history.changes {
            published = PublishedDocuments::get_latest(admin).await?;
        }
        let managed = ManagedFiles::find(admin, &published, directory, &local.texts).await?;
        managed.error_about_written().iter().for_each(print_error);
        let not_in_force = managed.written().iter().map(ToString::to_string).collect();
        let skipped = managed.paths().map(ToString::to_string).collect();
        let plan = Plan { rolling: published.rollouts().collect(), skipped, ..plan(&published, local)? };
        let leader = published.history.leader.clone();
        Ok((
            Self {
                plan,
                nodes: behind,
                leader,
                conflicts: history.conflicts.clone(),
                unknown: dead,
                not_in_force,
            },
            history,
        ))
    }

    /// Returns whether all nodes use the directory's documents, no rollout changes that, and an operator could.
    fn is_none(&self) -> bool {
        let is_published =
            self.plan.documents == 0 && self.plan.rolling.is_empty() && self.not_in_force.is_empty();
        is_published && self.nodes.is_empty() && self.conflicts.is_empty() && self.leader.is_some()
    }

    fn text(&self, directory: &Path) -> String {
        let nodes = match self.nodes.as_slice() {
            [] => "all live nodes use the published documents".to_owned(),
            nodes => format!("other documents are in use on {}", nodes.join(", ")),
        };
        let unknown = (!self.unknown.is_empty())
            .then(|| format!("not checked, because they do not respond: {}", self.unknown.join(", ")));
        let differs = (self.plan.documents > 0 || !self.not_in_force.is_empty())
            .then(|| format!("{} differs from the published documents", directory.display()));
        [self.plan.text(), nodes].into_iter().chain(unknown).chain(differs).collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verification_needs_equal_documents_on_all_nodes_and_a_leader() {
        let none = || Drift { leader: Some("eu-1".to_owned()), ..Drift::default() };
        assert!(none().is_none());
        let conflict = HistoryConflict {
            kind: "fork".to_owned(),
            nodes: Vec::new(),
            histories: Vec::new(),
            detail: String::new(),
        };
        assert!(!Drift { leader: None, ..none() }.is_none());
        assert!(!Drift { conflicts: vec![conflict], ..none() }.is_none());
        assert!(!Drift { plan: Plan { rolling: vec![9], ..Plan::default() }, ..none() }.is_none());
        for (drift, said) in [
            (
                Drift { plan: Plan { documents: 1, ..Plan::default() }, ..none() },
                "\ndocs differs from the published documents",
            ),
            (Drift { nodes: vec!["us-1".to_owned()], ..none() }, "\nother documents are in use on us-1"),
        ] {
            assert!(!drift.is_none());
            assert!(drift.text(Path::new("docs")).ends_with(said), "{drift:?}");
        }
    }
}
