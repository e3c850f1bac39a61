//! `graticule plan` and `graticule apply`: compare documents with those of the fleet, and publish them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use graticule_node_base::signer_key::SignerKey;
use graticule_node_consensus::history::DocumentPath;
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_policy::document::changes::{only_restricts_access, widens_or_opens};
use graticule_node_policy::document::{DocumentCache, LoadedDocuments};
use graticule_node_policy::policy::FeedName;
use graticule_node_reader::diagnostics::Diagnostic;

use super::client::block_on;
use super::confirmation::{Enforcement, feeds_of};
use super::export_base::ExportBase;
use super::managed::Adoption;
use super::managed_files::ManagedFiles;
use super::output::{listed, print, print_error, print_json};
use super::plan::Plan;
use super::publication::{self, Publication};
use super::published::{Difference, PublishedDocuments};
use super::signing::PublishOptions;
use super::{AdminOptions, Failure};

mod draft;
mod hazards;
mod removals;
mod restoration;
mod selection;
pub(super) mod side_effects;

use draft::Draft;
use selection::Selection;

/// Compare documents with those of the fleet.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct PlanOptions {
    /// The directory with fleet.toml and tenants/, or single files, which leave all other documents as they are
    #[arg(value_name = "DIR", required = true)]
    paths: Vec<PathBuf>,
    /// Also replace what others have changed since the directory was exported
    #[arg(long)]
    overwrite: bool,
    /// Also publish the files of tenants that the tenant API manages; with --prune, remove those without a file
    #[arg(long)]
    adopt: bool,
    /// Bring back the missing tenants of the tenant API from an export, unless they were erased; nothing else
    /// changes without --overwrite
    #[arg(long, conflicts_with = "adopt")]
    restore: bool,
    /// Exit with 1 and publish nothing if these documents have a warning, or cause one in another
    #[arg(long)]
    fail_on_warnings: bool,
    #[command(flatten)]
    admin: AdminOptions,
}

/// Publish documents.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct ApplyOptions {
    #[command(flatten)]
    plan: PlanOptions,
    #[command(flatten)]
    publish: PublishOptions,
    /// Change all nodes at once, which is possible only if the documents permit nothing new
    #[arg(long)]
    now: bool,
    /// Also publish documents that are equal but signed with another key, which is then no longer needed
    #[arg(long)]
    sign_again: bool,
    /// Sign again only what this public key has signed, so that other signers keep their limits; can be repeated
    #[arg(long, value_name = "KEY", requires = "sign_again")]
    signed_by: Vec<SignerKey>,
    /// Remove tenants without asking, also those of other teams, and more than `removals_max` of fleet.toml
    #[arg(long)]
    prune: bool,
    /// Move tenants to other regions even if those cannot serve them, and remove primaries that have moved
    #[arg(long)]
    force: bool,
}

/// Documents that were compared with those of the fleet.
struct Comparison {
    draft: Draft,
    /// The base of an exported directory, if it was exported from this history.
    base: Option<ExportBase>,
    published: PublishedDocuments,
    selection: Selection,
    /// The documents whose text the command changes. Other writers may change the rest while it runs.
    changed: BTreeSet<DocumentPath>,
    /// The files that differ, and that are left to the tenant API or not restored.
    skipped: Vec<DocumentPath>,
    /// Whether some of its texts would have undone a revocation.
    has_revoked_keys: bool,
}

/// What a change means for its publication.
struct Urgency {
    /// Whether it changes all nodes at once.
    is_immediate: bool,
    enforcement: Enforcement,
}

/// Prints what would change.
pub(super) fn plan(options: &PlanOptions) -> Result<(), Failure> {
    let draft = options.draft(false)?;
    let published = block_on(PublishedDocuments::get_latest(options.admin.at()))??;
    let comparison = Comparison::new(draft, published, options)?;
    let conflicts = &comparison.selection.conflicts;
    if options.admin.json && !conflicts.is_empty() {
        print_json(&Plan {
            conflicts: conflicts.iter().map(ToString::to_string).collect(),
            ..Plan::default()
        })?;
    }
    comparison.selection.check_conflicts()?;
    comparison
        .selection
        .obstacle()
        .iter()
        .for_each(|obstacle| print_error(format_args!("warning: {obstacle}")));
    let (before, after) = comparison.before_and_after()?;
    let has_warnings = comparison.warn(&before, &after)?;
    let plan = comparison.plan(&before, &after);
    block_on(side_effects::warn_of_destinations(options.admin.at(), &before.policy, &after.policy))??;
    if options.admin.json {
        print_json(&plan)?;
    } else {
        print(plan.text());
    }
    options.check_warnings(has_warnings)
}

