//! The bytes of a document, and where they come from.

use graticule_node_base::signer_key::SignedBy;

/// The beginning of the first line of a document that the tenant API manages. As a comment, it is signed, and changes
/// no digest.
pub const MANAGED_MARK: &str = "# Managed by the tenant API";

/// Returns whether the tenant API has written this text of a document.
pub fn is_managed(text: &[u8]) -> bool {
    text.starts_with(MANAGED_MARK.as_bytes())
}

/// The source of one document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The name in diagnostics: the document's path, as the operator knows it.
    pub name: String,
    pub text: Vec<u8>,
    /// The error, if the document could not be read.
    pub unread: Option<String>,
    /// Its signer, if it comes from a history and was not signed by a root signer.
    pub signed_by: Option<SignedBy>,
}

impl Source {
    /// Maximum size of a document, in bytes.
    pub const BYTES_MAX: usize = 1 << 20;

    /// Creates a document with this name and contents.
    pub fn new(name: impl Into<String>, text: impl Into<Vec<u8>>) -> Self {
        Self { name: name.into(), text: text.into(), unread: None, signed_by: None }
    }

    /// Creates a document with this name that could not be read, for the reason `why`.
    pub fn unreadable(name: impl Into<String>, why: impl Into<String>) -> Self {
        Self { name: name.into(), text: Vec::new(), unread: Some(why.into()), signed_by: None }
    }
}
