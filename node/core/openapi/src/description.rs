//! A checked description, and the operation that it has for a request.

use std::fmt;
use std::sync::Arc;

use graticule_node_base::encoding;

use crate::document::Document;
use crate::invalid::{BYTES_MAX, Fault, Invalid};
use crate::operation::Operation;
use crate::router::{Mismatch, Router};
use crate::template::decode;
use crate::tree::Json;
use crate::{json, operations, references, servers};

/// An OpenAPI description in one JSON text. Two are equal if their texts are.
pub struct Description {
    text: Arc<str>,
    dialect: Dialect,
    title: String,
    version: String,
    about: String,
    server_path: String,
    operations: Vec<Operation>,
    router: Router,
}

/// The version of OpenAPI, which decides what schemas mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    V3_0,
    V3_1,
}

/// The operation of a request.
#[derive(Debug, Clone)]
pub struct Match<'d, 'p> {
    pub operation: &'d Operation,
    /// The values of [`Operation::variables`], still percent-encoded.
    pub values: Vec<&'p str>,
}

impl Description {
    /// Reads a description whose references all point into itself. The time grows linearly with its size.
    pub fn read(text: &[u8]) -> Result<Self, Invalid> {
        if text.len() > BYTES_MAX {
            return Err(Invalid::new("", Fault::TooLarge));
        }
        let text: &str = &encoding::decode(text)?;
        if !text.trim_start().starts_with('{') {
            return Err(Invalid::at(text, 0, Fault::NotJson));
        }
        Self::of(text, &Document(json::parse(text)?))
            .map_err(|invalid| Invalid { place: json::locate(text, &invalid.pointer), ..invalid })
    }

    fn of(text: &str, document: &Document) -> Result<Self, Invalid> {
        let dialect = Dialect::of(document.root())?;
        references::check(document)?;
        // A description in 3.1 may have only webhooks or components.
        let is_optional = dialect == Dialect::V3_1
            && ["webhooks", "components"].iter().any(|key| document.root().get(key).is_some());
        if document.root().get("paths").is_none() && !is_optional {
            return Err(Invalid::new("", Fault::Missing("paths")));
        }
        let (operations, router) = operations::read(document)?;
        let info = document.resolve(&document.root()["info"]);
        Ok(Self {
            text: text.into(),
            dialect,
            title: scalar(&info["title"]).unwrap_or_default(),
            version: scalar(&info["version"]).unwrap_or_default(),
            about: operations::prose([&info["description"]]),
            server_path: servers::path(document),
            operations,
            router,
        })
    }

    pub fn text(&self) -> &Arc<str> {
        &self.text
    }

    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    pub fn title(&self) -> &str {
        &self.title
    }

    /// Returns the version of the API.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Returns the beginning of what the author says about the API, for searches.
    pub fn about(&self) -> &str {
        &self.about
    }

    /// Returns the operations, sorted by template.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Returns the path of the first of `servers` without a trailing `/`. It is empty if there is none.
    pub fn server_path(&self) -> &str {
        &self.server_path
    }

    /// Parses the text again. The result is not kept, because it is large and only compiling and comparing need it.
    pub fn document(&self) -> Document {
        // The same text has been parsed before.
        Document(serde_json::from_str(&self.text).unwrap_or_default())
    }

    /// Returns what precedes the templates on a route with the path prefix `prefix`, without a trailing `/`.
    ///
    /// That is the prefix, unless paths of the description already lie below it, with or without the path of its server.
    pub fn base_path<'a>(&'a self, prefix: &'a str) -> &'a str {
        let prefix = prefix.trim_end_matches('/');
        let server = self.server_path.as_str();
        if strip_base(server, prefix).is_some()
            || strip_base(prefix, server).is_some_and(|rest| self.router.has_prefix(rest))
        {
            server
        } else if !server.is_empty() && self.router.has_prefix(prefix) {
            ""
        } else {
            prefix
        }
    }

    /// Returns the operation for the whole `path` of a request as the client has sent it, without the query.
    ///
    /// From left to right, literal segments win over variables. HEAD falls back to GET.
    pub fn find<'d, 'p>(
        &'d self,
        prefix: &str,
        method: &str,
        path: &'p str,
    ) -> Result<Match<'d, 'p>, Mismatch> {
        let rest = strip_base(path, self.base_path(prefix)).ok_or(Mismatch::Path)?;
        let (index, values) = self.router.find(method, rest.strip_prefix('/').unwrap_or(rest))?;
        Ok(Match { operation: &self.operations[index], values })
    }
}

/// Returns what follows the segments of `base` in `path`, which is empty or begins with `/`.
fn strip_base<'p>(path: &'p str, base: &str) -> Option<&'p str> {
    let rest = base.split('/').skip(1).try_fold(path, |rest, expected| {
        let rest = rest.strip_prefix('/')?;
        let (segment, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        (segment == expected || decode(segment) == decode(expected)).then_some(rest)
    })?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

impl Dialect {
    /// Returns the version that the root of a description declares.
    pub fn of(root: &Json) -> Result<Self, Invalid> {
        let Some(version) = scalar(&root["openapi"]) else {
            let is_swagger = root.get("swagger").is_some();
            return Err(if is_swagger {
                Invalid::new("/swagger", Fault::Swagger)
            } else {
                Invalid::new("", Fault::NoVersion)
            });
        };
        let mut numbers = version.split('.');
        match (numbers.next(), numbers.next()) {
            (Some("3"), Some("0")) => Ok(Self::V3_0),
            (Some("3"), Some("1")) => Ok(Self::V3_1),
            _ => Err(Invalid::new("/openapi", Fault::Version(version))),
        }
    }
}

/// Returns a string, or a number where a string belongs, for display.
fn scalar(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(Fault::excerpt(text)),
        Json::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

impl PartialEq for Description {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || self.text == other.text
    }
}

impl Eq for Description {}

impl fmt::Debug for Description {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Description")
            .field("title", &self.title)
            .field("version", &self.version)
            .field("operations", &self.operations.len())
            .finish_non_exhaustive()
    }
}
