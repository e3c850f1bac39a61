//! What each position in a description holds, which tells references from data that only looks like one.

use crate::operation::METHODS;

/// The kind of object that OpenAPI expects at a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Root,
    Components,
    Paths,
    PathItem,
    Operation,
    Parameter,
    Header,
    RequestBody,
    MediaType,
    Responses,
    Response,
    Callback,
    Example,
    Link,
    SecurityScheme,
    Schema,
    /// A list, or an object whose keys are names.
    Many(&'static Kind),
    /// Documentation, such as `info`.
    Prose,
}

impl Kind {
    /// Returns the kind of the member `key`, or `None` for data, such as an example or an extension.
    pub fn member(self, key: &str) -> Option<Self> {
        Some(match (self, key) {
            (Self::Many(kind), _) => *kind,
            _ if key.starts_with("x-") => return None,
            (Self::Paths | Self::Callback, _) => Self::PathItem,
            (Self::Responses, _) => Self::Response,
            (Self::Root, "paths") => Self::Paths,
            (Self::Root, "components") => Self::Components,
            (Self::Root, "webhooks") | (Self::Components, "pathItems") => Self::Many(&Self::PathItem),
            (Self::Components, "responses") => Self::Many(&Self::Response),
            (Self::Components, "requestBodies") => Self::Many(&Self::RequestBody),
            (Self::Components, "securitySchemes") => Self::Many(&Self::SecurityScheme),
            (Self::Components | Self::Response, "links") => Self::Many(&Self::Link),
            (Self::Components | Self::Operation, "callbacks") => Self::Many(&Self::Callback),
            (Self::Components | Self::Response | Self::MediaType, "headers") => Self::Many(&Self::Header),
            (Self::Components | Self::PathItem | Self::Operation, "parameters") => {
                Self::Many(&Self::Parameter)
            }
            (Self::Components | Self::Parameter | Self::Header | Self::MediaType, "examples") => {
                Self::Many(&Self::Example)
            }
            (Self::PathItem, _) if METHODS.iter().any(|(name, _)| *name == key) => Self::Operation,
            (Self::Operation, "requestBody") => Self::RequestBody,
            (Self::Operation, "responses") => Self::Responses,
            // An encoding has no members with references other than `headers`.
            (Self::Parameter | Self::Header | Self::RequestBody | Self::Response, "content")
            | (Self::MediaType, "encoding") => Self::Many(&Self::MediaType),
            (Self::Parameter | Self::Header | Self::MediaType, "schema") => Self::Schema,
            (Self::Schema, _) if SUBSCHEMAS.contains(&key) => Self::Schema,
            (Self::Schema, _) if SUBSCHEMA_LISTS.contains(&key) => Self::Many(&Self::Schema),
            (Self::Components, "schemas") => Self::Many(&Self::Schema),
            (Self::Root, "info" | "tags") | (_, "description" | "servers" | "externalDocs") => Self::Prose,
            _ => return None,
        })
    }

    /// Returns the kind of the items, if the value is a list.
    pub fn item(self) -> Self {
        if let Self::Many(kind) = self { *kind } else { self }
    }

    /// Returns the member of `components` that holds objects of this kind in both 3.0 and 3.1.
    pub fn section(self) -> Option<&'static str> {
        Some(match self {
            Self::Schema => "schemas",
            Self::Parameter => "parameters",
            Self::Header => "headers",
            Self::RequestBody => "requestBodies",
            Self::Response => "responses",
            Self::Callback => "callbacks",
            Self::Example => "examples",
            Self::Link => "links",
            Self::SecurityScheme => "securitySchemes",
            _ => return None,
        })
    }
}

const SUBSCHEMAS: [&str; 12] = [
    "additionalItems",
    "additionalProperties",
    "contains",
    "contentSchema",
    "else",
    "if",
    "items",
    "not",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];

const SUBSCHEMA_LISTS: [&str; 10] = [
    "$defs",
    "allOf",
    "anyOf",
    "definitions",
    "dependencies",
    "dependentSchemas",
    "oneOf",
    "patternProperties",
    "prefixItems",
    "properties",
];
