//! Describes the routes of the tenant API in `OpenAPI`.

use http::Method;
use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::routes::{Parameter, TenantRoute};
use super::types::{NAME_PATTERN, TenantProblem};
use crate::confirmation::{REQUIRE_ALL_SUMMARY, UnconfirmedProblem};

/// Adds all routes to the paths of a description.
pub(crate) fn describe(paths: &mut Map<String, Value>, schemas: &mut SchemaGenerator) {
    for route in TenantRoute::ALL {
        let method = route.method().as_str().to_ascii_lowercase();
        paths.entry(route.path()).or_insert_with(|| json!({}))[method] = operation(route, schemas);
    }
}

fn operation(route: TenantRoute, schemas: &mut SchemaGenerator) -> Value {
    let mut operation = json!({
        "operationId": operation_id(route),
        "tags": ["tenants"],
        "summary": route.summary(),
        "parameters": parameters(route),
        "responses": responses(route, schemas),
        "security": [{ "token": [] }],
    });
    if let Some(schema) = route.body(schemas) {
        let is_patch = route.method() == Method::PATCH;
        let media_type = if is_patch { "application/merge-patch+json" } else { "application/json" };
        operation["requestBody"] = json!({ "required": route != TenantRoute::CreateKey, "content": { media_type: { "schema": schema } } });
    }
    operation
}

/// Returns `put-tenant` for `PutTenant`.
fn operation_id(route: TenantRoute) -> String {
    let mut id = String::new();
    for letter in format!("{route:?}").chars() {
        if letter.is_uppercase() && !id.is_empty() {
            id.push('-');
        }
        id.push(letter.to_ascii_lowercase());
    }
    id
}

fn parameters(route: TenantRoute) -> Vec<Value> {
    let in_path = route.path().split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let in_path = in_path.map(|name| {
        let schema = match name {
            "change" => json!({ "type": "integer", "minimum": 0, "maximum": i64::MAX }),
            "top_up" => json!({ "type": "string", "pattern": "^[A-Za-z0-9._-]{1,128}$" }),
            "host" => json!({ "type": "string", "minLength": 1, "examples": ["www.shop.example"] }),
            _ => json!({ "type": "string", "pattern": NAME_PATTERN }),
        };
        json!({ "name": name, "in": "path", "required": true, "schema": schema })
    });
    let conditions = CONDITIONS.iter().filter(|_| changes_document(route) || changes_certificate(route));
    let conditions = conditions.map(|(name, description)| {
        json!({ "name": name, "in": "header", "description": description, "schema": { "type": "string" } })
    });
    let idempotency_key = (route.method() != Method::GET).then(|| {
        json!({
            "name": "Idempotency-Key",
            "in": "header",
            "description": "For 24 hours, a call with the same value gets the result of the first, and changes nothing",
            "schema": { "type": "string", "pattern": "^[!-~]{1,255}$" },
        })
    });
    let force = route.force_flag().map(|name| {
        let description = if route == TenantRoute::FailOver {
            "Fails over although the region may only be cut off"
        } else {
            "Skips the checks of new regions, and of a primary that has moved"
        };
        json!({ "name": name, "in": "query", "description": description, "schema": { "type": "boolean" } })
    });
    in_path
        .chain(route.query().iter().copied().map(in_query))
        .chain(force)
        .chain(conditions)
        .chain(idempotency_key)
        .collect()
}

fn in_query(parameter: Parameter) -> Value {
    let flag = json!({ "type": "boolean" });
    let name = json!({ "type": "string", "pattern": NAME_PATTERN });
    let (description, schema) = match parameter {
        Parameter::After => ("The `next` of the previous page", name),
        Parameter::Limit => (
            "The maximum number of items; by default 100",
            json!({ "type": "integer", "minimum": 1, "maximum": Parameter::LIMIT_MAX }),
        ),
        Parameter::Plan => ("Only tenants of this plan", name),
        Parameter::Owner => ("Only tenants of this owner", name),
        Parameter::Metadata => (
            "Only tenants with this metadata, as `KEY=VALUE`",
            json!({ "type": "string", "pattern": "=", "examples": ["stripe=cus_1"] }),
        ),
        Parameter::Consumer => ("Only the counts or calls of this consumer", name),
        Parameter::Month => (
            "A month in UTC, such as `2026-12`; by default the current one",
            json!({ "type": "string", "pattern": "^[0-9]{4}-(0[1-9]|1[0-2])$" }),
        ),
        Parameter::Api => ("Only calls of this API", name),
        Parameter::Operation => {
            ("Only calls of this operation", json!({ "type": "string", "maxLength": 1_024 }))
        }
        Parameter::Status => {
            ("Only calls with a status of this class", json!({ "type": "string", "pattern": "^[1-5]xx$" }))
        }
        Parameter::RequestId => {
            ("Only calls with this request id", json!({ "type": "string", "pattern": "^[!-~]{1,128}$" }))
        }
        Parameter::Cursor => (
            "The `next` of the previous page",
            json!({ "type": "string", "pattern": "^[0-9]{1,18}(-[a-z0-9.-]{1,63})?$" }),
        ),
        Parameter::Check => {
            ("With `false`, no record is looked up; with `true`, also the delegation of the zone", flag)
        }
        Parameter::Prefix => (
            "The `path_prefix` of the route; for a new API by default the path of its first server, or `/`",
            json!({ "type": "string", "pattern": "^/", "examples": ["/v2"] }),
        ),
        Parameter::Validate => (
            "Whether requests are validated",
            json!({ "type": "string", "enum": ["off", "detect", "block"] }),
        ),
        Parameter::State => (
            "Only consumers with the scope `preview` can call a draft",
            json!({ "type": "string", "enum": ["draft", "published"] }),
        ),
        Parameter::Scope => (
            "The scope that callers need; empty for none",
            json!({ "type": "string", "pattern": "^[!-~]*$" }),
        ),
        Parameter::DryRun => ("Checks the change without publishing it", flag),
        Parameter::Wait => ("Waits up to a minute for the end of the rollout", flag),
        Parameter::Now => {
            ("Changes all nodes at once, and never rolls back; refused if the change needs stages", flag)
        }
        Parameter::Adopt => ("Takes over a tenant that `graticule apply` manages; for operators only", flag),
        Parameter::RequireAll => (REQUIRE_ALL_SUMMARY, flag),
    };
    json!({ "name": parameter.name(), "in": "query", "description": description, "schema": schema })
}

