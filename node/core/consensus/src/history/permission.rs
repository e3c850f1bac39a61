//! Classifies a change by comparing what the documents permit before and after it: whether it permits more or less, or is
//! routine. This decides, among other things, whether the change needs a staged rollout.

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;

use graticule_node_policy::document::changes::{self, Move, widens};
use graticule_node_policy::document::{LoadedDocuments, load_with_files};
use graticule_node_policy::policy::{Tenant, TenantId};
use graticule_node_reader::source;

use super::catalogue::{Catalogue, DocumentRecord};
use super::compared_files::ComparedFiles;
use super::document_path::{DocumentKind, DocumentPath};
use super::entry::Revision;
use super::outcome::Outcome;
use super::signature::SignedDocument;

/// Returns whether a change permits something that the active documents do not. If this is not certain, it
/// returns `true`.
pub fn permits_more(catalogue: &Catalogue, revisions: &[Revision]) -> bool {
    let documents = revisions.iter().filter_map(|revision| catalogue.document(&revision.document.path));
    if { documents }.any(DocumentRecord::is_mixed) {
        return true;
    }
    match versions(catalogue, revisions) {
        [Some(old), Some(new)] => widens(&old, &new),
        _ => true,
    }
}

/// Returns whether a change forbids something that the texts which it replaces permit, whether or not it is published yet.
/// If this is not certain, it returns `true`.
pub fn permits_less(catalogue: &Catalogue, revisions: &[Revision]) -> bool {
    let before = Outcome::active(catalogue).with(revisions.iter().map(|revision| &revision.fallback));
    match versions_from(catalogue, &before, revisions) {
        [Some(old), Some(new)] => changes::widens_or_opens(&new, &old),
        _ => true,
    }
}

/// Returns whether a change only adds, suspends, resumes and removes tenants and changes their API keys and limits. It
/// needs no stages unless a tenant takes over requests of another, which the leader checks.
pub fn is_routine(catalogue: &Catalogue, revisions: &[Revision]) -> bool {
    let is_settled_tenant = |path: &DocumentPath| {
        path.is_tenant() && !catalogue.document(path).is_some_and(DocumentRecord::is_mixed)
    };
    revisions.iter().all(|revision| is_settled_tenant(&revision.document.path))
        && matches!(versions(catalogue, revisions), [Some(old), Some(new)] if changes::is_routine(&old, &new))
}

/// Like [`is_routine`], for a revision that replaces `old`, one of several versions in force.
pub fn is_routine_after(catalogue: &Catalogue, old: &SignedDocument, revision: &Revision) -> bool {
    let loaded = versions_from(catalogue, &Outcome::active(catalogue).with([old]), slice::from_ref(revision));
    matches!(loaded, [Some(old), Some(new)] if changes::is_routine(&old, &new))
}

/// Returns whether a change permits something new or moves a tenant, and is not routine. Tenants are also judged one by
/// one, because the tenant API sends unrelated changes together.
pub(super) fn needs_stages(catalogue: &Catalogue, revisions: &[Revision]) -> bool {
    let needs = |revisions: &[Revision]| {
        !is_routine(catalogue, revisions)
            && (permits_more(catalogue, revisions) || is_move(catalogue, revisions))
            && !is_repair(catalogue, revisions)
    };
    let are_tenants = revisions.len() > 1 && revisions.iter().all(|new| new.document.path.is_tenant());
    needs(revisions) && (!are_tenants || revisions.chunks(1).any(needs))
}

/// Returns whether the tenant API replaces or removes a document that an upgrade has made invalid. Nodes serve an older
/// version meanwhile, or none, so stages would protect nothing.
fn is_repair(catalogue: &Catalogue, revisions: &[Revision]) -> bool {
    matches!(revisions, [revision] if is_managed(&revision.fallback))
        && matches!(versions(catalogue, revisions), [None, Some(_)])
}

fn is_move(catalogue: &Catalogue, revisions: &[Revision]) -> bool {
    let [Some(old), Some(new)] = versions(catalogue, revisions) else { return false };
    Move::between(&old.policy, &new.policy).next().is_some()
}

