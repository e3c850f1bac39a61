//! Compares two versions of a consumer.

use std::mem::discriminant;

use graticule_node_base::words::{inflected, listed};

use super::{ApiKeyDigest, Consumer, Consumers, Credential};
use crate::effect::Effect;

/// The consumers of one version of a tenant, with an index of their API keys.
pub(crate) struct IndexedConsumers<'g> {
    /// `None` for a version without request policies.
    consumers: Option<&'g Consumers>,
    /// The keys of the consumer at each position, in ascending order.
    keys: Vec<Vec<ApiKeyDigest>>,
}

impl<'g> IndexedConsumers<'g> {
    pub(crate) fn new(consumers: Option<&'g Consumers>) -> Self {
        let Some(present) = consumers else { return Self { consumers, keys: Vec::new() } };
        let mut keys = vec![Vec::new(); present.all.len()];
        for &(digest, at) in &*present.keys {
            keys[at as usize].push(digest);
        }
        Self { consumers, keys }
    }

    fn named(&self, name: &str) -> Option<&'g Consumer> {
        self.consumers?.named(name)
    }

    fn keys_of(&self, name: &str) -> &[ApiKeyDigest] {
        let position = self.consumers.and_then(|consumers| consumers.position(name));
        position.map_or_default(|at| self.keys[at].as_slice())
    }

    /// Returns whether any consumer has the key.
    fn has_key(&self, key: &ApiKeyDigest) -> bool {
        self.consumers.is_some_and(|all| all.keys.binary_search_by_key(key, |(digest, _)| *digest).is_ok())
    }
}

/// Returns the effect of a change of the consumer `name`.
pub(crate) fn effect(old: &IndexedConsumers<'_>, new: &IndexedConsumers<'_>, name: &str) -> Effect {
    let has_keys = |consumer: &Consumer| matches!(consumer.credential, Credential::Key);
    match [old.named(name), new.named(name)] {
        [_, None] => Effect::Narrows,
        [Some(before), Some(after)]
            if adds_model(before, after) || leaves_team(before, after) || leaves_pin(before, after) =>
        {
            Effect::Widens
        }
        [Some(before), Some(after)] if has_keys(before) && has_keys(after) => {
            let adds_key = !keys_only_in(new, old, name).is_empty();
            let adds_scope = after.scopes.iter().any(|scope| !before.scopes.contains(scope));
            let adds_place = after.places.iter().any(|place| !before.places.contains(place));
            let extends_key = before.expiries.iter().any(|(key, expiry)| {
                after.expiry(key).map_or_else(|| new.has_key(key), |later| later > *expiry)
            });
            let is_approved = before.is_pending && !after.is_pending;
            Effect::narrows_if(!adds_key && !adds_scope && !adds_place && !extends_key && !is_approved)
        }
        [Some(before), Some(after)] => {
            let users = before.credential.passwords().zip(after.credential.passwords());
            let adds_scope = after.scopes.iter().any(|scope| !before.scopes.contains(scope));
            let is_approved = before.is_pending && !after.is_pending;
            Effect::narrows_if(
                users.is_some_and(|(old, new)| new.is_within(old)) && !adds_scope && !is_approved,
            )
        }
        [None, Some(_)] => Effect::Widens,
    }
}

/// Without a team, the keys also open the routes that admit any consumer.
fn leaves_team(before: &Consumer, after: &Consumer) -> bool {
    before.is_application() && !after.is_application()
}

fn leaves_pin(before: &Consumer, after: &Consumer) -> bool {
    before.pin.is_some() && before.pin != after.pin
}

fn adds_model(before: &Consumer, after: &Consumer) -> bool {
    match &after.models {
        Some(models) => !models.iter().all(|alias| before.may_use_model(alias)),
        None => before.models.is_some(),
    }
}

/// Returns whether a consumer is removed, is added with API keys or passwords, or changes only in those, in `pending`
/// and in `models`. An application may also change in its scopes and its team.
pub(crate) fn is_about_keys(old: Option<&Consumer>, new: Option<&Consumer>) -> bool {
    new.is_none_or(|new| {
        matches!(new.credential, Credential::Key | Credential::Password(_))
            && old.is_none_or(|old| {
                discriminant(&old.credential) == discriminant(&new.credential)
                    && !leaves_team(old, new)
                    && !leaves_pin(old, new)
                    && (old.is_application() || old.scopes == new.scopes)
                    && old.places == new.places
            })
    })
}

/// Names the API keys that the consumer `name` gains and loses, and the scopes if it is an application.
pub(crate) fn details(old: &IndexedConsumers<'_>, new: &IndexedConsumers<'_>, name: &str) -> String {
    let added = listed_keys(&keys_only_in(new, old, name), "added");
    let removed = listed_keys(&keys_only_in(old, new, name), "removed");
    let lists: Vec<_> = added.into_iter().chain(removed).chain(changed_scopes(old, new, name)).collect();
    if lists.is_empty() { String::new() } else { format!(" ({})", lists.join("; ")) }
}

fn changed_scopes(old: &IndexedConsumers<'_>, new: &IndexedConsumers<'_>, name: &str) -> Vec<String> {
    let (Some(before), Some(after)) = (old.named(name), new.named(name)) else { return Vec::new() };
    let (Some(old), Some(new)) = (&before.application, &after.application) else { return Vec::new() };
    let mut changed = Vec::new();
    for (scopes, others, change) in [
        (&after.scopes, &before.scopes, "granted"),
        (&before.scopes, &after.scopes, "withdrawn"),
        (&new.requested, &old.requested, "requested"),
    ] {
        let further = scopes.iter().filter(|scope| !others.contains(scope));
        changed.extend(further.map(|scope| format!("scope {scope} {change}")));
    }
    changed
}

/// Returns the API keys that the consumer `name` has in `consumers`, but not in `other`.
fn keys_only_in<'c>(
    consumers: &'c IndexedConsumers<'_>,
    other: &IndexedConsumers<'_>,
    name: &str,
) -> Vec<&'c ApiKeyDigest> {
    let others = other.keys_of(name);
    consumers.keys_of(name).iter().filter(|key| others.binary_search(key).is_err()).collect()
}

/// Names the first keys by the beginnings of their digests.
fn listed_keys(keys: &[&ApiKeyDigest], change: &str) -> Option<String> {
    let shown = listed(keys.iter().map(|key| key.abbreviated()), KEYS_SHOWN);
    (!keys.is_empty()).then(|| format!("{} {shown} {change}", inflected("key", keys.len())))
}

const KEYS_SHOWN: usize = 5;
