//! Finds the API keys and passwords of a document, whichever consumers have them, and keeps them revoked or expired.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_policy::document::{CONTROLLER_KEY, ListedCredential, credentials_in};
use graticule_node_policy::policy::ApiKeyDigest;
use graticule_node_reader::diagnostics::{Diagnostics, Location};
use graticule_node_reader::toml_tree::{self, Entry, Node};
use graticule_node_reader::value_readers::unix_time;
use serde_json::{Value, json};

use crate::json::Object;
use crate::values::METADATA;

/// Returns the keys, passwords, authorities and conditions that a document lists itself, and not in files.
pub fn credentials(document: &Object) -> BTreeSet<ListedCredential> {
    let tables = document.iter().filter(|(key, _)| [CONSUMERS, "portal"].contains(&key.as_str()));
    credentials_in(&Node { location: Location::Document, value: table_of(tables) }, |_| None)
}

fn table_of<'d>(members: impl Iterator<Item = (&'d String, &'d Value)>) -> toml_tree::Value {
    let entries = members.map(|(key, value)| Entry {
        key: key.clone(),
        location: Location::Document,
        node: node_of(value),
    });
    toml_tree::Value::Table(entries.collect())
}

fn node_of(json: &Value) -> Node {
    let value = match json {
        Value::String(text) => toml_tree::Value::Text(text.clone()),
        Value::Bool(value) => toml_tree::Value::Boolean(*value),
        Value::Number(number) if number.is_f64() => {
            toml_tree::Value::Float { value: number.as_f64().unwrap_or(f64::NAN), is_ambiguous: false }
        }
        Value::Number(_) | Value::Null => toml_tree::Value::Integer(json.as_i64()),
        Value::Array(items) => toml_tree::Value::List(items.iter().map(node_of).collect()),
        Value::Object(members) => table_of(members.iter()),
    };
    Node { location: Location::Document, value }
}

fn credential_of(item: &Value) -> Option<ListedCredential> {
    ListedCredential::parse(item.get(DIGEST).unwrap_or(item).as_str()?)
}

/// Returns the digests of the keys that a document lists itself, and not in files.
pub(crate) fn key_digests(document: &Object) -> BTreeSet<ApiKeyDigest> {
    all_keys(document).filter_map(digest_of).collect()
}

/// Returns the digest of an item of `keys`, which is a string or a table.
pub fn digest_of(key: &Value) -> Option<ApiKeyDigest> {
    ApiKeyDigest::from_hex(key.get(DIGEST).unwrap_or(key).as_str()?.trim_end_matches(['-', '*', ' ']))
}

/// Removes keys and passwords from all consumers, under all their names.
pub fn remove_credentials(document: &mut Object, is_removed: impl Fn(&ListedCredential) -> bool) {
    for (_, consumer) in document.get_mut(CONSUMERS).and_then(Value::as_object_mut).into_iter().flatten() {
        for list in ListedCredential::LISTS {
            if let Some(Value::Array(items)) = consumer.get_mut(list) {
                items.retain(|item| !credential_of(item).is_some_and(|credential| is_removed(&credential)));
            }
        }
    }
}

/// Like [`graticule_node_policy::document::is_from_controller`], for a document in JSON.
pub fn is_from_controller(document: &Object) -> bool {
    let controller = document.get(METADATA).and_then(|metadata| metadata.get(CONTROLLER_KEY));
    controller.is_some() && document.contains_key("within_plan")
}

pub fn is_suspended(document: &Object) -> bool {
    document.get(SUSPENDED) == Some(&Value::Bool(true))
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

/// Returns `old` with the suspension and the keys of `new`, and without the users that `new` lacks, if that suspends the
/// tenant, revokes a key or a user, or lets a key expire earlier.
pub fn restrictions_of(old: &Object, new: &Object) -> Option<Object> {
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
    if !is_from_controller(old) {
        // A new password needs stages, and its user would be locked out until they have ended.
        let kept = credentials(new);
        remove_credentials(&mut restricted, |listed| listed.is_password() && !listed.has_user_in(&kept));
    }
    (restricted != *old).then_some(restricted)
}

fn keys_of<'d>(document: &'d Object, consumer: &str) -> &'d [Value] {
    let listed = document.get(CONSUMERS).and_then(|all| all.get(consumer)?.get(KEYS)?.as_array());
    listed.map_or_default(Vec::as_slice)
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
        remove_credentials(&mut document, |listed| {
            *listed == ListedCredential::Key(ApiKeyDigest([0xab; 32]))
        });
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

    #[test]
    fn restrictions_lack_a_removed_user_but_leave_a_new_password_to_the_stages() {
        let with_users = |users: &[&str]| {
            json!({ "consumers": { "staff": { "users": users } } }).as_object().unwrap().clone()
        };
        let ann = "ann:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";
        let mut old = with_users(&[ann, &ann.replace("ann", "bob")]);
        let new = with_users(&["ann:{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI="]);
        assert_eq!(restrictions_of(&old, &new), Some(with_users(&[ann])));

        old.insert("within_plan".to_owned(), json!(true));
        old.insert(METADATA.to_owned(), json!({ "controller": "a" }));
        assert_eq!(restrictions_of(&old, &new), None);
    }
}