/// Publishes documents, and waits until they are in force on all nodes.
pub(super) fn apply(options: &ApplyOptions) -> Result<(), Failure> {
    let admin = &options.plan.admin;
    let draft = options.plan.draft(options.prune)?;
    let key = options.publish.key(admin)?;
    let published = block_on(PublishedDocuments::get_confirmed(admin.at()))??;
    let mut comparison = Comparison::new(draft, published, &options.plan)?;
    comparison.selection.check_conflicts()?;
    if let Some(obstacle) = comparison.selection.obstacle() {
        return Err(Failure::Failed(obstacle));
    }
    if options.sign_again {
        let Comparison { published, selection, .. } = &mut comparison;
        selection.differences.extend(published.signed_by_others(
            &key,
            &options.signed_by,
            &selection.differences,
        )?);
    }
    let Urgency { is_immediate, enforcement } = comparison.review(&key, options)?;
    let revocations = if is_immediate { None } else { comparison.sign_revocations(&key, options)? };
    let Comparison { published, selection, .. } = &comparison;
    let publication = Publication {
        note: options.publish.note.clone(),
        now: is_immediate,
        force: options.force,
        batches: publication::batches(published, published.revisions(&key, &selection.differences)?)?,
    };
    let result = block_on(comparison.publish(admin, revocations, publication, &enforcement.feeds))?;
    options.publish.confirmation.after(admin.at(), result.map(|()| enforcement))
}

impl PlanOptions {
    fn check_warnings(&self, has_warnings: bool) -> Result<(), Failure> {
        if self.fail_on_warnings && has_warnings {
            print_error("the documents have warnings; correct them, or leave out --fail-on-warnings");
            return Err(Failure::Found);
        }
        Ok(())
    }

    /// Reads the documents. `prunes` says whether tenants may be removed without asking.
    fn draft(&self, prunes: bool) -> Result<Draft, Failure> {
        let draft = Draft::read(&self.paths)?;
        Ok(if self.adopt {
            draft.adopting(if prunes { Adoption::All } else { Adoption::Files })
        } else {
            draft
        })
    }

    /// Checks the files of tenants that the tenant API manages, and lets the draft restore those that are missing.
    /// Returns the others that differ.
    fn settle_managed(
        &self,
        draft: &mut Draft,
        published: &PublishedDocuments,
    ) -> Result<Vec<DocumentPath>, Failure> {
        if self.adopt {
            return Ok(Vec::new());
        }
        let mut files = block_on(ManagedFiles::find(self.admin.at(), published, &draft.root, &draft.texts))??;
        let missing = if self.restore { files.take_missing() } else { Vec::new() };
        // Most backups have erased tenants, but who names a file expects its tenant back.
        if self.restore && !draft.is_whole {
            files.check_none_erased()?;
        }
        files.check(self.overwrite)?;
        files.notes().for_each(print_error);
        restoration::add(draft, missing);
        Ok(files.paths().cloned().collect())
    }
}

impl Comparison {
    fn new(mut draft: Draft, published: PublishedDocuments, options: &PlanOptions) -> Result<Self, Failure> {
        draft.mesh().map_or(Ok(()), |mesh| published.check_mesh(mesh))?;
        let base = ExportBase::read(&draft.root, &published.history)?;
        let mut skipped = options.settle_managed(&mut draft, &published)?;
        let only_restores = options.restore && !options.overwrite;
        let left =
            if only_restores { restoration::leave_the_rest(&mut draft, &published) } else { Vec::new() };
        if !left.is_empty() {
            print_error(format_args!(
                "not published, because --restore changes nothing else: {}",
                listed(&left)
            ));
        }
        skipped.extend(left);
        let is_merged = !options.overwrite && !options.restore;
        let mut selection = Selection::of(&published, &draft, base.as_ref().filter(|_| is_merged));
        if let Some(base) = &base {
            selection.continue_exported_lives(&published, base);
        }
        selection.check_none_erased(&published, &draft)?;
        published.notes_on_successors(&selection.differences).iter().for_each(print_error);
        if base.as_ref().is_some_and(|base| base.precedes_recovery(&published.history)) {
            selection.check_no_others()?;
        }
        selection.note_on_others().iter().for_each(print_error);
        let rolling = if is_merged {
            selection.leave_to_rollouts(&published, &draft, base.as_ref())
        } else {
            Vec::new()
        };
        if !rolling.is_empty() {
            print_error(format_args!(
                "warning: left as they are, because another change of them is being rolled out: {}; to keep your text, \
                 withdraw it with `graticule history halt`",
                listed(&rolling)
            ));
        }
        let may_replace = |path: &DocumentPath, text: &str| {
            options.overwrite || base.as_ref().is_some_and(|base| base.knows(path, Some(text)))
        };
        published.check_resumes_nothing(&selection.differences, |path| draft.file_of(path), may_replace)?;
        published.check_reopens_nothing(&selection.differences, |path| draft.file_of(path), may_replace)?;
        let corrected = published.keep_revocations(&mut selection.differences);
        published.check_revives_nothing(&selection.differences)?;
        if !corrected.is_empty() && !options.overwrite {
            published.check_revokes_nothing(&selection.differences, &corrected)?;
        }
        for path in corrected.keys() {
            print_error(format_args!(
                "warning: {path} has a key or password that was revoked, or lacks the `expires` of a key; the fleet keeps \
                 its revocations, so copy them from `graticule history export`"
            ));
        }
        let has_revoked_keys = !corrected.is_empty();
        draft.texts.extend(corrected);
        Ok(Self {
            draft,
            base,
            published,
            changed: selection.changed(),
            selection,
            skipped,
            has_revoked_keys,
        })
    }

