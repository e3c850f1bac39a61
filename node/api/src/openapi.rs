//! Describes the admin API in `OpenAPI` 3.1, generated from the table of routes and the types.

use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use crate::confirmation::{NO_WAIT, REQUIRE_ALL, REQUIRE_ALL_SUMMARY, UnconfirmedProblem};
use crate::types::Problem;
use crate::{Route, tenants, webhooks};

/// Returns the description of the API. `version` is the version of the software.
pub fn openapi(version: &str) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut schemas = settings.into_generator();
    let mut paths = Map::new();
    for route in Route::ALL {
        let method = if route.is_change() { "post" } else { "get" };
        let operation = operation(route, &mut schemas);
        paths.insert(route.path().to_owned(), json!({ method: operation }));
    }
    tenants::describe(&mut paths, &mut schemas);
    let webhooks = webhooks::describe(&mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Graticule admin API", "version": version },
        "paths": paths,
        "webhooks": webhooks,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

fn operation(route: Route, schemas: &mut SchemaGenerator) -> Value {
    let responses = responses(route, schemas);
    let security = if route.is_open() { json!([]) } else { json!([{ "token": [] }]) };
    let mut operation = json!({
        "operationId": route.path().trim_start_matches("/v1").trim_matches('/').replace(['/', '.'], "-"),
        "summary": route.summary(),
        "parameters": ([parameters(route), confirmation_parameters(route)].concat()),
        "responses": responses,
        "security": security,
    });
    if let Some(details) = route.details() {
        operation["description"] = json!(details);
    }
    if let Some(body) = route.types().body {
        let content = json!({ "application/json": { "schema": body(schemas) } });
        operation["requestBody"] = json!({ "required": true, "content": content });
    }
    operation
}

fn responses(route: Route, schemas: &mut SchemaGenerator) -> Map<String, Value> {
    let types = route.types();
    let schema = (types.response)(schemas);
    let content = json!({ types.media_type: { "schema": schema } });
    let mut responses = Map::new();
    responses.insert("200".to_owned(), json!({ "description": route.summary(), "content": content }));
    if matches!(route, Route::Purge | Route::Disconnect | Route::Forget) {
        responses.insert(
            "202".to_owned(),
            json!({ "description": "Some nodes have not confirmed", "content": content }),
        );
    }
    if route.is_confirmed_by_nodes() {
        responses.extend([UnconfirmedProblem::described(schemas)]);
    }
    if route == Route::Ready {
        responses.insert("503".to_owned(), json!({ "description": "Not ready", "content": content }));
    }
    let problem = json!({ "application/problem+json": { "schema": schemas.subschema_for::<Problem>() } });
    responses.insert("default".to_owned(), json!({ "description": "An error", "content": problem }));
    responses
}

impl Route {
    /// Returns the names of the parameters that its query may have.
    pub fn parameter_names(self) -> Vec<String> {
        let all = parameters(self).into_iter().chain(confirmation_parameters(self));
        all.filter_map(|parameter| Some(parameter["name"].as_str()?.to_owned())).collect()
    }
}

/// Returns one parameter for each field of the type of a route's query.
fn parameters(route: Route) -> Vec<Value> {
    let Some(query) = route.types().query else { return Vec::new() };
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let schema = query(settings.into_generator());
    let required = |name: &str| {
        let names = schema.get("required").and_then(Value::as_array);
        names.is_some_and(|names| names.iter().any(|known| known == name))
    };
    let fields = schema.get("properties").and_then(Value::as_object);
    let parameter = |(name, schema): (&String, &Value)| json!({ "name": name, "in": "query", "required": required(name), "schema": schema });
    fields.into_iter().flatten().map(parameter).collect()
}

fn confirmation_parameters(route: Route) -> Vec<Value> {
    let flags = [
        route.is_confirmed_by_nodes().then_some((REQUIRE_ALL, REQUIRE_ALL_SUMMARY)),
        route
            .changes_history()
            .then_some((NO_WAIT, "Returns without asking the nodes whether they use the change")),
    ];
    let parameter = |(name, description): (&str, &str)| json!({ "name": name, "in": "query", "required": false, "description": description, "schema": { "type": "boolean" } });
    flags.into_iter().flatten().map(parameter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_has_its_method_and_an_existing_schema() {
        let document = openapi("1.2.3");
        let paths = document["paths"].as_object().unwrap();
        let operations: usize = paths.values().map(|path| path.as_object().unwrap().len()).sum();
        assert_eq!(operations, Route::ALL.len() + tenants::TenantRoute::ALL.len());
        for route in Route::ALL {
            let method = if route.is_change() { "post" } else { "get" };
            assert!(paths[route.path()][method].is_object(), "{}", route.path());
        }
        let text = document.to_string();
        let references = text.split("\"$ref\":\"#/components/schemas/").skip(1);
        let named: Vec<_> = references.map(|rest| rest.split('"').next().unwrap()).collect();
        assert!(named.len() > 10, "{text}");
        for name in named {
            assert!(document["components"]["schemas"][name].is_object(), "{name}");
        }
    }

    #[test]
    fn only_mandatory_query_parameters_are_required() {
        let parameters = parameters(Route::Why);
        let required: Vec<_> =
            parameters.iter().filter(|parameter| parameter["required"] == true).map(|p| &p["name"]).collect();
        assert_eq!(required, ["tenant"]);
        assert_eq!(parameters.len(), 11);
    }
}
