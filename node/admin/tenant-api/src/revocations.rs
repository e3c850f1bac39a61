//! Revokes credentials under all their names, and keeps calls from reviving revoked or expired ones.

use std::collections::BTreeSet;

use graticule_node_control::problems::ProblemKind;
use graticule_node_editing::{
    Action, Edit, OWNER, Object, Target, credentials, digest_of, is_from_controller, keep_expiries,
    remove_credentials,
};
use graticule_node_policy::document::{ListedCredential, objection, revoked_between};
use serde_json::Value;

use crate::caller::Caller;
use crate::refusal::Refusal;

/// Completes `new`, the document that an edit makes of `old`. `earlier` are the fingerprints of the credentials
/// that were revoked before, and `latest` is the latest version of the document.
pub(super) fn settle(
    edit: &Edit,
    old: Option<&Object>,
    new: &mut Object,
    earlier: &[u64],
    latest: u64,
    now_s: u64,
) -> Result<(), Refusal> {
    let before = old.map_or_default(credentials);
    let after = credentials(new);
    let readmit = |[section, name]: [&str; 2]| new.get(section)?.get(name)?.get("readmit")?.as_u64();
    if let Some(detail) = objection(&before, &after, &earlier.iter().copied().collect(), latest, readmit) {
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

/// Returns what the change from `old` to `new` revokes, and the key that an edit has taken from its name.
pub(super) fn revoked(
    edit: &Edit,
    caller: &Caller,
    old: &Object,
    new: &Object,
) -> BTreeSet<ListedCredential> {
    let [before, after] = [old, new].map(credentials);
    let mut revoked: BTreeSet<_> = revoked_between(&before, &after).into_iter().cloned().collect();
    if may_be_from_controller(edit, caller, old) {
        revoked.retain(ListedCredential::is_key);
    }
    revoked.extend(dropped_key(edit, old, new));
    revoked
}

/// The controller changes consumers only by replacing a whole tenant, and only one of its own owner.
fn may_be_from_controller(edit: &Edit, caller: &Caller, old: &Object) -> bool {
    let is_other_operator =
        caller.may_hand_over() && caller.owner_name() != old.get(OWNER).and_then(Value::as_str);
    matches!((&edit.target, &edit.action), (Target::Tenant, Action::Put(_)))
        && is_from_controller(old)
        && !is_other_operator
}

/// Returns the key that an edit of one key has removed or replaced.
fn dropped_key(edit: &Edit, old: &Object, new: &Object) -> Option<ListedCredential> {
    let Target::Key { .. } = edit.target else { return None };
    let [before, after] = [old, new].map(|document| digest_of(&Value::Object(edit.target.find(document)?)));
    if before == after { None } else { before.map(ListedCredential::Key) }
}

#[cfg(test)]
mod tests {
    use graticule_node_config::config::AdminRole;
    use serde_json::json;

    use super::*;

    const ANN: &str = "ann:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";

    fn with_users(users: &[&str]) -> Object {
        json!({ "consumers": { "staff": { "users": users } } }).as_object().unwrap().clone()
    }

    fn put(target: Target) -> Edit {
        Edit { target, action: Action::Put(Object::new()) }
    }

    fn caller(role: AdminRole, owner: Option<&str>) -> Caller {
        Caller {
            name: None,
            has_local_token: false,
            role,
            tenants: None,
            owner: owner.map(|name| name.parse().unwrap()),
        }
    }

    /// Returns the fingerprints of what an operator revokes by replacing a tenant.
    fn fingerprints(old: &Object, new: &Object) -> Vec<u64> {
        let revoked = revoked(&put(Target::Tenant), &caller(AdminRole::Operator, None), old, new);
        revoked.iter().map(ListedCredential::fingerprint).collect()
    }

    #[test]
    fn call_cannot_bring_back_an_earlier_password() {
        let edit = put(Target::Tenant);
        let changed = with_users(&["ann:{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI="]);
        let earlier = fingerprints(&with_users(&[ANN]), &changed);
        assert!(settle(&edit, Some(&changed), &mut with_users(&[ANN]), &earlier, 4, 0).is_err());
        assert!(settle(&edit, Some(&changed), &mut changed.clone(), &earlier, 4, 0).is_ok());
    }

    #[test]
    fn call_brings_back_an_issuer_only_if_it_names_the_latest_version() {
        let trusting = |issuer: &str, readmit: u64| {
            json!({ "consumers": { "staff": { "issuer": issuer, "readmit": readmit } } })
                .as_object()
                .unwrap()
                .clone()
        };
        let current = trusting("new", 0);
        let earlier = fingerprints(&trusting("old", 0), &current);
        let accepted = [2, 4, 6].map(|readmit| {
            settle(&put(Target::Tenant), Some(&current), &mut trusting("old", readmit), &earlier, 4, 0)
                .is_ok()
        });
        assert_eq!(accepted, [false, true, false]);
    }

    #[test]
    fn call_neither_brings_back_the_value_of_a_claim_nor_drops_the_claim() {
        let accepting = |claims: Value| {
            json!({ "consumers": { "staff": { "issuer": "i", "claims": claims } } })
                .as_object()
                .unwrap()
                .clone()
        };
        let current = accepting(json!({ "org": 1 }));
        let earlier = fingerprints(&accepting(json!({ "org": [1, 2] })), &current);
        let accepted = [json!({ "org": [1, 2] }), json!({}), json!({ "org": [1, 3] })].map(|claims| {
            settle(&put(Target::Tenant), Some(&current), &mut accepting(claims), &earlier, 4, 0).is_ok()
        });
        assert_eq!(accepted, [false, false, true]);
    }

    #[test]
    fn user_of_the_controller_is_revoked_by_every_call_but_its_own() {
        let mut old = with_users(&[ANN]);
        old.insert("within_plan".to_owned(), json!(true));
        old.insert("metadata".to_owned(), json!({ "controller": "a" }));
        old.insert(OWNER.to_owned(), json!("cluster"));
        let owner = caller(AdminRole::Tenants, Some("cluster"));
        let operator = caller(AdminRole::Operator, None);
        for (edit, caller, count) in [
            (put(Target::Tenant), &owner, 0),
            (put(Target::Tenant), &operator, 1),
            (put(Target::Consumer("staff".to_owned())), &owner, 1),
            (Edit { target: Target::Tenant, action: Action::Patch(Object::new()) }, &owner, 1),
        ] {
            assert_eq!(revoked(&edit, caller, &old, &with_users(&[])).len(), count, "{edit:?} {caller:?}");
        }
    }
}
