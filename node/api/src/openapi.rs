//! Describes the admin API in `OpenAPI` 3.1, generated from the table of routes and the types.

use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::{JsonSchema, Schema};
use serde_json::{Map, Value, json};

use crate::Route;
use crate::budgets::{Budget, BudgetQuery};
use crate::drain::{DrainQuery, Drained};
use crate::fleet::{Session, Update, WatchEnd, WatchQuery};
use crate::forecast::{Forecast, ForecastQuery};
use crate::history::{
    Committed, HaltQuery, History, HistoryChange, HistoryDocument, HistoryQuery, NewChange, NewHistory,
    NewRecovery, VoterQuery,
};
use crate::reports::{Event, LoggedRequest, Reported, Status, Traffic};
use crate::types::{Change, Health, Node, Pool, Problem, Ready, Region, Reload, Tenant, Tunnel};
use crate::usage::{
    UsageAcknowledgeQuery, UsageAcknowledged, UsagePage, UsagePageQuery, UsageQuery, UsageTotals,
};
use crate::why::{Why, WhyQuery};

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
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Graticule admin API", "version": version },
        "paths": paths,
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
        "parameters": parameters(route),
        "responses": responses,
        "security": security,
    });
    if let Some(body) = body(route, schemas) {
        let content = json!({ "application/json": { "schema": body } });
        operation["requestBody"] = json!({ "required": true, "content": content });
    }
    operation
}

fn responses(route: Route, schemas: &mut SchemaGenerator) -> Map<String, Value> {
    let (kind, answer) = answer(route, schemas);
    let content = json!({ kind: { "schema": answer } });
    let mut responses = Map::new();
    responses.insert("200".to_owned(), json!({ "description": route.summary(), "content": content }));
    if route == Route::Ready {
        responses.insert("503".to_owned(), json!({ "description": "Not ready", "content": content }));
    }
    let problem = json!({ "application/problem+json": { "schema": schemas.subschema_for::<Problem>() } });
    responses.insert("default".to_owned(), json!({ "description": "An error", "content": problem }));
    responses
}

fn body(route: Route, schemas: &mut SchemaGenerator) -> Option<Schema> {
    match route {
        Route::HistoryFound => Some(schemas.subschema_for::<NewHistory>()),
        Route::HistoryChanges => Some(schemas.subschema_for::<NewChange>()),
        Route::HistoryRecover => Some(schemas.subschema_for::<NewRecovery>()),
        _ => None,
    }
}

fn answer(route: Route, schemas: &mut SchemaGenerator) -> (&'static str, Schema) {
    let json = "application/json";
    match route {
        Route::Health => (json, schemas.subschema_for::<Health>()),
        Route::Ready => (json, schemas.subschema_for::<Ready>()),
        Route::Nodes => (json, schemas.subschema_for::<Vec<Node>>()),
        Route::Regions => (json, schemas.subschema_for::<Vec<Region>>()),
        Route::Tenants => (json, schemas.subschema_for::<Vec<Tenant>>()),
        Route::Pools => (json, schemas.subschema_for::<Vec<Pool>>()),
        Route::Tunnels => (json, schemas.subschema_for::<Vec<Tunnel>>()),
        Route::Reloads => (json, schemas.subschema_for::<Vec<Reload>>()),
        Route::Why => (json, schemas.subschema_for::<Why>()),
        // The data of each event is of this type.
        Route::Events => ("text/event-stream", schemas.subschema_for::<Change>()),
        Route::Watch => ("text/event-stream", updates(schemas)),
        Route::Forecast => (json, schemas.subschema_for::<Forecast>()),
        Route::Budgets => (json, schemas.subschema_for::<Vec<Reported<Budget>>>()),
        Route::Usage => (json, schemas.subschema_for::<UsageTotals>()),
        Route::UsageRecords => (json, schemas.subschema_for::<UsagePage>()),
        Route::UsageAcknowledge => (json, schemas.subschema_for::<UsageAcknowledged>()),
        Route::Session => (json, schemas.subschema_for::<Session>()),
        Route::Drain | Route::Undrain => (json, schemas.subschema_for::<Vec<Drained>>()),
        Route::History => (json, schemas.subschema_for::<History>()),
        Route::HistoryDocuments => (json, schemas.subschema_for::<Vec<HistoryDocument>>()),
        Route::HistoryFound
        | Route::HistoryRecover
        | Route::HistoryChanges
        | Route::HistoryVoters
        | Route::HistoryHalt => (json, schemas.subschema_for::<Committed>()),
        Route::Metrics => ("text/plain", schemas.subschema_for::<String>()),
        Route::OpenApi => (json, Schema::from(true)),
    }
}

/// Returns the schema for the data of the events of `/v1/watch`.
fn updates(schemas: &mut SchemaGenerator) -> Schema {
    let updates = [
        schemas.subschema_for::<Update<Node>>(),
        schemas.subschema_for::<Update<Region>>(),
        schemas.subschema_for::<Update<Tenant>>(),
        schemas.subschema_for::<Update<HistoryChange>>(),
        schemas.subschema_for::<Update<Reported<Status>>>(),
        schemas.subschema_for::<Update<Reported<Tunnel>>>(),
        schemas.subschema_for::<Update<Reported<Pool>>>(),
        schemas.subschema_for::<Update<Reported<Reload>>>(),
        schemas.subschema_for::<Update<Reported<Traffic>>>(),
        schemas.subschema_for::<Update<Reported<Budget>>>(),
        schemas.subschema_for::<Update<Reported<Event>>>(),
        schemas.subschema_for::<Update<Reported<LoggedRequest>>>(),
        schemas.subschema_for::<WatchEnd>(),
    ];
    schemars::json_schema!({ "anyOf": updates })
}

fn parameters(route: Route) -> Vec<Value> {
    match route {
        Route::Why => query::<WhyQuery>(),
        Route::Watch => query::<WatchQuery>(),
        Route::Budgets => query::<BudgetQuery>(),
        Route::Usage => query::<UsageQuery>(),
        Route::UsageRecords => query::<UsagePageQuery>(),
        Route::UsageAcknowledge => query::<UsageAcknowledgeQuery>(),
        Route::Forecast => query::<ForecastQuery>(),
        Route::Drain | Route::Undrain => query::<DrainQuery>(),
        Route::History => query::<HistoryQuery>(),
        Route::HistoryVoters => query::<VoterQuery>(),
        Route::HistoryHalt => query::<HaltQuery>(),
        _ => Vec::new(),
    }
}

/// Returns one parameter for each field of a query's type.
fn query<T: JsonSchema>() -> Vec<Value> {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<T>();
    let required = |name: &str| {
        let names = schema.get("required").and_then(Value::as_array);
        names.is_some_and(|names| names.iter().any(|known| known == name))
    };
    let fields = schema.get("properties").and_then(Value::as_object);
    let parameter = |(name, schema): (&String, &Value)| json!({ "name": name, "in": "query", "required": required(name), "schema": schema });
    fields.into_iter().flatten().map(parameter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_has_its_method_and_an_existing_schema() {
        let document = openapi("1.2.3");
        let paths = document["paths"].as_object().unwrap();
        assert_eq!(paths.len(), Route::ALL.len());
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
        assert_eq!(parameters.len(), 8);
    }
}
