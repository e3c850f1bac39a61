//! Reads the documents on disk, fleet.toml, plans/*.toml and tenants/*.toml, and validates them together.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use graticule_node_policy::document::{
    self, AuthorityFile, DocumentCache, FileReader, LoadedDocuments, Plans, ReloadedDocuments, Sources,
};
use graticule_node_reader::diagnostics::{Cause, Diagnostic, Severity};
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::{Disk, StampedFiles};
use graticule_node_tls::identity::{inspection, read_roots};

mod export;
mod file_reader;

pub use export::ExportError;

/// A directory of documents.
#[derive(Debug, Clone)]
pub struct Documents {
    directory: PathBuf,
    disk: Arc<dyn Disk>,
}

/// The files of the tenant documents at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub struct TenantFiles<'t> {
    pub paths: &'t [PathBuf],
    /// The stamp of each; empty if they are not known.
    pub stamps: &'t [u64],
    /// Takes the place of `paths` and `stamps` if the disk provides it.
    pub provided: Option<&'t StampedFiles>,
    /// Whether files that have the same stamps as at the last reload need not be read.
    pub trusts_stamps: bool,
}

/// The documents of tenants, followed by the plans.
struct ListedFiles<'l> {
    documents: &'l Documents,
    tenants: TenantFiles<'l>,
    plans: &'l [PathBuf],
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
        let plans = self.plan_files().map_err(|error| vec![error])?;
        let mut loaded = self.load_with(&plans, &mut DocumentCache::default())?;
        loaded.warnings.extend(loaded.documents.field_warnings(|_| true));
        Ok(loaded)
    }

    /// Like [`load`](Self::load), and records in `cache` what was read, for [`Documents::reload`]. While no tenant has a
    /// plan, errors in `plans/` are warnings: earlier releases ignore that directory, so it may have another purpose.
    pub fn load_cached(&self, cache: &mut DocumentCache) -> Result<LoadedDocuments, Vec<Diagnostic>> {
        let plans = self.plan_files().map_err(|error| vec![error]);
        let found = match plans.and_then(|plans| self.load_with(&plans, cache)) {
            Ok(loaded) => return Ok(loaded),
            Err(found) => found,
        };
        if !found.iter().any(|found| self.is_about_plans(found)) {
            return Err(found);
        }
        // The valid plans are kept, because a reload would add them.
        let mut valid = self.plan_files().unwrap_or_default();
        valid.retain(|path| !found.iter().any(|found| found.is_error() && Path::new(&found.file) == path));
        let Some(mut loaded) = self.load_with(&valid, cache).ok().filter(has_no_tenant_with_plan) else {
            return Err(found);
        };
        let ignored = found.into_iter().filter(|found| found.is_error() && self.is_about_plans(found));
        loaded.warnings.extend(ignored.map(|error| Diagnostic { severity: Severity::Warning, ..error }));
        Ok(loaded)
    }

    fn is_about_plans(&self, diagnostic: &Diagnostic) -> bool {
        Path::new(&diagnostic.file).starts_with(self.plans())
    }

    fn load_with(
        &self,
        plans: &[PathBuf],
        cache: &mut DocumentCache,
    ) -> Result<LoadedDocuments, Vec<Diagnostic>> {
        let provided = self.disk.stamped_list(&self.tenants());
        let files = if provided.is_some() { Ok(Vec::new()) } else { self.disk.list(&self.tenants()) };
        let files = files
            .map_err(|error| vec![listing_error(&self.tenants(), &format!("cannot be listed: {error}"))])?;
        cache.set_file_reader(self.file_reader());
        let misnamed = document::misnamed(&files);
        let paths: Vec<_> = files.into_iter().filter(|path| is_document(path)).collect();
        let listed = ListedFiles {
            documents: self,
            tenants: TenantFiles { paths: &paths, provided: provided.as_deref(), ..TenantFiles::default() },
            plans,
        };
        let mut loaded = match document::load_sources(&self.source(&self.fleet()), &listed, cache) {
            Ok(loaded) => loaded,
            Err(found) => return Err(found.into_iter().chain(misnamed).collect()),
        };
        loaded.warnings.extend(misnamed);
        let mut errors = self.unusable_authorities(loaded.documents.authority_files());
        // A history accepts any text as a tenant's file, and a node that does not start could not receive the repair.
        if provided.is_some() {
            loaded
                .warnings
                .extend(errors.into_iter().map(|error| Diagnostic { severity: Severity::Warning, ..error }));
            errors = self.unusable_authorities(loaded.documents.fleet.authority_files());
        }
        if errors.is_empty() { Ok(loaded) } else { Err(errors) }
    }

    /// Returns an error for each unusable CA file that pools refer to. Only called before a node starts:
    /// a running node keeps the CA certificates that it has read before.
    fn unusable_authorities(&self, files: impl IntoIterator<Item = AuthorityFile>) -> Vec<Diagnostic> {
        let error = |file: AuthorityFile| {
            let read = read_roots(&*self.disk, &self.directory.join(&*file.path));
            read.err().map(|problem| file.error(&problem))
        };
        files.into_iter().filter_map(error).collect()
    }

    /// Returns warnings about the readable CA files that pools refer to, for example that a certificate
    /// expires soon.
    pub fn authority_warnings(&self, documents: &document::Documents, now: SystemTime) -> Vec<Diagnostic> {
        let files = documents.authority_files();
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

    /// Reads the fleet document, the plans and the tenant documents, and checks those that have changed. `tenants`
    /// lists the files of the tenant documents, or says why they cannot be listed; then nothing is
    /// reloaded. A document that is invalid or unreadable keeps its last known good version, which is in
    /// `previous`.
    pub fn reload(
        &self,
        tenants: Result<TenantFiles<'_>, &str>,
        previous: &document::Documents,
        cache: &mut DocumentCache,
    ) -> ReloadedDocuments {
        let (tenants, plans, unlisted) = match (tenants, self.plan_files()) {
            (Ok(tenants), Ok(plans)) => (tenants, plans, None),
            (Ok(tenants), Err(error)) if previous.plans.is_empty() => (tenants, Vec::new(), Some(error)),
            (Err(fault), _) => return keep_all(previous, listing_error(&self.tenants(), fault)),
            (_, Err(error)) => return keep_all(previous, error),
        };
        let listed = ListedFiles { documents: self, tenants, plans: &plans };
        let fleet = self.source(&self.fleet());
        cache.set_file_reader(self.file_reader());
        let mut reloaded = document::reload_sources(Some(previous), &fleet, &listed, cache);
        reloaded.diagnostics.extend(unlisted);
        let has_all_tenants = reloaded.kept.is_empty() && reloaded.absent.is_empty();
        if has_all_tenants && reloaded.loaded.as_ref().is_some_and(has_no_tenant_with_plan) {
            for found in reloaded.diagnostics.iter_mut().filter(|found| self.is_about_plans(found)) {
                found.severity = Severity::Warning;
            }
        }
        // Without this warning, a document that was renamed by mistake would disappear silently.
        if self.disk.stamped_list(&self.tenants()).is_none() {
            let files = self.disk.list(&self.tenants()).unwrap_or_default();
            reloaded.diagnostics.extend(document::misnamed(&files));
        }
        reloaded
    }

    /// Returns the files of the plans. Their directory need not exist.
    pub fn plan_files(&self) -> Result<Vec<PathBuf>, Diagnostic> {
        match self.disk.list(&self.plans()) {
            Ok(files) => Ok(files.into_iter().filter(|path| is_document(path)).collect()),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Ok(Vec::new())
            }
            Err(error) => Err(listing_error(&self.plans(), &format!("cannot be listed: {error}"))),
        }
    }

    /// Returns the valid plans, without reading the files that they name.
    pub fn valid_plans(&self) -> Plans {
        Plans::read(self.plan_files().unwrap_or_default().iter().map(|path| self.source(path)))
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
    pub fn relative_name<'f>(&self, file: &'f str) -> &'f str {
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

    /// Returns the directory of the plans.
    pub fn plans(&self) -> PathBuf {
        self.directory.join("plans")
    }

    /// Reads a document. If that fails, the error is reported for this document only.
    fn source(&self, path: &Path) -> Source {
        let name = name_of(path).into_owned();
        match self.disk.read_signed(path, Source::BYTES_MAX) {
            Ok((text, signed_by)) => Source { signed_by, ..Source::new(name, text) },
            Err(error) => Source::unreadable(name, error.to_string()),
        }
    }
}

