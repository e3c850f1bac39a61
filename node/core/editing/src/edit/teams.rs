//! Keeps a `PUT` from dropping the portal's applications, which are the consumers that have a `team`.
//!
//! Users of the portal change them, so the sender of the `PUT` may not know about them.

use serde_json::Value;

use super::{CONSUMERS, consumers};
use crate::json::Object;

/// Gives the consumer `new` what `old` has as an application. Without its team, its keys would open more routes.
pub(super) fn keep_team(new: &mut Object, old: &Object) {
    if team_of(old).is_none() {
        return;
    }
    for key in [TEAM, REQUESTED, SCOPES] {
        if let Some(kept) = old.get(key) {
            new.entry(key).or_insert_with(|| kept.clone());
        }
    }
}

/// Gives the `consumers` of the tenant `new` the applications of `old`, of which its sender may know nothing.
pub(super) fn keep_applications(new: &mut Object, old: &Object) {
    let Some(Value::Object(all)) = new.get_mut(CONSUMERS) else { return };
    for (name, application) in consumers(old).filter(|(_, consumer)| team_of(consumer).is_some()) {
        if let Value::Object(listed) = all.entry(name.as_str()).or_insert_with(|| application.clone().into())
        {
            keep_team(listed, application);
        }
    }
}

pub(crate) fn team_of(consumer: &Object) -> Option<&str> {
    consumer.get(TEAM)?.as_str()
}

pub(crate) const TEAM: &str = "team";
pub(crate) const SCOPES: &str = "scopes";
pub(crate) const REQUESTED: &str = "requested";
