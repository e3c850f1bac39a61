//! The APIs of a document. Each is the key `openapi` of a route, together with that route's prefix.

use graticule_node_policy::policy::OpenApi;
use serde_json::Value;

use crate::json::{Object, merge};

/// Returns the APIs of a document with their names.
pub fn apis(document: &Object) -> impl Iterator<Item = (&str, Object)> {
    routes(document).filter_map(|route| {
        let mut api = route.get(OPENAPI)?.as_object()?.clone();
        api.insert(PATH_PREFIX.to_owned(), route.get(PATH_PREFIX)?.clone());
        Some((name_of(route)?, api))
    })
}

pub(crate) fn find(document: &Object, name: &str) -> Option<Object> {
    apis(document).find(|(known, _)| *known == name).map(|(_, api)| api)
}

/// Returns the API after a call with the keys `new`. It keeps those that the call does not mention, so that a new
/// description lifts no restriction.
pub(crate) fn completed(new: &Object, old: Option<&Object>) -> Object {
    let mut api = old.cloned().unwrap_or_default();
    merge(&mut api, new);
    if let Some(prefix) = api.remove(DEFAULT_PREFIX) {
        api.entry(PATH_PREFIX).or_insert(prefix);
    }
    api
}

/// Returns the document with `new` in place of the API with this name; `None` if another API has its prefix.
pub(crate) fn with_api(mut document: Object, name: &str, new: Option<Object>) -> Option<Object> {
    let mut routes: Vec<Object> = routes(&document).cloned().collect();
    for route in routes.iter_mut().filter(|route| name_of(route) == Some(name)) {
        route.remove(OPENAPI);
    }
    if let Some(mut new) = new {
        let added = Object::from_iter([(
            PATH_PREFIX.to_owned(),
            new.remove(PATH_PREFIX).unwrap_or_else(|| "/".into()),
        )]);
        let at =
            routes.iter().position(|route| prefix_of(route) == prefix_of(&added)).unwrap_or(routes.len());
        if at == routes.len() {
            routes.push(added);
        }
        if routes[at].insert(OPENAPI.to_owned(), new.into()).is_some_and(|other| other.is_object()) {
            return None;
        }
    }
    routes.retain(|route| route.keys().any(|key| key != PATH_PREFIX));
    if routes.is_empty() {
        document.remove(ROUTE);
    } else {
        document.insert(ROUTE.to_owned(), routes.into());
    }
    Some(document)
}

/// Gives a tenant's document without routes the APIs of `old` whose descriptions were uploaded.
pub(crate) fn keep_uploaded(new: &mut Object, old: &Object) {
    let is_uploaded = |route: &&Object| {
        let file = route.get(OPENAPI).and_then(|api| api.get("file")?.as_str());
        file.is_some_and(|file| file.split('/').nth(1) == Some(OpenApi::UPLOADS))
    };
    let kept = routes(old).filter(is_uploaded).map(|route| {
        let mut route = route.clone();
        route.retain(|key, _| key == PATH_PREFIX || key == OPENAPI);
        Value::Object(route)
    });
    let kept: Vec<_> = kept.collect();
    if !kept.is_empty() {
        new.entry(ROUTE).or_insert(kept.into());
    }
}

fn routes(document: &Object) -> impl Iterator<Item = &Object> {
    document.get(ROUTE).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object)
}

fn name_of(route: &Object) -> Option<&str> {
    let api = route.get(OPENAPI)?;
    api.get("name").map_or_else(|| api.get("file")?.as_str().map(OpenApi::name_of_file), Value::as_str)
}

fn prefix_of(route: &Object) -> Option<&str> {
    Some(route.get(PATH_PREFIX)?.as_str()?.trim_end_matches('/'))
}

/// The key of an API with the prefix of its route.
pub const PATH_PREFIX: &str = "path_prefix";
/// The key of a call with the prefix for an API that has none yet.
pub const DEFAULT_PREFIX: &str = "default_prefix";

const ROUTE: &str = "route";
const OPENAPI: &str = "openapi";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Action, Edit, EditError, Target};

    const FILE: &str = "a/uploaded-apis/pets.json";

    fn edited(target: Target, action: Action, document: &Value) -> Result<Value, EditError> {
        Edit { target, action }.apply("a", document.as_object()).map(|new| json!(new))
    }

    fn put(name: &str, keys: &Value, document: &Value) -> Result<Value, EditError> {
        edited(Target::Api(name.to_owned()), Action::Put(keys.as_object().unwrap().clone()), document)
    }

    #[test]
    fn api_keeps_its_prefix_and_restrictions_unless_the_call_has_others() {
        let api = json!({ "file": FILE, "scope": "pets", "validate": "block" });
        let old = json!({ "route": [{ "path_prefix": "/v2", "cors": false, "openapi": api }] });
        assert_eq!(put("pets", &json!({ "file": FILE, "default_prefix": "/" }), &old), Ok(old.clone()));
        let moved = json!({ "path_prefix": "/v3", "openapi": { "file": FILE, "validate": "block" } });
        assert_eq!(
            put("pets", &json!({ "file": FILE, "path_prefix": "/v3", "scope": null }), &old),
            Ok(json!({ "route": [{ "path_prefix": "/v2", "cors": false }, moved] }))
        );
        assert_eq!(
            put("cats", &json!({ "file": "cats.json", "path_prefix": "/v2/" }), &old),
            Err(EditError::Exists)
        );
    }

    #[test]
    fn repeated_sign_up_keeps_uploaded_apis_and_their_removal_leaves_no_route() {
        let old = put("pets", &json!({ "file": FILE, "default_prefix": "/v2" }), &json!({})).unwrap();
        assert_eq!(old["route"][0]["path_prefix"], "/v2");
        assert_eq!(edited(Target::Tenant, Action::Put(Object::new()), &old), Ok(old.clone()));
        assert_eq!(edited(Target::Api("pets".to_owned()), Action::Delete, &old), Ok(json!({})));
    }
}
