//! The JSON types for the APIs of a tenant.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::types::{Rollout, schemas};

/// A route with the description of an API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiResource {
    /// Its name within the tenant.
    pub name: String,
    /// The `path_prefix` of its route.
    pub prefix: String,
    /// The path of the description among the documents.
    pub file: String,
    /// `off`, `detect` or `block`.
    pub validate: String,
    /// `draft` or `published`.
    pub state: String,
    /// The scope that its callers need.
    pub scope: Option<String>,
    /// The bundled description. Only the call that gets one API has it, unless the file is not the tenant's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<Map<String, Value>>,
    /// The result of this call, if it is a change. Its warnings name breaking changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}

/// The APIs in the document of a tenant, without those of its plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiList {
    /// They are ordered by name.
    pub items: Vec<ApiResource>,
}

schemas! {
    ApiDescription(_): {
        "description": "A description in OpenAPI 3.0 or 3.1, as JSON or YAML, without references to other files.",
        "type": "object",
        "required": ["openapi"],
        "properties": { "openapi": { "type": "string" } },
        "additionalProperties": true,
        "examples": [{ "openapi": "3.1.0", "info": { "title": "Orders", "version": "2" }, "paths": { "/orders": { "get": {} } } }],
    };
}