    /// Returns the documents of the fleet before the change and after it.
    fn before_and_after(&self) -> Result<(LoadedDocuments, LoadedDocuments), Failure> {
        let mut cache = DocumentCache::default();
        let before = self.published.load_into(&mut cache)?;
        let changes = self.selection.differences.iter().chain(self.selection.joined.values().flatten());
        let after = self.published.load_reusing(changes, &mut cache).map_err(|found| {
            found.iter().for_each(print_error);
            print_error("the documents do not fit those that the fleet has besides them");
            Failure::Found
        })?;
        Ok((before, after))
    }

    /// Prints the warnings that the draft has or causes only beside the fleet's other documents. Returns whether it has any
    /// warning at all, and fails if it adds a hazard.
    fn warn(&self, before: &LoadedDocuments, after: &LoadedDocuments) -> Result<bool, Failure> {
        fn identity(warning: &Diagnostic) -> (Option<&str>, &str) {
            (warning.file.rsplit('/').next(), &warning.message)
        }
        let paths: BTreeSet<_> = self.draft.texts.keys().map(DocumentPath::as_str).collect();
        let has_hazards = hazards::check([before, after], &self.changed, &paths)?;
        hazards::check_top_ups([before, after], &self.changed)?;
        let of_masks = if self.draft.is_whole {
            Vec::new()
        } else {
            after.documents.field_warnings(|path| paths.contains(path))
        };
        let known: BTreeSet<_> = before.warnings.iter().map(identity).collect();
        let printed: BTreeSet<_> = self.draft.warnings.iter().map(identity).collect();
        let caused = after
            .warnings
            .iter()
            .filter(|warning| paths.contains(warning.file.as_str()) || !known.contains(&identity(warning)));
        let further: Vec<_> = caused
            .chain(&of_masks)
            .filter(|warning| !warning.is_hazard() && !printed.contains(&identity(warning)))
            .collect();
        further.iter().take(WARNINGS_SHOWN_MAX).for_each(print_error);
        if further.len() > WARNINGS_SHOWN_MAX {
            print_error(format_args!("warning: and {} more", further.len() - WARNINGS_SHOWN_MAX));
        }
        Ok(has_hazards || !printed.is_empty() || !further.is_empty() || self.has_revoked_keys)
    }

    fn plan(&self, before: &LoadedDocuments, after: &LoadedDocuments) -> Plan {
        side_effects::warn(&before.policy, &after.policy);
        let joined: usize = self.selection.joined.values().map(Vec::len).sum();
        Plan {
            paths: self.selection.changed().iter().map(ToString::to_string).collect(),
            left: self.selection.others.iter().map(ToString::to_string).collect(),
            rolling: self.selection.joined.keys().chain(self.selection.blocking.keys()).copied().collect(),
            skipped: self.skipped.iter().map(ToString::to_string).collect(),
            ..Plan::of(before, after, self.selection.differences.len() + joined)
        }
    }