/// Like [`needs_stages`], for a revision that replaces `old`, one of several versions in force.
pub(super) fn needs_stages_after(catalogue: &Catalogue, old: &SignedDocument, revision: &Revision) -> bool {
    match versions_from(catalogue, &Outcome::active(catalogue).with([old]), slice::from_ref(revision)) {
        [Some(old), Some(new)] => !changes::is_routine(&old, &new) && widens(&old, &new),
        _ => true,
    }
}

/// Returns whether a change that is being rolled out only lets tenants of the tenant API permit less. Customers have
/// asked for that, so it is completed even if requests fail.
pub fn is_restriction(catalogue: &Catalogue, change: u64) -> bool {
    let candidates = catalogue.candidates(change);
    candidates.iter().all(|revision| is_managed(&revision.document))
        && matches!(versions(catalogue, &candidates), [Some(old), Some(new)] if changes::only_restricts(&old, &new))
}

/// Returns a tenant that is held or has moved, and whose placement would no longer apply after a change.
pub(super) fn undone_move(catalogue: &Catalogue, revisions: &[Revision]) -> Option<TenantId> {
    if !revisions.iter().any(|revision| catalogue.concerns_a_move(&revision.document.path)) {
        return None;
    }
    let [Some(before), Some(after)] = versions(catalogue, revisions) else { return None };
    after.policy.tenants.iter().find_map(|new| {
        let order = catalogue.placement(&new.id, &new.life).filter(|order| order.is_moving_or_moved())?;
        let old = before.policy.tenant(before.policy.tenant_by_id(&new.id)?)?;
        let applies = |tenant: &Tenant| tenant.primary.is_some() && order.cell(tenant).is_some();
        (applies(old) && !applies(new)).then(|| new.id.clone())
    })
}

/// Returns whether the tenant API has written a document.
pub(super) fn is_managed(document: &SignedDocument) -> bool {
    document.path.is_tenant() && document.contents.as_ref().is_some_and(|text| source::is_managed(text))
}

/// Returns whether the documents from before a change permit something that those of the change do not.
/// Documents that cannot be loaded are not in force anywhere, so they forbid nothing.
pub fn rollback_permits_more(catalogue: &Catalogue, change: u64) -> bool {
    let candidates = catalogue.candidates(change);
    match versions(catalogue, &candidates) {
        [Some(old), Some(new)] => changes::widens_or_opens(&new, &old),
        [_, None] => false,
        [None, _] => true,
    }
}

/// Returns the fleet document, the plans, and the tenants that a change affects, directly or by their plans and files,
/// before and after it.
pub(super) fn versions(catalogue: &Catalogue, revisions: &[Revision]) -> [Option<LoadedDocuments>; 2] {
    versions_from(catalogue, &Outcome::active(catalogue), revisions)
}

fn versions_from<'a>(
    catalogue: &'a Catalogue,
    before: &Outcome<'a>,
    revisions: &'a [Revision],
) -> [Option<LoadedDocuments>; 2] {
    let after = before.clone().with(revisions.iter().map(|revision| &revision.document));
    let tenants = affected_tenants(catalogue, &after);
    let changed: BTreeSet<_> = after.replaced().collect();
    [before, &after].map(|outcome| {
        let sources =
            tenants.iter().filter_map(|path| outcome.get(path)?.source()).chain(outcome.plan_sources());
        let files = ComparedFiles::new(outcome.files(), &changed);
        let fleet = outcome.get(&DocumentPath::fleet())?.source()?;
        load_with_files(&fleet, &sources.collect::<Vec<_>>(), Arc::new(files)).ok()
    })
}

/// Returns the tenants that change, or that may name a plan or file that changes.
fn affected_tenants<'a>(catalogue: &'a Catalogue, after: &Outcome<'a>) -> BTreeSet<&'a DocumentPath> {
    let mut names: Vec<String> =
        after.replaced().filter(|path| path.is_file()).map(ToString::to_string).collect();
    let plans = catalogue.plan_records().filter_map(|record| record.active.as_deref());
    let with_files: Vec<_> = plans.filter(|plan| names.iter().any(|file| may_name(plan, file))).collect();
    for path in after.replaced().chain(with_files.into_iter().map(|plan| &plan.path)) {
        if let DocumentKind::Plan(name) = path.kind() {
            names.push(name.to_string());
        }
    }
    let users = catalogue.all_active().take_while(|_| !names.is_empty());
    let users =
        users.filter(|active| names.iter().any(|name| may_name(active, name))).map(|active| &active.path);
    after.replaced().chain(users).filter(|path| path.is_tenant()).collect()
}

