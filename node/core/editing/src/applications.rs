//! The edits that the portal makes. Each concerns one application, and only its scopes, its requests and its keys.

use std::collections::BTreeSet;

use graticule_node_policy::policy::{ApiKeyDigest, ConsumerName, Digest};
use serde_json::{Value, json};

use crate::edit::teams::{REQUESTED, SCOPES, TEAM, team_of};
use crate::edit::{Action, Edit, Target, consumers};
use crate::json::Object;
use crate::revocation::{digest_of, seconds};

/// A change of an application by someone who acts for certain teams.
#[derive(Debug, Clone)]
pub struct ApplicationEdit {
    /// The name of the consumer.
    pub application: String,
    /// The hashes of the teams whose applications may be changed; `None` for all.
    pub teams: Option<BTreeSet<String>>,
    pub operation: Operation,
}

/// What happens to an application. Times are written as in documents.
#[derive(Debug, Clone)]
pub enum Operation {
    /// The applications of `earlier_hashes` count as those of `team`.
    Create {
        team: String,
        earlier_hashes: BTreeSet<String>,
        applications_max: usize,
        /// The team's lineages. The application must continue the first of them that has no consumer.
        lineages: Vec<String>,
    },
    /// Changes nothing, but fails like any other operation if the application is not the caller's.
    Check,
    Delete,
    /// Adds `open` to the requests, and `granted` to the scopes.
    Request {
        open: Vec<String>,
        granted: Vec<String>,
    },
    Approve(String),
    /// Removes a request without granting it.
    Dismiss(String),
    Withdraw(String),
    AddKey {
        digest: ApiKeyDigest,
        expires: Option<String>,
        keys_max: usize,
    },
    ExpireKey {
        id: String,
        expires: String,
    },
    RevokeKey {
        id: String,
    },
}

/// Why an [`ApplicationEdit`] does not apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplicationError {
    /// There is no such application or key, or it is another team's.
    NotFound,
    /// A consumer has the name of the new application.
    NameTaken,
    TeamFull,
    /// The new application has to continue this lineage instead, or to begin one.
    OtherLineage(Option<String>),
    TooManyKeys,
    TooManyScopes,
    AlreadyGranted(String),
    AlreadyRequested(String),
    NotRequested(String),
    NotGranted(String),
    /// The key expires before the new time.
    ExpiresEarlier,
}

impl ApplicationEdit {
    /// Returns the edit of the tenant API that has this effect on `document`, and on no other version of it. Returns
    /// `None` if the document needs no change.
    pub fn for_document(&self, document: &Object) -> Result<Option<Edit>, ApplicationError> {
        let found = document.get(CONSUMERS).and_then(|all| all.get(&self.application)?.as_object());
        let own = || {
            let is_own = |team: &str| self.teams.as_ref().is_none_or(|teams| teams.contains(team));
            found.filter(|found| team_of(found).is_some_and(is_own)).ok_or(ApplicationError::NotFound)
        };
        let target = Target::Consumer(self.application.clone());
        let patch = match &self.operation {
            Operation::Create { .. } if found.is_some() => return Err(ApplicationError::NameTaken),
            Operation::Create { team, earlier_hashes, applications_max, lineages } => {
                let teams = consumers(document).filter_map(|(_, consumer)| team_of(consumer));
                if teams.filter(|other| other == team || earlier_hashes.contains(*other)).count()
                    >= *applications_max
                {
                    return Err(ApplicationError::TeamFull);
                }
                let names = consumers(document).map(|(name, _)| name.as_str());
                let vacant = vacant_lineage(lineages, names);
                if vacant.unwrap_or(&self.application) != ConsumerName::lineage_of(&self.application) {
                    return Err(ApplicationError::OtherLineage(vacant.cloned()));
                }
                let new = Object::from_iter([(self.application.clone(), json!({ TEAM: team, KEYS: [] }))]);
                let patch = Object::from_iter([(CONSUMERS.to_owned(), new.into())]);
                return Ok(Some(Edit { target: Target::Tenant, action: Action::Patch(patch) }));
            }
            Operation::Check => return own().map(|_| None),
            Operation::Delete => return own().map(|_| Some(Edit { target, action: Action::Delete })),
            Operation::Request { open, granted } => {
                Scopes::of(own()?).request(open, granted)?.into_patch()?
            }
            Operation::Approve(scope) => {
                let mut scopes = Scopes::of(own()?).dismiss(scope)?;
                scopes.granted.insert(scope);
                scopes.into_patch()?
            }
            Operation::Dismiss(scope) => Scopes::of(own()?).dismiss(scope)?.into_patch()?,
            Operation::Withdraw(scope) => Scopes::of(own()?).withdraw(scope)?.into_patch()?,
            Operation::AddKey { digest, expires, keys_max } => {
                keys_patch(with_new_key(keys_of(own()?), digest, expires.as_deref(), *keys_max)?)
            }
            Operation::ExpireKey { id, expires } => keys_patch(with_expiry(keys_of(own()?), id, expires)?),
            Operation::RevokeKey { id } => keys_patch(without_key(keys_of(own()?), id)?),
        };
        Ok(Some(Edit { target, action: Action::Patch(patch) }))
    }
}