    /// Prints the plan, and checks that the options permit it.
    fn review(&self, key: &SigningKey, options: &ApplyOptions) -> Result<Urgency, Failure> {
        let (before, after) = self.before_and_after()?;
        options.plan.check_warnings(self.warn(&before, &after)?)?;
        let plan = self.plan(&before, &after);
        if !options.plan.admin.json {
            print(plan.text());
        }
        check_immediate(options.now && !self.selection.differences.is_empty(), &plan)?;
        let removed = self.published.removed_tenants(&self.selection.differences);
        removals::warn_about_files(&removed, &before.policy);
        if !options.prune {
            self.published.check_removals_of_teams(key, &removed, &before.policy.fleet)?;
            let limits = [&before, &after].map(|loaded| loaded.documents.fleet.removals_max());
            removals::check(&removed, limits)?;
        }
        let is_settled = self.selection.changed().iter().all(|path| self.published.is_settled(path));
        // A command that changes nothing may repeat a revocation, or one that has failed for lack of a feed.
        let feeds = if plan.documents == 0 {
            feeds_of(self.draft.texts.keys(), &[], &after.policy)
        } else {
            feeds_of(&self.changed, &before.policy.fleet.feeds, &after.policy)
        };
        let permits_less = plan.documents == 0 || widens_or_opens(&after, &before);
        Ok(Urgency {
            is_immediate: options.now || is_settled && only_restricts_access(&before, &after),
            enforcement: Enforcement { permits_less, feeds },
        })
    }

    /// Signs the removal of keys and users as a change of its own, which applies at once, and which no failed rollout undoes.
    fn sign_revocations(
        &mut self,
        key: &SigningKey,
        options: &ApplyOptions,
    ) -> Result<Option<Publication>, Failure> {
        let differences = self.published.revocations_in(&self.selection.differences);
        if differences.is_empty() {
            return Ok(None);
        }
        let revisions = self.published.revisions(key, &differences)?;
        let batches = publication::batches(&self.published, revisions.clone())?;
        self.record_base(differences);
        self.published.assume_published(&revisions);
        Ok(Some(Publication { note: options.publish.note.clone(), now: true, force: false, batches }))
    }

    async fn publish(
        mut self,
        admin: &AdminOptions,
        revocations: Option<Publication>,
        publication: Publication,
        feeds: &BTreeSet<FeedName>,
    ) -> Result<(), Failure> {
        if let Some(revocations) = revocations {
            print_error(
                "revoking the removed API keys and users on all nodes, before the rest is rolled out",
            );
            revocations.publish(admin, &self.published.history, &BTreeSet::new()).await?;
        }
        let differences = self.selection.differences.iter();
        // Before the change is sent, so that a command after an interruption knows whose it is.
        self.record_base(
            differences.filter(|new| self.draft.texts.get(&new.path) == new.text.as_ref()).cloned().collect(),
        );
        for change in self.selection.joined.keys() {
            publication::follow(admin, *change, &self.published.history, false, feeds).await?;
        }
        if !publication.batches.is_empty() || !self.selection.joined.is_empty() {
            publication.publish(admin, &self.published.history, feeds).await?;
            self.published = PublishedDocuments::get_confirmed(admin.at()).await?;
            self.record_base(Vec::new());
            publication::check_not_replaced(&self.replaced())?;
        }
        publication::until_in_use(admin.at(), self.published).await
    }

    /// Returns the changed documents that another writer has replaced, and names those that only it has changed.
    fn replaced(&self) -> Vec<DocumentPath> {
        let outstanding = Selection::of(&self.published, &self.draft, None).outstanding();
        let (replaced, mut others): (Vec<_>, Vec<_>) =
            outstanding.into_iter().partition(|path| self.changed.contains(path));
        others.retain(|path| !self.selection.others.contains(path));
        if !others.is_empty() {
            print_error(format_args!(
                "warning: another writer has changed {} in the meantime, so your files of them are outdated",
                listed(&others)
            ));
        }
        replaced
    }

    /// Brings the base of an exported directory up to date, and adds the versions that are about to be `sent`.
    fn record_base(&mut self, sent: Vec<Difference>) {
        let Some(base) = &mut self.base else { return };
        base.settle(&self.published, |path| self.draft.desired(path));
        if self.draft.is_whole && sent.is_empty() {
            base.follow_recovery(&self.published.history);
        }
        base.add_sent(sent);
        if let Err(Failure::Failed(problem)) = base.write(&self.draft.root) {
            print_error(format_args!(
                "warning: {problem}; later commands will take this change for that of another writer"
            ));
        }
    }
}

/// Fails if a plan that permits something new is to change all nodes at once.
fn check_immediate(now: bool, plan: &Plan) -> Result<(), Failure> {
    if now && plan.widens {
        let why = "the documents permit something new, so they cannot change all nodes at once";
        return Err(Failure::Failed(format!("{why}; publish them without --now")));
    }
    Ok(())
}

/// A change of a plan can cause a warning in each of its tenants.
const WARNINGS_SHOWN_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plan_that_permits_nothing_new_may_change_all_nodes_at_once() {
        let plan = |widens| Plan { documents: 1, widens, ..Plan::default() };
        assert!(check_immediate(true, &plan(true)).is_err());
        assert!(check_immediate(true, &plan(false)).is_ok());
        assert!(check_immediate(false, &plan(true)).is_ok());
    }
}