fn responses(route: TenantRoute, schemas: &mut SchemaGenerator) -> Map<String, Value> {
    let method = route.method();
    let is_change = changes_document(route);
    let content = json!({ "application/json": { "schema": route.response(schemas) } });
    let headers = json!({
        "ETag": { "description": "The version of the tenant's document", "schema": { "type": "string" } },
    });
    let successes = [
        Some((if route == TenantRoute::CreatePortalLink { "201" } else { "200" }, route.summary())),
        (is_change && (method == Method::PUT || method == Method::POST))
            .then_some(("201", "Created, and served by all live nodes; `rollout` names the others")),
        is_change.then_some(("202", "Published, but not served by all live nodes yet, or a restriction that some node lacks; see `rollout`")),
    ];
    let is_upload = route == TenantRoute::PutCertificate;
    let of_certificates = [
        is_upload.then_some(("201", "The tenant's first upload, which all live nodes serve")),
        changes_certificate(route)
            .then_some(("202", "Saved, but not confirmed by all live nodes; see `pending_nodes`")),
    ];
    let successes = successes.into_iter().chain(of_certificates).flatten().map(|(status, description)| {
        (status.to_owned(), json!({ "description": description, "headers": headers, "content": content }))
    });
    let problem =
        json!({ "application/problem+json": { "schema": schemas.subschema_for::<TenantProblem>() } });
    let errors = ERRORS.iter().chain(CHANGE_ERRORS.iter().filter(|_| is_change));
    let errors = errors.chain(changes_placement(route).then_some(&PLACEMENT_ERROR));
    let errors = errors.chain(is_upload.then_some(&UPLOAD_ERROR)).map(|(status, description)| {
        ((*status).to_owned(), json!({ "description": description, "content": problem }))
    });
    let unconfirmed =
        route.query().contains(&Parameter::RequireAll).then(|| UnconfirmedProblem::described(schemas));
    successes.chain(errors).chain(unconfirmed).collect()
}

fn changes_document(route: TenantRoute) -> bool {
    route.query().contains(&Parameter::DryRun) && !changes_placement(route)
}

fn changes_certificate(route: TenantRoute) -> bool {
    matches!(route, TenantRoute::PutCertificate | TenantRoute::DeleteCertificate)
}

fn changes_placement(route: TenantRoute) -> bool {
    matches!(
        route,
        TenantRoute::HoldTenant
            | TenantRoute::MoveTenant
            | TenantRoute::ReleaseTenant
            | TenantRoute::FailOver
    )
}

const CONDITIONS: [(&str, &str); 2] = [
    ("If-Match", "Changes only this version of the tenant's document"),
    ("If-None-Match", "With `*`, only creates"),
];

const ERRORS: [(&str, &str); 8] = [
    ("400", "A parameter or the body cannot be read"),
    ("401", "The token is missing or unknown"),
    ("403", "The token or the node's signer may not do this"),
    ("404", "There is no such tenant, domain, API, consumer, key, quota, top-up or change"),
    ("409", "The state of the fleet does not permit this"),
    ("429", "Too many calls; repeat the call later"),
    ("503", "The history has no leader; repeat the call"),
    ("default", "Another error"),
];

const UPLOAD_ERROR: (&str, &str) = ("422", "The certificate or the key cannot be used; see `pointer`");

const PLACEMENT_ERROR: (&str, &str) = ("422", "A value of the body cannot be used; see `pointer`");

const CHANGE_ERRORS: [(&str, &str); 3] = [
    ("412", "The condition of a header does not hold"),
    ("413", "The body is larger than 1 MiB, or a description than 16 MiB"),
    (
        "422",
        "The resulting document is invalid, see `pointer`; or another request has had this `Idempotency-Key`",
    ),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn operations_have_distinct_ids_and_declare_the_parameters_of_their_paths() {
        let document = crate::openapi("1");
        let mut ids = BTreeSet::new();
        for (path, operations) in document["paths"].as_object().unwrap() {
            for operation in operations.as_object().unwrap().values() {
                assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{operation}");
                let declared = operation["parameters"].as_array().unwrap().iter();
                assert_eq!(declared.filter(|known| known["in"] == "path").count(), path.matches('{').count());
            }
        }
        assert!(ids.contains("put-tenant") && ids.contains("tenants"), "{ids:?}");
    }
}