/// Returns whether a document may name a file or plan, without parsing it. An escape can hide any name.
pub(super) fn may_name(document: &SignedDocument, name: &str) -> bool {
    let text = document.contents.as_deref().unwrap_or_default();
    memchr::memmem::find(text, name.as_bytes()).is_some() || text.contains(&b'\\')
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::MANAGED_MARK;

    use super::*;
    use crate::history::testing::{
        Author, BOTH, GERMANY, append, founded, halt, immediate, published, stage, tenant,
    };

    #[test]
    fn change_that_only_forbids_permits_more_when_it_is_rolled_back() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let change = vec![root.revise("acme", 2, [GERMANY, BOTH])];
        assert!(!permits_more(&catalogue, &change));
        catalogue.apply(3, &published(change)).unwrap();
        assert!(rollback_permits_more(&catalogue, 3));
    }

    #[test]
    fn new_tenant_permits_more_and_its_removal_does_not() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let change = vec![root.revise("beta", 1, [GERMANY, ""])];
        assert!(permits_more(&catalogue, &change));
        catalogue.apply(3, &published(change)).unwrap();
        assert!(!rollback_permits_more(&catalogue, 3));
    }

    #[test]
    fn restriction_and_removal_permit_less_also_once_they_are_published() {
        let root = Author::new(1);
        for (id, version, places, expected) in [
            ("acme", 2, [GERMANY, BOTH], true),
            ("acme", 2, ["", BOTH], true),
            ("acme", 2, [BOTH, GERMANY], false),
            ("beta", 1, [BOTH, ""], false),
        ] {
            let mut catalogue = founded(&root);
            let revision = root.revise(id, version, places);
            append(&mut catalogue, [immediate(revision.clone())]);
            assert_eq!(permits_less(&catalogue, &[revision]), expected, "{id} {places:?}");
        }
    }

    /// Signs a version of acme with `more` at its end.
    fn acme(version: u64, more: &str) -> Revision {
        Author::new(1).rewrite("tenants/acme.toml", version, |version| tenant("acme", version, BOTH) + more)
    }

    #[test]
    fn only_an_invalid_document_of_the_tenant_api_is_replaced_without_stages() {
        for (mark, end, expected) in
            [(MANAGED_MARK, "unknown = 1\n", false), (MANAGED_MARK, "", true), ("", "unknown = 1\n", true)]
        {
            let root = Author::new(1);
            let mut catalogue = founded(&root);
            let old = |version| format!("{mark}\n{end}{}", tenant("acme", version, GERMANY));
            append(&mut catalogue, [immediate(root.rewrite("tenants/acme.toml", 2, old))]);
            let new =
                Revision { fallback: root.rewrite("tenants/acme.toml", 4, old).fallback, ..acme(4, "") };
            assert_eq!(needs_stages(&catalogue, &[new]), expected, "{mark} {end}");
        }
    }

    #[test]
    fn higher_or_removed_budget_permits_more() {
        let budget = |rate: u32| format!("[budgets.all]\nrate = \"{rate}/s\"\n");
        let mut catalogue = founded(&Author::new(1));
        append(&mut catalogue, [immediate(acme(2, &budget(10)))]);
        let permits = |more: &str| permits_more(&catalogue, &[acme(4, more)]);
        assert_eq!([9, 10, 11].map(|rate| permits(&budget(rate))), [false, false, true]);
        assert!(permits(""));
    }

    #[test]
    fn limits_need_no_stages_also_beside_another_tenant_that_permits_less() {
        let budget = |rate: u32| format!("[budgets.all]\nrate = \"{rate}/s\"\n");
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        append(&mut catalogue, [acme(2, &budget(10)), root.revise("beta", 1, [BOTH, ""])].map(immediate));
        assert!(is_routine(&catalogue, &[acme(4, &budget(11))]));
        assert!(!needs_stages(&catalogue, &[acme(4, ""), root.revise("beta", 3, [GERMANY, BOTH])]));
        append(&mut catalogue, [immediate(root.revise("beta", 3, [GERMANY, BOTH]))]);
        assert!(needs_stages(&catalogue, &[acme(4, ""), root.revise("beta", 5, [BOTH, GERMANY])]));
    }

    #[test]
    fn swap_of_tiers_needs_stages_although_it_permits_nothing_new() {
        let root = Author::new(1);
        let tiers = |version, first: &str, second: &str| {
            let places = format!("\"country:{first}\"]\nfallback = [[\"country:{second}\"]");
            root.rewrite("tenants/acme.toml", version, |version| tenant("acme", version, &places))
        };
        let mut catalogue = founded(&root);
        append(&mut catalogue, [immediate(tiers(2, "DE", "US"))]);
        let swap = [tiers(4, "US", "DE")];
        assert!(needs_stages(&catalogue, &swap) && !permits_more(&catalogue, &swap));
    }

    #[test]
    fn restriction_is_of_the_tenant_api_and_has_no_other_backends() {
        let is_restriction = |mark: &str, places: &str, backend: &str| {
            let root = Author::new(1);
            let mut catalogue = founded(&root);
            let text =
                |version| format!("{mark}\n{}", tenant("acme", version, places).replace("10.0.0.1", backend));
            append(&mut catalogue, [published(vec![root.rewrite("tenants/acme.toml", 2, text)])]);
            is_restriction(&catalogue, 3)
        };
        assert!(is_restriction(MANAGED_MARK, GERMANY, "10.0.0.1"));
        assert!(!is_restriction("", GERMANY, "10.0.0.1"));
        assert!(!is_restriction(MANAGED_MARK, BOTH, "10.0.0.1"));
        assert!(!is_restriction(MANAGED_MARK, GERMANY, "10.0.0.9"));
    }

    #[test]
    fn changed_list_is_judged_by_the_tenants_that_name_it() {
        let root = Author::new(1);
        let list = |version, text: &str| root.rewrite("list.txt", version, |_| text.to_owned());
        // The second spelling is the same path in TOML.
        for name in ["list.txt", "\\u006cist.txt"] {
            let mut catalogue = founded(&root);
            append(&mut catalogue, [immediate(list(1, "10.0.0.0/16"))]);
            assert!(!permits_more(&catalogue, &[list(3, "10.0.0.0/24")]), "no tenant names it yet");
            append(&mut catalogue, [immediate(acme(2, &format!("[networks]\ndeny = [\"file:{name}\"]\n")))]);
            assert!(permits_more(&catalogue, &[list(3, "10.0.0.0/24")]), "{name}");
            assert!(!permits_more(&catalogue, &[list(3, "10.0.0.0/16")]), "{name}");
        }
    }

    #[test]
    fn replacing_a_halted_change_counts_as_permitting_more() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let narrow = |version| vec![root.revise("acme", version, [GERMANY, BOTH])];
        append(&mut catalogue, [published(narrow(2)), stage(3, &["first"]), halt(3, true)]);
        assert!(permits_more(&catalogue, &narrow(4)));
    }

    #[test]
    fn invalid_document_needs_a_rollout_and_may_be_withdrawn() {
        let mut catalogue = founded(&Author::new(1));
        assert!(permits_more(&catalogue, &[acme(2, "[")]));
        append(&mut catalogue, [published(vec![acme(2, "[")])]);
        assert!(!rollback_permits_more(&catalogue, 3));
    }

    #[test]
    fn repair_of_an_invalid_document_cannot_be_compared_in_either_direction() {
        let mut catalogue = founded(&Author::new(1));
        append(&mut catalogue, [immediate(acme(2, "["))]);
        assert!(permits_more(&catalogue, &[acme(4, "")]));
        append(&mut catalogue, [published(vec![acme(4, "")])]);
        assert!(rollback_permits_more(&catalogue, 4));
    }
}
