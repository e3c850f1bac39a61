//! The JSON types of the tenant API.

use std::borrow::Cow;
use std::fmt;

use graticule_gossip_core::NodeName;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::confirmation::UnconfirmedNode;
use crate::domains::Domain;
use crate::types::Problem;

/// A tenant with its document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TenantResource {
    /// The id.
    pub id: String,
    /// What distinguishes it from earlier tenants with this id; missing for the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<String>,
    /// The version of the document, which is also its entity tag.
    pub version: u64,
    /// The plan, if it has one.
    pub plan: Option<String>,
    /// Whose tokens manage it. Those of other owners get an empty `document`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Whether the tenant API manages it, and not `graticule apply`.
    pub managed: bool,
    /// Its own keys, without those of its plan. During a rollout and after a halt, this is the new document.
    #[schemars(with = "TenantDocument")]
    pub document: Map<String, Value>,
    /// The result of this call if it is a change; otherwise the rollout in progress, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Its last staged change, if that has failed: it is `rolled-back`, `halted`, or `active` because it only permits less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_change: Option<Rollout>,
}

/// A consumer of a tenant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConsumerResource {
    /// The name.
    pub name: String,
    /// Its table in the tenant's document.
    #[schemars(with = "ConsumerDocument")]
    pub document: Map<String, Value>,
    /// The result of this call, if it is a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}

/// An API key of a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyResource {
    /// The name; for a key without one, the first 12 digits of its digest.
    pub name: String,
    /// The SHA-256 of the key, in hexadecimal digits.
    pub digest: String,
    /// When it stops working.
    pub expires: Option<String>,
    /// The hour in which the reachable nodes of the tenant's regions last saw it; missing if they never have, and in the
    /// response to a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<String>,
    /// The key itself. Only the response that creates it has it, because it is stored nowhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The result of this call, if it is a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}

/// A domain of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainResource {
    /// Its state and records.
    #[serde(flatten)]
    pub domain: Domain,
    /// The result of this call, if it adds the domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}

/// The response to `DELETE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Removal {
    /// Whether there was something to remove.
    pub existed: bool,
    /// The result of this call.
    pub rollout: Rollout,
    /// The path of a removed tenant's final report, if the node records evidence. Get it before you erase the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub final_report: Option<String>,
}

/// How far a version of a tenant's document has got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rollout {
    /// The number of the change; `null` if the call has published nothing, and no rollout is in progress.
    pub change: Option<u64>,
    /// The version of the tenant's document.
    pub version: u64,
    /// The state; for a dry run, that in which the change would begin.
    pub state: RolloutState,
    /// Whether this was a dry run.
    pub dry_run: bool,
    /// The reason if the rollout was halted or rolled back; otherwise the failures of a change that only permits less.
    pub reason: Option<String>,
    /// The nodes on which the change is in force, if these are not all.
    pub nodes: Vec<String>,
    /// The live nodes that have not confirmed in time that they serve an active change.
    pub pending_nodes: Vec<String>,
    /// All known nodes that have not confirmed that they serve the version, also dead ones; during a rollout, every
    /// node. Only an empty list says that it is in force on all members. Missing for dry runs, failed rollouts, and the
    /// reading of tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_nodes: Option<Vec<UnconfirmedNode>>,
    /// Whether `unconfirmed_nodes` may still permit what the call forbids, because it permits less, or because they lack
    /// the list of one of the tenant's feeds. The status of a change is then 202.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unenforced: bool,
    /// The nodes that were not asked, because they have left in order. One that starts again while it is cut off goes
    /// on as before, so `require_all` fails until they are back or forgotten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub left_nodes: Vec<NodeName>,
    /// Why the archives of some regions have not confirmed the change, so that a restore may lack it. Missing if all have,
    /// and if the called node has no archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_archive: Option<String>,
    /// Probable mistakes in the document.
    pub warnings: Vec<FieldError>,
}

/// The state of a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[expect(
    missing_docs,
    reason = "documented variants would make the schema a union, which generators of clients dislike"
)]
pub enum RolloutState {
    #[default]
    Active,
    Rolling,
    RolledBack,
    Halted,
}

impl Rollout {
    /// Returns whether nothing remains to wait for.
    pub fn has_ended(&self) -> bool {
        self.dry_run || self.state != RolloutState::Rolling && self.pending_nodes.is_empty()
    }
}

macro_rules! pages {
    ($($(#[$about:meta])* $name:ident: $item:ty $({ $($more:tt)* })?;)*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
        pub struct $name {
            /// The items. There can be fewer than `limit`, even if another page follows.
            pub items: Vec<$item>,
            /// The value of `after` for the next page; `null` on the last one.
            pub next: Option<String>,
            $($($more)*)?
        }
    )*};
}

pages! {
    /// A page of tenants.
    TenantPage: TenantResource {
        /// Changes with `fleet.toml` and with every plan, on which the tenants' settings also depend.
        #[serde(default)]
        pub shared_version: u64,
    };
    /// A page of a tenant's consumers.
    ConsumerPage: ConsumerResource;
    /// A page of a consumer's keys.
    KeyPage: KeyResource;
}

/// A tenant's document, merged with its plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResolvedTenant {
    /// All keys that have a value.
    pub keys: Vec<ResolvedKey>,
}

