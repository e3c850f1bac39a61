//! Revokes keys under all their names, and keeps calls from reviving revoked or expired ones.

use std::collections::BTreeSet;

use graticule_node_editing::{
    Action, Edit, Object, Target, digest_of, keep_expiries, key_digests, remove_keys,
};
use graticule_node_policy::policy::ApiKeyDigest;
use serde_json::Value;

use crate::refusal::Refusal;

/// Completes `new`, the document that an edit makes of `old`. `earlier` are the fingerprints of the keys that were
/// revoked before.
pub(super) fn settle(
    edit: &Edit,
    old: Option<&Object>,
    new: &mut Object,
    earlier: &[u64],
    now_s: u64,
) -> Result<(), Refusal> {
    let before = old.map(key_digests).unwrap_or_default();
    if let Some(key) = key_digests(new).difference(&before).find(|key| earlier.contains(&key.fingerprint())) {
        let detail = format!("the key with the digest {}.. was revoked; issue a new one", key.abbreviated());
        return Err(Refusal::new(409, "key-revoked", "Key revoked", detail));
    }
    let Some(old) = old else { return Ok(()) };
    if let Some(key) = dropped_key(edit, old, new) {
        remove_keys(new, |listed| *listed == key);
    }
    match (&edit.action, &edit.target) {
        // Only a call about the expiry itself extends a key that has expired.
        (Action::Patch(_), Target::Key { .. }) => {}
        (Action::Patch(_), _) => keep_expiries(old, new, |before, _| before <= now_s),
        _ => keep_expiries(old, new, |before, after| before <= now_s || after.is_none()),
    }
    Ok(())
}

/// Returns the keys that `old` has and `new` lacks, and that which an edit has taken from its name.
pub(super) fn revoked(edit: &Edit, old: &Object, new: &Object) -> BTreeSet<ApiKeyDigest> {
    key_digests(old).difference(&key_digests(new)).copied().chain(dropped_key(edit, old, new)).collect()
}

/// Returns the key that an edit of one key has removed or replaced.
fn dropped_key(edit: &Edit, old: &Object, new: &Object) -> Option<ApiKeyDigest> {
    let Target::Key { .. } = edit.target else { return None };
    let [before, after] = [old, new].map(|document| digest_of(&Value::Object(edit.target.find(document)?)));
    if before == after { None } else { before }
}
