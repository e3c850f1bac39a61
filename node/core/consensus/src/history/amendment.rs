//! Validates an amendment, a change that replaces every version in force of a document at once. It skips the staged rollout,
//! so each new version may differ from the one that it replaces only in ways that need none.

use super::catalogue::Catalogue;
use super::change_refusal::InvalidChange;
use super::entry::Change;
use super::permission::needs_stages_after;
use super::signature::SignedDocument;
use super::signer_rights::{RejectedDocument, SignerRights};

/// Checks what distinguishes an amendment from other changes. Its versions keep the claims of those that they replace,
/// which were compared with other tenants when they were published.
pub(super) fn check_amendment(
    catalogue: &Catalogue,
    rights: &SignerRights,
    change: &Change,
) -> Result<(), InvalidChange> {
    let plans = catalogue.plans();
    let read = |signed: &SignedDocument| plans.check_tenant(&signed.source()?, None).0;
    for (at, revision) in change.revisions.iter().enumerate() {
        let new = &revision.document;
        let old = catalogue.versions_in_force(&new.path).get(at).copied().flatten();
        if let Some(old) = old.filter(|old| old.contents.is_some()) {
            rights
                .check_replacement(&new.key, old)
                .map_err(|problem| RejectedDocument::new(new, &problem))?;
        }
        if new.contents.is_none() {
            continue;
        }
        let is_permitted = old.is_some_and(|old| {
            read(old).zip(read(new)).is_some_and(|(old, new)| old.has_claims_of(&new))
                && !needs_stages_after(catalogue, old, revision)
        });
        if !is_permitted {
            return Err(InvalidChange::AmendmentNeedsStages(new.path.clone()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, BOTH, GERMANY, append, change, founded, published, tenant};

    #[test]
    fn amendment_may_suspend_and_raise_limits_but_neither_widen_nor_claim() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        append(&mut catalogue, [published(vec![root.revise("acme", 2, [GERMANY, BOTH])])]);
        let is_accepted = |top: &str, places: [&str; 2], end: &str| {
            let revisions = [4, 6].into_iter().zip(places).map(|(version, places)| {
                root.rewrite("tenants/acme.toml", version, |version| {
                    format!("{top}{}{end}", tenant("acme", version, places))
                })
            });
            check_amendment(&catalogue, &root.rights(""), &change(revisions.collect(), true)).is_ok()
        };
        assert!(is_accepted("suspended = true\n", [BOTH, GERMANY], ""));
        assert!(is_accepted("weight = 4\n", [BOTH, GERMANY], "[budgets.all]\nrate = \"9/s\"\n"));
        assert!(!is_accepted("", [BOTH, BOTH], ""));
        assert!(!is_accepted("", [BOTH, GERMANY], "[[match]]\nhost = \"other.example\"\n"));
    }
}