/// A key of a resolved document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResolvedKey {
    /// The key, such as `match[0].host`.
    pub key: String,
    /// The value in TOML syntax.
    pub value: String,
    /// The document that it comes from.
    pub file: String,
    /// The line in that document.
    pub line: u32,
}

/// An error response of the tenant API (RFC 9457).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantProblem {
    /// What all errors have.
    #[serde(flatten)]
    pub problem: Problem,
    /// The JSON pointer to the invalid value in the body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// The name of the invalid parameter of the path or query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parameter: Option<String>,
    /// The suggested solution.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub help: Option<String>,
    /// All errors in the body; the first is the one above.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
}

/// An error or a warning about a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FieldError {
    /// The JSON pointer (RFC 6901) to the value in the body; empty if it is about the whole body.
    pub pointer: String,
    /// What is wrong.
    pub detail: String,
    /// The suggested solution, as `graticule check` prints it.
    pub help: Option<String>,
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.pointer.is_empty() {
            write!(f, "{}: ", self.pointer)?;
        }
        f.write_str(&self.detail)?;
        self.help.iter().try_for_each(|help| write!(f, "\n  help: {help}"))
    }
}

/// Returns the schema of an amount, which may also have the `other` types.
pub(super) fn amount(other: &[&str]) -> Value {
    json!({
        "description": "A whole number, or for cost a decimal number in a string",
        "type": ([&["integer", "string"][..], other].concat()),
        "examples": [5000, "25.50"],
    })
}

/// Declares types that only have a schema. The readers of documents validate their values.
macro_rules! schemas {
    ($($name:ident($schemas:pat): $schema:tt;)*) => {$(
        pub(super) struct $name;

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema($schemas: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    )*};
}
pub(super) use schemas;

schemas! {
    TenantDocument(schemas): {
        "description": "The keys of tenants/ID.toml, without `version`. Those that are not listed here are accepted too.",
        "type": "object",
        "properties": {
            "plan": { "type": "string", "pattern": NAME_PATTERN },
            "owner": { "type": "string", "pattern": NAME_PATTERN },
            "within_plan": { "type": "boolean" },
            "values": schemas.subschema_for::<TenantValues>(),
            "metadata": { "type": "object", "additionalProperties": { "type": "string" } },
            "suspended": { "type": "boolean" },
            "unconfirmed_max": { "type": "string", "examples": ["5m"] },
            "portal": { "type": ["object", "boolean"], "additionalProperties": true },
            "portal_epoch": { "type": "integer", "minimum": 0 },
            "residency": {
                "type": "object",
                "properties": { "allow": { "type": "array", "items": { "type": "string" } } },
                "additionalProperties": true,
            },
            "match": { "type": "array", "items": { "type": "object", "additionalProperties": true } },
            "domains": { "type": "array", "items": { "type": "string" } },
            "consumers": { "type": "object", "additionalProperties": schemas.subschema_for::<ConsumerDocument>() },
        },
        "additionalProperties": true,
        "examples": [{ "plan": "pro", "residency": { "allow": ["set:EU"] } }],
    };
    TenantValues(_): {
        "description": "What the plan lets each tenant have in its `[adjustable]`.",
        "type": "object",
        "properties": {
            "budgets": { "type": "object", "additionalProperties": amount(&[]) },
            "billing_day": { "type": "integer", "minimum": 1, "maximum": 31 },
            "cors_origins": { "type": "array", "items": { "type": "string" } },
            "networks": { "type": "array", "items": { "type": "string" }, "minItems": 1 },
        },
        "additionalProperties": false,
    };
    ConsumerDocument(_): {
        "description": "The keys of `[consumers.NAME]`. Those that are not listed here are accepted too.",
        "type": "object",
        "properties": {
            "pending": { "type": "boolean" },
            "scopes": { "type": "array", "items": { "type": "string" } },
            "team": { "type": "string", "pattern": "^[0-9a-fA-F]{32}$", "description": "Makes it an application of the portal." },
            "requested": { "type": "array", "items": { "type": "string" } },
        },
        "additionalProperties": true,
    };
    NewKey(_): {
        "description": "An API key for the node to generate. With a name, a repeated call creates no second key.",
        "type": "object",
        "properties": {
            "name": { "type": "string", "pattern": NAME_PATTERN },
            "expires": { "type": "string", "examples": ["2030-01-31T12:00:00Z"] },
        },
        "additionalProperties": false,
    };
    KeyDocument(_): {
        "description": "An API key that the caller has generated.",
        "type": "object",
        "required": ["digest"],
        "properties": {
            "digest": { "type": "string", "pattern": "^[0-9a-fA-F]{64}$" },
            "expires": { "type": "string", "examples": ["2030-01-31T12:00:00Z"] },
        },
        "additionalProperties": false,
    };
}

/// The ids of tenants, and the names of plans, consumers and keys.
pub(super) const NAME_PATTERN: &str = "^[a-z0-9._-]{1,63}$";
