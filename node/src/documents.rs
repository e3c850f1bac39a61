//! Reads the documents on disk, fleet.toml and tenants/*.toml, and validates them together.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use graticule_node_core::document::{
    self, AuthorityFile, Diagnostic, DocumentCache, FileReader, LoadedDocuments, ReloadedDocuments, Severity,
    Source,
};
use graticule_node_runtime::world::Disk;
use graticule_node_tls::identity::{inspection, read_roots};

mod file_reader;

/// A directory of documents.
#[derive(Debug, Clone)]
pub struct Documents {
    directory: PathBuf,
    disk: Arc<dyn Disk>,
}

impl Documents {
    /// The file extension of tenant documents.
    pub const EXTENSION: &str = "toml";

    /// Creates a reader for the documents in `directory`.
    pub fn new(directory: PathBuf, disk: Arc<dyn Disk>) -> Self {
        Self { directory, disk }
    }

    /// Reads and validates all documents. Returns the policy with warnings, or all errors.
    pub fn load(&self) -> Result<LoadedDocuments, Vec<Diagnostic>> {
        self.load_cached(&mut DocumentCache::default())
    }

    /// Like [`load`](Self::load), and records in `cache` what was read, for [`Documents::reload`].
    pub fn load_cached(&self, cache: &mut DocumentCache) -> Result<LoadedDocuments, Vec<Diagnostic>> {
        let files = self
            .disk
            .list(&self.tenants())
            .map_err(|error| vec![self.listing_error(&format!("cannot be listed: {error}"))])?;
        cache.set_file_reader(self.file_reader());
        let misnamed = document::misnamed(&files);
        let tenants: Vec<_> =
            files.iter().filter(|path| is_document(path)).map(|path| self.source(path)).collect();
        let mut loaded = match document::load_cached(&self.source(&self.fleet()), &tenants, cache) {
            Ok(loaded) => loaded,
            Err(found) => return Err(found.into_iter().chain(misnamed).collect()),
        };
        loaded.warnings.extend(misnamed);
        let errors = self.unusable_authorities(&loaded.documents);
        if errors.is_empty() { Ok(loaded) } else { Err(errors) }
    }

    /// Returns an error for each unusable CA file that pools refer to. Only called before a node starts:
    /// a running node keeps the CA certificates that it has read before.
    fn unusable_authorities(&self, documents: &document::Documents) -> Vec<Diagnostic> {
        let files = documents.tenants.iter().flat_map(|tenant| tenant.authority_files());
        let error = |file: AuthorityFile| {
            let read = read_roots(&*self.disk, &self.directory.join(&*file.path));
            read.err().map(|problem| file.error(&problem))
        };
        files.filter_map(error).collect()
    }

    /// Returns warnings about the readable CA files that pools refer to, for example that a certificate
    /// expires soon.
    pub(crate) fn authority_warnings(
        &self,
        documents: &document::Documents,
        now: SystemTime,
    ) -> Vec<Diagnostic> {
        let files = documents.tenants.iter().flat_map(|tenant| tenant.authority_files());
        // Several pools may refer to the same file.
        let mut known = BTreeMap::new();
        let mut warnings = Vec::new();
        for file in files {
            let path = self.directory.join(&*file.path);
            let of_file = known
                .entry(file.path.clone())
                .or_insert_with(|| inspection::warnings(&*self.disk, &path, now));
            warnings.extend(of_file.iter().map(|warning| file.warning(warning)));
        }
        warnings
    }

    /// Reads the fleet document and the tenant documents, and checks those that have changed. `tenants`
    /// lists the files of the tenant documents, or says why they cannot be listed; then nothing is
    /// reloaded. A document that is invalid or unreadable keeps its last known good version, which is in
    /// `previous`.
    pub fn reload(
        &self,
        tenants: Result<&[PathBuf], &str>,
        previous: &document::Documents,
        cache: &mut DocumentCache,
    ) -> ReloadedDocuments {
        let tenants: Vec<_> = match tenants {
            Ok(tenants) => tenants.iter().map(|path| self.source(path)).collect(),
            Err(fault) => return self.keep_all(previous, fault),
        };
        let fleet = self.source(&self.fleet());
        cache.set_file_reader(self.file_reader());
        let mut reloaded = document::load_or_keep_previous(Some(previous), &fleet, &tenants, cache);
        // Without this warning, a document that was renamed by mistake would disappear silently.
        let files = self.disk.list(&self.tenants()).unwrap_or_default();
        reloaded.diagnostics.extend(document::misnamed(&files));
        reloaded
    }

    /// Returns the result of a reload if the tenant documents cannot be listed.
    fn keep_all(&self, previous: &document::Documents, fault: &str) -> ReloadedDocuments {
        ReloadedDocuments {
            loaded: None,
            kept: previous.tenants.iter().map(|tenant| tenant.id().clone()).collect(),
            absent: Vec::new(),
            diagnostics: vec![self.listing_error(fault)],
        }
    }

    /// Returns a reader for the files that documents name.
    pub fn file_reader(&self) -> Arc<dyn FileReader> {
        Arc::new(file_reader::DirectoryFiles {
            directory: self.directory.clone(),
            disk: Arc::clone(&self.disk),
        })
    }

    /// Returns the directory of the documents. File paths in documents are relative to it.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the path of `file` relative to the directory of the documents, or `file` itself if it is
    /// elsewhere.
    pub(crate) fn relative_name<'f>(&self, file: &'f str) -> &'f str {
        let inside = Path::new(file).strip_prefix(&self.directory).ok().and_then(Path::to_str);
        inside.unwrap_or(file)
    }

    /// Returns the path of the fleet document.
    pub fn fleet(&self) -> PathBuf {
        self.directory.join("fleet.toml")
    }

    /// Returns the directory of the tenant documents.
    pub fn tenants(&self) -> PathBuf {
        self.directory.join("tenants")
    }

    fn listing_error(&self, fault: &str) -> Diagnostic {
        Diagnostic {
            file: self.tenants().display().to_string(),
            line: 0,
            column: 0,
            severity: Severity::Error,
            message: fault.to_owned(),
            help: None,
        }
    }

    /// Reads a document. If that fails, the error is reported for this document only.
    fn source(&self, path: &Path) -> Source {
        let name = path.display().to_string();
        match self.disk.read_signed(path, Source::BYTES_MAX) {
            Ok((text, signed_by)) => Source { signed_by, ..Source::new(name, text) },
            Err(error) => Source::unreadable(name, error.to_string()),
        }
    }
}

fn is_document(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == Documents::EXTENSION)
}

#[cfg(test)]
mod tests;
