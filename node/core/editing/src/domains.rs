//! Adds a host to a tenant's document, removes it from every key that claims it, and writes its proof.

use graticule_node_policy::policy::{HostPattern, ProofState};
use serde_json::{Value, json};

use crate::json::Object;

/// Returns whether `domains` or a match of the tenant `id` has this host.
pub(crate) fn claims(document: &Object, id: &str, host: &HostPattern) -> bool {
    items(document.get(DOMAINS)).any(|written| is_host(written, id, host))
        || has_match_for(document, id, host)
}

/// Returns whether a match of the tenant `id` has this host.
pub fn has_match_for(document: &Object, id: &str, host: &HostPattern) -> bool {
    items(document.get(MATCH))
        .flat_map(|claim| claim.get(HOST).into_iter().chain(items(claim.get(HOSTS))))
        .any(|written| is_host(written, id, host))
}

pub(crate) fn add(document: &mut Object, host: &HostPattern) {
    let all: Vec<_> = items(document.get(DOMAINS)).cloned().chain([host.to_string().into()]).collect();
    document.insert(DOMAINS.to_owned(), all.into());
}

/// Removes a host from `domains` and from the matches of the tenant `id`. A match that is left without a host is
/// removed, because it would apply to all hosts.
pub(crate) fn remove(document: &mut Object, id: &str, host: &HostPattern) {
    let is_other = |written: &Value| !is_host(written, id, host);
    retain(document, DOMAINS, |written| is_other(written));
    retain(document, MATCH, |claim| match claim.get_mut(HOSTS) {
        Some(Value::Array(hosts)) => {
            hosts.retain(is_other);
            !hosts.is_empty()
        }
        _ => claim.get(HOST).is_none_or(is_other),
    });
}

/// Returns whether both documents have the same keys that decide about their hosts.
pub fn has_same_hosts(old: &Object, new: &Object) -> bool {
    ["plan", MATCH, DOMAINS].into_iter().all(|key| old.get(key) == new.get(key))
        && portal_host(old) == portal_host(new)
}

/// Returns whether a document has a key that can give it a host which its plan lacks.
pub fn has_own_hosts(document: &Object) -> bool {
    document.contains_key(MATCH) || document.contains_key(DOMAINS) || portal_host(document).is_some()
}

fn portal_host(document: &Object) -> Option<&Value> {
    document.get("portal")?.get(HOST)
}

/// Writes the state and the token of a host's proof, or removes them.
pub fn set_proof(document: &mut Object, host: &HostPattern, proof: Option<(ProofState, &str)>) {
    let mut all = match document.remove(PROOFS) {
        Some(Value::Object(all)) => all,
        _ => Object::new(),
    };
    match proof {
        Some((state, token)) => {
            all.insert(host.to_string(), json!({ "state": state.name(), "token": token }))
        }
        None => all.remove(&host.to_string()),
    };
    if !all.is_empty() {
        document.insert(PROOFS.to_owned(), Value::Object(all));
    }
}

/// Keeps some items of a list, and removes its key if none is left.
fn retain(document: &mut Object, key: &str, is_kept: impl FnMut(&mut Value) -> bool) {
    if let Some(Value::Array(items)) = document.get_mut(key) {
        items.retain_mut(is_kept);
        if items.is_empty() {
            document.remove(key);
        }
    }
}

fn items(list: Option<&Value>) -> impl Iterator<Item = &Value> {
    list.and_then(Value::as_array).into_iter().flatten()
}

fn is_host(written: &Value, id: &str, host: &HostPattern) -> bool {
    let Some(text) = written.as_str() else { return false };
    let name = [":80", ":443"].into_iter().find_map(|port| text.strip_suffix(port)).unwrap_or(text);
    name.replace("{id}", id).parse().as_ref() == Ok(host)
}

/// The key of the proofs, which no caller can write.
pub const PROOFS: &str = "proofs";
pub(crate) const DOMAINS: &str = "domains";
pub(crate) const HOST: &str = "host";
const HOSTS: &str = "hosts";
const MATCH: &str = "match";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, Edit, EditError, Target};

    fn object(value: &Value) -> Object {
        value.as_object().unwrap().clone()
    }

    fn apply(target: Target, action: Action, document: &Value) -> Result<Value, EditError> {
        let new = Edit { target, action }.apply("acme", Some(&object(document)))?;
        Ok(Value::Object(new.unwrap()))
    }

    fn shop() -> Target {
        Target::Domain { id: "acme".to_owned(), host: "acme.example".parse().unwrap() }
    }

    #[test]
    fn domain_is_added_unless_a_match_has_it() {
        let add = |document: &Value| apply(shop(), Action::Put(Object::new()), document).unwrap();
        let added = json!({"domains": ["a.example", "acme.example"]});
        assert_eq!(add(&json!({"domains": ["a.example"]})), added);
        assert_eq!(add(&added), added);
        let matched = json!({"match": [{"hosts": ["ACME.example."]}]});
        assert_eq!(add(&matched), matched);
    }

    #[test]
    fn removal_finds_every_spelling_and_leaves_no_match_without_a_host() {
        let document = json!({"domains": ["acme.example"], "match": [
            {"host": "{id}.example", "path_prefix": "/a"},
            {"hosts": ["Acme.example:443"], "path_prefix": "/b"},
            {"hosts": ["acme.example.", "b.example"]},
            {"path_prefix": "/c"},
        ]});
        let left = json!({"match": [{"hosts": ["b.example"]}, {"path_prefix": "/c"}]});
        assert_eq!(apply(shop(), Action::Delete, &document), Ok(left));
    }

    #[test]
    fn repeated_sign_up_keeps_domains_and_no_caller_changes_a_proof() {
        let pending =
            json!({"plan": "pro", "domains": ["a.example"], "proofs": {"a.example": {"state": "pending"}}});
        let forged = json!({"plan": "pro", "proofs": {"a.example": {"state": "txt"}}});
        for action in [
            Action::Put(object(&json!({"plan": "pro"}))),
            Action::Put(object(&forged)),
            Action::Patch(object(&forged)),
            Action::Patch(object(&json!({"proofs": null}))),
        ] {
            assert_eq!(apply(Target::Tenant, action, &pending).as_ref(), Ok(&pending));
        }
        let invented = apply(Target::Tenant, Action::Put(object(&forged)), &json!({"plan": "pro"}));
        assert!(matches!(invented, Err(EditError::Invalid(error)) if error.pointer == "/proofs"));
    }
}