impl ListedFiles<'_> {
    fn tenant_count(&self) -> usize {
        self.tenants.provided.map_or(self.tenants.paths.len(), |provided| provided.suffixes.len())
    }

    fn path(&self, at: usize) -> Cow<'_, Path> {
        match (at.checked_sub(self.tenant_count()), self.tenants.provided) {
            (Some(at), _) => Cow::Borrowed(&self.plans[at]),
            (None, Some(provided)) => Cow::Owned(provided.path(at)),
            (None, None) => Cow::Borrowed(&self.tenants.paths[at]),
        }
    }
}

impl Sources for ListedFiles<'_> {
    fn count(&self) -> usize {
        self.tenant_count() + self.plans.len()
    }

    fn name(&self, at: usize) -> Cow<'_, str> {
        match self.path(at) {
            Cow::Borrowed(path) => name_of(path),
            Cow::Owned(path) => Cow::Owned(name_of(&path).into_owned()),
        }
    }

    fn stamp(&self, at: usize) -> Option<u64> {
        self.tenants.provided.map_or(self.tenants.stamps, |provided| &provided.stamps).get(at).copied()
    }

    fn trusts_stamps(&self) -> bool {
        self.tenants.trusts_stamps
    }

    fn read(&self, at: usize) -> Cow<'_, Source> {
        Cow::Owned(self.documents.source(&self.path(at)))
    }
}

fn name_of(path: &Path) -> Cow<'_, str> {
    // The check for UTF-8 alone is much faster.
    path.to_str().map_or_else(|| path.to_string_lossy(), Cow::Borrowed)
}

fn has_no_tenant_with_plan(loaded: &LoadedDocuments) -> bool {
    loaded.policy.tenants.iter().all(|tenant| tenant.plan.is_none())
}

/// Returns the result of a reload if the documents cannot be listed.
fn keep_all(previous: &document::Documents, error: Diagnostic) -> ReloadedDocuments {
    ReloadedDocuments {
        loaded: None,
        kept: previous.tenants.iter().map(|tenant| tenant.id().clone()).collect(),
        absent: Vec::new(),
        diagnostics: vec![error],
    }
}

fn listing_error(directory: &Path, fault: &str) -> Diagnostic {
    Diagnostic {
        file: directory.display().to_string(),
        line: 0,
        column: 0,
        severity: Severity::Error,
        message: fault.to_owned(),
        help: None,
        cause: Cause::Other,
    }
}

fn is_document(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == Documents::EXTENSION)
}

#[cfg(test)]
mod tests;
