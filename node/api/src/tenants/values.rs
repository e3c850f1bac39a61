//! The JSON types for the values and top-ups of a tenant, and for patches.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::types::{NAME_PATTERN, Rollout, amount, schemas};

/// An amount that was added to a quota, until the end of its period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopUpResource {
    /// The id that the caller has chosen.
    pub id: String,
    /// The name of the quota.
    pub budget: String,
    /// The amount in the unit of the quota, as a decimal number.
    pub amount: String,
    /// The consumer whose count has got it; `null` for every count.
    pub consumer: Option<String>,
    /// When it was added, in seconds since 1970.
    pub at_s: u64,
    /// The result of this call, if it is a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}

schemas! {
    NewTopUp(_): {
        "description": "An amount to add to a quota in its current period.",
        "type": "object",
        "required": ["budget", "amount"],
        "properties": {
            "budget": { "type": "string", "pattern": NAME_PATTERN },
            "amount": amount(&[]),
            "consumer": { "type": "string", "pattern": NAME_PATTERN },
        },
        "additionalProperties": false,
    };
    ValuesPatch(_): {
        "description": "A merge patch of `TenantValues`.",
        "type": "object",
        "properties": {
            "budgets": { "type": ["object", "null"], "additionalProperties": amount(&["null"]) },
            "billing_day": { "type": ["integer", "null"], "minimum": 1, "maximum": 31 },
            "cors_origins": strings(),
            "networks": strings(),
        },
        "additionalProperties": false,
    };
    TenantPatch(schemas): {
        "description": PATCH,
        "type": "object",
        "properties": {
            "plan": { "type": "string", "pattern": NAME_PATTERN },
            "owner": { "type": ["string", "null"], "pattern": NAME_PATTERN },
            "suspended": { "type": ["boolean", "null"] },
            "unconfirmed_max": { "type": ["string", "null"], "examples": ["5m"] },
            "portal": { "type": ["object", "boolean", "null"], "additionalProperties": true },
            "residency": {
                "type": ["object", "null"],
                "properties": { "allow": strings() },
                "additionalProperties": true,
            },
            "match": { "type": ["array", "null"], "items": { "type": "object", "additionalProperties": true } },
            "domains": strings(),
            "consumers": {
                "type": ["object", "null"],
                "additionalProperties": or_null(&schemas.subschema_for::<ConsumerPatch>()),
            },
            "values": or_null(&schemas.subschema_for::<ValuesPatch>()),
            "metadata": { "type": ["object", "null"], "additionalProperties": { "type": ["string", "null"] } },
        },
        "additionalProperties": true,
        "examples": [{ "plan": "pro" }],
    };
    ConsumerPatch(_): {
        "description": PATCH,
        "type": "object",
        "properties": {
            "pending": { "type": ["boolean", "null"] },
            "scopes": strings(),
            "team": { "type": ["string", "null"], "pattern": "^[0-9a-fA-F]{32}$" },
            "requested": strings(),
        },
        "additionalProperties": true,
    };
    KeyPatch(_): {
        "description": PATCH,
        "type": "object",
        "properties": { "expires": { "type": ["string", "null"], "examples": ["2030-01-31T12:00:00Z"] } },
        "additionalProperties": true,
    };
}

fn strings() -> Value {
    json!({ "type": ["array", "null"], "items": { "type": "string" } })
}

fn or_null(schema: &Schema) -> Value {
    json!({ "oneOf": [schema, { "type": "null" }] })
}

const PATCH: &str = "A merge patch (RFC 7396): objects are merged, other values are replaced, and null removes a key. \
    Keys that are not listed here are accepted too.";