/// Returns the first of `lineages` to which none of the `consumers` belongs.
pub fn vacant_lineage<'l, 'c>(
    lineages: &'l [String],
    consumers: impl Iterator<Item = &'c str>,
) -> Option<&'l String> {
    let taken: BTreeSet<_> = consumers.map(ConsumerName::lineage_of).collect();
    lineages.iter().find(|lineage| !taken.contains(lineage.as_str()))
}

/// Returns the id of a key in the portal, which reveals nothing of its digest.
pub fn key_id(digest: &ApiKeyDigest) -> String {
    format!("key-{:016x}", digest.fingerprint())
}

/// The scopes of an application.
struct Scopes<'a> {
    granted: BTreeSet<&'a str>,
    requested: BTreeSet<&'a str>,
}

impl<'a> Scopes<'a> {
    fn of(application: &'a Object) -> Self {
        let list = |key: &str| {
            let items = application.get(key).and_then(Value::as_array).into_iter().flatten();
            items.filter_map(Value::as_str).collect()
        };
        Self { granted: list(SCOPES), requested: list(REQUESTED) }
    }

    fn request(mut self, open: &'a [String], granted: &'a [String]) -> Result<Self, ApplicationError> {
        if let Some(scope) = open.iter().chain(granted).find(|scope| self.granted.contains(scope.as_str())) {
            return Err(ApplicationError::AlreadyGranted(scope.clone()));
        }
        if let Some(scope) = open.iter().find(|scope| self.requested.contains(scope.as_str())) {
            return Err(ApplicationError::AlreadyRequested(scope.clone()));
        }
        self.requested.extend(open.iter().map(String::as_str));
        for scope in granted {
            self.requested.remove(scope.as_str());
            self.granted.insert(scope);
        }
        Ok(self)
    }

    fn dismiss(mut self, scope: &str) -> Result<Self, ApplicationError> {
        if self.requested.remove(scope) {
            Ok(self)
        } else {
            Err(ApplicationError::NotRequested(scope.to_owned()))
        }
    }

    fn withdraw(mut self, scope: &str) -> Result<Self, ApplicationError> {
        if self.granted.remove(scope) {
            Ok(self)
        } else {
            Err(ApplicationError::NotGranted(scope.to_owned()))
        }
    }

    fn into_patch(self) -> Result<Object, ApplicationError> {
        if self.granted.len().max(self.requested.len()) > SCOPES_MAX {
            return Err(ApplicationError::TooManyScopes);
        }
        let list = |scopes: BTreeSet<&str>| if scopes.is_empty() { Value::Null } else { json!(scopes) };
        Ok(Object::from_iter([
            (SCOPES.to_owned(), list(self.granted)),
            (REQUESTED.to_owned(), list(self.requested)),
        ]))
    }
}

fn keys_of(application: &Object) -> Vec<Value> {
    application.get(KEYS).and_then(Value::as_array).cloned().unwrap_or_default()
}

fn keys_patch(keys: Vec<Value>) -> Object {
    Object::from_iter([(KEYS.to_owned(), Value::Array(keys))])
}

fn has_id(key: &Value, id: &str) -> bool {
    digest_of(key).is_some_and(|digest| key_id(&digest) == id)
}

fn with_new_key(
    mut keys: Vec<Value>,
    digest: &ApiKeyDigest,
    expires: Option<&str>,
    keys_max: usize,
) -> Result<Vec<Value>, ApplicationError> {
    if keys.len() >= keys_max {
        return Err(ApplicationError::TooManyKeys);
    }
    let mut key = json!({ "name": key_id(digest), DIGEST: Digest(digest.0).to_string() });
    if let Some(expires) = expires {
        key[EXPIRES] = expires.into();
    }
    keys.push(key);
    Ok(keys)
}

fn with_expiry(mut keys: Vec<Value>, id: &str, expires: &str) -> Result<Vec<Value>, ApplicationError> {
    let at = keys.iter().position(|key| has_id(key, id)).ok_or(ApplicationError::NotFound)?;
    let mut key = keys[at].clone();
    let expires = Value::from(expires);
    if key.get(EXPIRES).and_then(seconds).is_some_and(|old| Some(old) < seconds(&expires)) {
        return Err(ApplicationError::ExpiresEarlier);
    }
    if key.is_string() {
        key = json!({ DIGEST: key });
    }
    key[EXPIRES] = expires;
    // A key that expires is listed only once.
    keys.retain(|key| !has_id(key, id));
    keys.insert(at, key);
    Ok(keys)
}

fn without_key(mut keys: Vec<Value>, id: &str) -> Result<Vec<Value>, ApplicationError> {
    let count = keys.len();
    keys.retain(|key| !has_id(key, id));
    if keys.len() == count { Err(ApplicationError::NotFound) } else { Ok(keys) }
}

const CONSUMERS: &str = "consumers";
const KEYS: &str = "keys";
const DIGEST: &str = "digest";
const EXPIRES: &str = "expires";

/// As many as a document can have in each list.
const SCOPES_MAX: usize = 64;

#[cfg(test)]
mod tests;
