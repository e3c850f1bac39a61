//! The files of certificate authorities that pools name, and the diagnostics about them.

use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Located, Location};

use crate::policy::{Feed, Pool};

/// A file of certificate authorities that a pool names, with the pool's location.
#[derive(Debug, Clone)]
pub struct AuthorityFile {
    /// The path, relative to the directory of documents.
    pub path: Box<str>,
    file: Arc<str>,
    location: Location,
}

impl AuthorityFile {
    /// Returns the file that a pool names, if it does. The pool is written in `file`.
    pub(in crate::document) fn of(pool: &Located<Box<Pool>>, file: &Arc<str>) -> Option<Self> {
        let path = pool.value.tls.as_ref()?.authorities.file()?.into();
        Some(Self { path, file: Arc::clone(file), location: pool.location.inherited() })
    }

    /// Returns the file that a feed of the fleet document `file` names, if it does.
    pub(in crate::document) fn of_feed(feed: &Feed, file: &Arc<str>) -> Option<Self> {
        Some(Self { path: feed.ca.clone()?, file: Arc::clone(file), location: Location::Document })
    }

    /// Returns whether the pool is written in the document `file`.
    pub(in crate::document) fn is_named_in(&self, file: &str) -> bool {
        *self.file == *file
    }

    fn diagnostics(&self) -> Diagnostics {
        let mut diagnostics = Diagnostics::new(&self.file);
        diagnostics.inherit_from(&self.file);
        diagnostics
    }

    /// Returns an error for the document's author about a file that cannot be used.
    pub fn error(&self, problem: &str) -> Diagnostic {
        let diagnostics = self.diagnostics();
        let message = format!("the authorities in `{}` cannot be used: the file {problem}", self.path);
        diagnostics.error_with(
            self.location,
            message,
            "put a PEM file there, or name another in `tls.ca` of this pool",
        );
        diagnostics.into_diagnostics().remove(0)
    }

    /// Returns a warning about a file that is usable, but has certificates that are expired, about to
    /// expire or not yet valid, or parts that are ignored.
    pub fn warning(&self, problem: &str) -> Diagnostic {
        let diagnostics = self.diagnostics();
        diagnostics.warn(
            self.location,
            problem,
            "renew the certificate, or remove it from the file named in `tls.ca` of this pool",
        );
        diagnostics.into_diagnostics().remove(0)
    }
}
