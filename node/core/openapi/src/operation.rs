//! An operation of a description, and the inputs that it takes.

use std::fmt;
use std::sync::Arc;

/// One method on one path template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The position among the operations of the description.
    pub index: usize,
    /// The `operationId`, shortened like the name.
    pub id: Option<Arc<str>>,
    /// The name in logs and metrics: the `operationId`, or `GET /pets/{id}` if that is missing or not unique.
    /// It has at most 200 bytes, and no control characters.
    pub name: Arc<str>,
    /// In upper case.
    pub method: &'static str,
    /// The template as it is written.
    pub path: String,
    /// The names in the template, in order.
    pub variables: Vec<String>,
    /// The positions of later operations that match the same requests, as `/a/{y}` does after `/a/{x}`.
    pub alternatives: Vec<usize>,
    pub summary: String,
    /// Its tags and the beginning of its description, for searches.
    pub prose: String,
    pub deprecated: bool,
    /// Whether it, its path or one of its tags is marked with `x-internal`.
    pub is_internal: bool,
    /// Sorts the operations as their author has: by the place of the path, and then by that of the method.
    pub rank: [usize; 2],
    /// Those of the operation and of its path, except for the headers that OpenAPI ignores.
    pub parameters: Vec<Parameter>,
    pub body: Option<Body>,
}

/// An input in the head of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parameter {
    /// In lower case for a header.
    pub name: String,
    pub location: Location,
    pub required: bool,
    pub style: Style,
    pub explode: bool,
    pub allow_empty_value: bool,
    /// The media type of the value, if the parameter has `content` in place of a style.
    pub media_type: Option<String>,
    /// The JSON pointer of the schema.
    pub schema: Option<String>,
}

/// The part of a request that has a parameter.
/// `into_str` returns the value of `in`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr, strum::Display)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Location {
    Path,
    Query,
    Header,
    Cookie,
}

/// How lists and objects are spelled in a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    Simple,
    Label,
    Matrix,
    Form,
    SpaceDelimited,
    PipeDelimited,
    DeepObject,
}

/// The body of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Body {
    pub required: bool,
    pub content: Vec<Content>,
}

/// One form of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// In lower case and without parameters. It may be a range, such as `text/*`.
    pub media_type: String,
    /// The JSON pointer of the schema.
    pub schema: Option<String>,
}

/// A set of methods, which is displayed as the value of `Allow`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Methods(u8);

impl Methods {
    pub(crate) fn insert(&mut self, method: &str) {
        if let Some(bit) = METHODS.iter().position(|(_, name)| *name == method) {
            self.0 |= 1 << bit;
        }
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for Methods {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let present = METHODS.iter().enumerate().filter(|(bit, _)| self.0 & (1 << bit) != 0);
        formatter.write_str(&present.map(|(_, (_, name))| *name).collect::<Vec<_>>().join(", "))
    }
}

/// The keys of a path item that are operations, with their methods.
pub(crate) const METHODS: [(&str, &str); 8] = [
    ("get", "GET"),
    ("head", "HEAD"),
    ("post", "POST"),
    ("put", "PUT"),
    ("patch", "PATCH"),
    ("delete", "DELETE"),
    ("options", "OPTIONS"),
    ("trace", "TRACE"),
];
