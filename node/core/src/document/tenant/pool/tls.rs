//! `tls`: the expected name in the certificates of backends, and the trusted certificate authorities.

use crate::document::diagnostics::{Diagnostics, shortened};
use crate::document::settings::{optional, required, settings};
use crate::document::toml_tree::Node;
use crate::document::value_readers::{parsed, text};
use crate::policy::{BackendTls, HostPattern};

settings! {
    BackendTls {
        name = required("\"backend.example\"", name);
        authorities = optional(file) => "ca";
    }
}

fn name(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    match parsed(diagnostics, node)? {
        HostPattern::Exact(name) => Some(name.into()),
        HostPattern::Wildcard(_) => {
            diagnostics.error(node.location, "expected one name, found a wildcard");
            None
        }
    }
}

/// Reads the path of a file below the directory of documents. Tenants cannot refer to any other file.
fn file(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let legal = |part: &str| !part.is_empty() && part != "." && part != ".." && !part.contains(['\\', '\0']);
    if written.len() <= FILE_BYTES_MAX && written.split('/').all(legal) {
        return Some(written.into());
    }
    let expected = "a file in the directory of the documents such as `ca/backends.pem`, without `..`";
    diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&written)));
    None
}

const FILE_BYTES_MAX: usize = 255;
