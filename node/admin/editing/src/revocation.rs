//! Finds the API keys of a document by their digests, whatever their names are, and keeps them revoked or expired.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_policy::policy::ApiKeyDigest;
use graticule_node_reader::diagnostics::{Diagnostics, Location};
use graticule_node_reader::toml_tree::{self, Node};
use graticule_node_reader::value_readers::unix_time;
use serde_json::{Value, json};

use crate::json::Object;

/// Returns the digests of the keys that a document lists itself, and not in files.
pub fn key_digests(document: &Object) -> BTreeSet<ApiKeyDigest> {
    all_keys(document).filter_map(digest_of).collect()
}

/// Returns the digest of an item of `keys`, which is a string or a table.
pub fn digest_of(key: &Value) -> Option<ApiKeyDigest> {
    ApiKeyDigest::from_hex(key.get(DIGEST).unwrap_or(key).as_str()?.trim_end_matches(['-', '*', ' ']))
}

/// Removes keys from all consumers, under all their names.
pub fn remove_keys(document: &mut Object, is_removed: impl Fn(&ApiKeyDigest) -> bool) {
    for (_, keys) in key_lists(document) {
        keys.retain(|key| !digest_of(key).is_some_and(|digest| is_removed(&digest)));
    }
}

/// Gives keys of `new` the expiry that they have in `old`, if they would otherwise last longer and `is_kept` says so. It
/// gets the old expiry and the new one, in seconds since 1970.
pub fn keep_expiries(old: &Object, new: &mut Object, is_kept: impl Fn(u64, Option<u64>) -> bool) {
    let expiries: BTreeMap<_, _> =
        all_keys(old).filter_map(|key| Some((digest_of(key)?, key.get(EXPIRES)?))).collect();
    for key in key_lists(new).flat_map(|(_, keys)| keys) {
        let Some(written) = digest_of(key).and_then(|digest| expiries.get(&digest).copied()) else {
            continue;
        };
        let Some(before) = seconds(written) else { continue };
        // An invalid time is left to the reader of documents, which reports it.
        let after = key.get(EXPIRES).map(|time| seconds(time).unwrap_or(0));
        if after.is_none_or(|after| after > before) && is_kept(before, after) {
            if key.is_string() {
                *key = json!({ DIGEST: key.clone() });
            }
            key[EXPIRES] = written.clone();
        }
    }
}

/// Completes `edited`, which is `original` with some lists of keys from `wanted`. A key of `wanted` may be in another list
/// there, so it stays with its consumer, and it lasts no longer than in `wanted`.
pub(crate) fn reconcile_keys(original: &Object, wanted: &Object, edited: &mut Object) {
    let lost: BTreeSet<_> = key_digests(wanted).difference(&key_digests(edited)).copied().collect();
    let is_lost = |key: &&Value| digest_of(key).is_some_and(|digest| lost.contains(&digest));
    for (name, keys) in key_lists(edited) {
        keys.extend(keys_of(original, name).iter().filter(is_lost).cloned());
    }
    keep_expiries(wanted, edited, |_, _| true);
}

/// Returns `old` with the suspension and the keys of `new`, if that suspends the tenant, revokes a key or lets one expire
/// earlier.
pub fn restrictions_of(old: &Object, new: &Object) -> Option<Object> {
    let is_suspended = |document: &Object| document.get(SUSPENDED) == Some(&Value::Bool(true));
    let mut restricted = old.clone();
    if is_suspended(new) {
        restricted.insert(SUSPENDED.to_owned(), true.into());
    }
    if !key_digests(old).is_subset(&key_digests(new)) {
        for (name, keys) in key_lists(&mut restricted) {
            *keys = keys_of(new, name).to_vec();
        }
    }
    reconcile_keys(old, new, &mut restricted);
    (restricted != *old).then_some(restricted)
}

fn keys_of<'d>(document: &'d Object, consumer: &str) -> &'d [Value] {
    let listed = document.get(CONSUMERS).and_then(|all| all.get(consumer)?.get(KEYS)?.as_array());
    listed.map(Vec::as_slice).unwrap_or_default()
}

fn all_keys(document: &Object) -> impl Iterator<Item = &Value> {
    let consumers = document.get(CONSUMERS).and_then(Value::as_object).into_iter().flatten();
    consumers.filter_map(|(_, consumer)| consumer.get(KEYS)?.as_array()).flatten()
}

/// Returns the lists of keys, with the names of their consumers.
fn key_lists(document: &mut Object) -> impl Iterator<Item = (&String, &mut Vec<Value>)> {
    let consumers = document.get_mut(CONSUMERS).and_then(Value::as_object_mut).into_iter().flatten();
    consumers.filter_map(|(name, consumer)| Some((name, consumer.get_mut(KEYS)?.as_array_mut()?)))
}

pub(crate) fn seconds(time: &Value) -> Option<u64> {
    let node =
        Node { location: Location::Document, value: toml_tree::Value::Text(time.as_str()?.to_owned()) };
    unix_time(&Diagnostics::new(""), &node)
}

const CONSUMERS: &str = "consumers";
const SUSPENDED: &str = "suspended";
const KEYS: &str = "keys";
const DIGEST: &str = "digest";
const EXPIRES: &str = "expires";

#[cfg(test)]
mod tests {
    use super::*;

    fn with_keys(keys: &Value) -> Object {
        json!({ "consumers": { "app": { "keys": keys } } }).as_object().unwrap().clone()
    }

    #[test]
    fn key_is_removed_in_every_spelling() {
        let [one, other] = ["ab", "cd"].map(|digits| digits.repeat(32));
        let keys = json!([one, { "name": "copy", "digest": one.to_uppercase() }, format!("{one}  -"), other, "file:keys"]);
        let mut document = with_keys(&keys);
        remove_keys(&mut document, |digest| digest.0 == [0xab; 32]);
        assert_eq!(document, with_keys(&json!([other, "file:keys"])));
    }

    #[test]
    fn expiry_is_kept_unless_the_new_one_is_earlier() {
        let digest = "ab".repeat(32);
        let expiring = |time: &str| json!([{ "digest": digest, "expires": time }]);
        let old = with_keys(&expiring("2020-01-01"));
        for (new, expected) in [
            (json!([digest]), "2020-01-01"),
            (expiring("2030-01-01"), "2020-01-01"),
            (expiring("2010-01-01"), "2010-01-01"),
        ] {
            let mut new = with_keys(&new);
            keep_expiries(&old, &mut new, |_, _| true);
            assert_eq!(new, with_keys(&expiring(expected)));
        }
    }

    #[test]
    fn restrictions_have_the_suspension_and_the_rotation_but_nothing_else() {
        let [old, rotated] = ["ab", "cd"].map(|digits| with_keys(&json!([digits.repeat(32)])));
        let with = |document: &Object, key: &str| {
            document.clone().into_iter().chain([(key.to_owned(), json!(true))]).collect::<Object>()
        };
        assert_eq!(restrictions_of(&old, &with(&old, "acme")), None);
        assert_eq!(restrictions_of(&old, &with(&rotated, "acme")), Some(rotated));
        assert_eq!(
            restrictions_of(&old, &with(&with(&old, "acme"), "suspended")),
            Some(with(&old, "suspended"))
        );
    }
}
