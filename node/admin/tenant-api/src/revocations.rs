//! Revokes keys and passwords under all their names, and keeps calls from reviving revoked or expired ones.

use std::collections::BTreeSet;

use graticule_node_control::problems::ProblemKind;
use graticule_node_editing::{
    Action, Edit, Object, Target, credentials, digest_of, is_from_controller, keep_expiries,
    remove_credentials,
};
use graticule_node_policy::document::ListedCredential;
use serde_json::Value;

use crate::refusal::Refusal;

/// Completes `new`, the document that an edit makes of `old`. `earlier` are the fingerprints of the credentials
/// that were revoked before.
pub(super) fn settle(
    edit: &Edit,
    old: Option<&Object>,
    new: &mut Object,
    earlier: &[u64],
    now_s: u64,
) -> Result<(), Refusal> {
    let before = old.map(credentials).unwrap_or_default();
    let after = credentials(new);
    if let Some(revived) = after.difference(&before).find(|added| earlier.contains(&added.fingerprint())) {
        let detail = format!("{revived} was revoked; issue a new one");
        return Err(Refusal::new(ProblemKind::KeyRevoked, detail));
    }
    let Some(old) = old else { return Ok(()) };
    if let Some(key) = dropped_key(edit, old, new) {
        remove_credentials(new, |listed| *listed == key);
    }
    match (&edit.action, &edit.target) {
        // Only a call about the expiry itself extends a key that has expired.
        (Action::Patch(_), Target::Key { .. }) => {}
        (Action::Patch(_), _) => keep_expiries(old, new, |before, _| before <= now_s),
        _ => keep_expiries(old, new, |before, after| before <= now_s || after.is_none()),
    }
    Ok(())
}

/// Returns the credentials that `old` has and `new` lacks, and the key that an edit has taken from its name.
pub(super) fn revoked(edit: &Edit, old: &Object, new: &Object) -> BTreeSet<ListedCredential> {
    let mut revoked = &credentials(old) - &credentials(new);
    // The controller replaces whole tenants, so only a call about a consumer is that of an operator.
    if edit.target == Target::Tenant && is_from_controller(old) {
        revoked.retain(|credential| !credential.is_password());
    }
    revoked.extend(dropped_key(edit, old, new));
    revoked
}

/// Returns the key that an edit of one key has removed or replaced.
fn dropped_key(edit: &Edit, old: &Object, new: &Object) -> Option<ListedCredential> {
    let Target::Key { .. } = edit.target else { return None };
    let [before, after] = [old, new].map(|document| digest_of(&Value::Object(edit.target.find(document)?)));
    if before == after { None } else { before.map(ListedCredential::Key) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ANN: &str = "ann:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";

    fn with_users(users: &[&str]) -> Object {
        json!({ "consumers": { "staff": { "users": users } } }).as_object().unwrap().clone()
    }

    fn put(target: Target) -> Edit {
        Edit { target, action: Action::Put(Object::new()) }
    }

    #[test]
    fn call_cannot_bring_back_an_earlier_password() {
        let edit = put(Target::Tenant);
        let changed = with_users(&["ann:{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI="]);
        let earlier: Vec<_> =
            revoked(&edit, &with_users(&[ANN]), &changed).iter().map(ListedCredential::fingerprint).collect();
        assert!(settle(&edit, Some(&changed), &mut with_users(&[ANN]), &earlier, 0).is_err());
        assert!(settle(&edit, Some(&changed), &mut changed.clone(), &earlier, 0).is_ok());
    }

    #[test]
    fn user_of_the_controller_is_revoked_only_by_a_call_about_its_consumer() {
        let mut old = with_users(&[ANN]);
        old.insert("within_plan".to_owned(), json!(true));
        old.insert("metadata".to_owned(), json!({ "controller": "a" }));
        let counts = [Target::Tenant, Target::Consumer("staff".to_owned())]
            .map(|target| revoked(&put(target), &old, &with_users(&[])).len());
        assert_eq!(counts, [0, 1]);
    }
}
