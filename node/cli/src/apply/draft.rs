//! The documents that an operator wants the fleet to have: a whole directory, or single files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use graticule_gossip_core::MeshName;
use graticule_node_consensus::history::{DocumentKind, DocumentPath};
use graticule_node_control::documents::Documents;
use graticule_node_editing::{is_managed, unmanaged};
use graticule_node_policy::document::{
    check_fleet, check_plan, check_tenant, check_tenant_with_files, starter, with_life, written_life,
};
use graticule_node_policy::policy::Life;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::world::World;

use crate::local_documents::{LocalDocuments, named_text, text_of};
use crate::managed::Adoption;
use crate::output::print_error;
use crate::{Failure, display_path, source};

/// Documents that are each valid by themselves.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) texts: BTreeMap<DocumentPath, String>,
    /// Whether documents that are not among them are to be removed.
    pub(super) is_whole: bool,
    /// The directory that their paths are relative to.
    pub(super) root: PathBuf,
    /// The files of the tenants, which can have any name.
    tenant_files: BTreeMap<DocumentPath, PathBuf>,
    pub(super) adoption: Adoption,
    /// The tenants of the tenant API that are to be published if the fleet lacks them.
    pub(super) restored: BTreeSet<DocumentPath>,
    /// The warnings that were printed while they were read.
    pub(super) warnings: Vec<Diagnostic>,
    /// The mesh that the fleet document names, if that is among them.
    mesh: Option<MeshName>,
}

impl Draft {
    /// Reads one directory, or files. Prints errors and warnings.
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self, Failure> {
        match paths {
            [directory]
                if !directory.is_file() && (directory.exists() || directory.extension().is_none()) =>
            {
                let LocalDocuments { mut loaded, texts } = LocalDocuments::read_to_publish(directory)?;
                loaded.warnings.retain(|warning| !warning.is_hazard());
                let mesh = Some(loaded.policy.fleet.mesh.clone());
                let tenants = loaded.documents.tenants.iter();
                let tenant_files = tenants
                    .map(|tenant| (DocumentPath::tenant(tenant.id()), PathBuf::from(tenant.file())))
                    .collect();
                Ok(Self {
                    texts,
                    tenant_files,
                    is_whole: true,
                    root: directory.clone(),
                    warnings: loaded.warnings,
                    mesh,
                    ..Self::default()
                })
            }
            files => {
                let mut draft = Self::default();
                files.iter().try_for_each(|file| draft.add(file))?;
                Ok(draft)
            }
        }
    }

    /// Makes the documents replace those that the tenant API manages, which ends that.
    pub(super) fn adopting(mut self, adoption: Adoption) -> Self {
        for (_, text) in self.texts.iter_mut().filter(|(path, _)| path.kind() != DocumentKind::File) {
            // The API names every life but the first, which would otherwise be taken for that of a successor.
            let is_first = is_managed(text.as_bytes()) && written_life(text).is_none();
            *text = if is_first {
                with_life(unmanaged(text), &Life::UNNAMED)
            } else {
                unmanaged(text).to_owned()
            };
        }
        Self { adoption, ..self }
    }

    pub(super) fn mesh(&self) -> Option<&MeshName> {
        self.mesh.as_ref()
    }

    /// Returns what a document is to become: its text, or its removal. Returns `None` if it is to stay as it is.
    pub(super) fn desired(&self, path: &DocumentPath) -> Option<DesiredText<'_>> {
        let text = self.texts.get(path).map(String::as_str);
        (text.is_some() || self.is_whole).then_some(text)
    }

    /// Returns the file of a document, as a command in the working directory has to name it.
    pub(super) fn file_of(&self, path: &DocumentPath) -> PathBuf {
        self.tenant_files.get(path).cloned().unwrap_or_else(|| self.root.join(path.as_str()))
    }

    fn add(&mut self, file: &Path) -> Result<(), Failure> {
        let refused = |problem: &str| Failure::with_cause(display_path(file), problem);
        if file.is_dir() {
            return Err(refused("expected one directory, or only files"));
        }
        let absolute = std::path::absolute(file).map_err(|error| refused(&error.to_string()))?;
        let root = root_of(&absolute);
        if !self.texts.is_empty() && root != self.root {
            return Err(refused("it belongs to another directory of documents than the files before it"));
        }
        self.root = root;
        let is_document = file.extension().is_some_and(|extension| extension == Documents::EXTENSION);
        if file.file_name().is_some_and(|name| name == starter::FLEET) {
            let fleet = self.valid(check_fleet(&source(file)?))?;
            self.mesh = Some(fleet.fleet().mesh.clone());
            self.add_present(
                file,
                fleet.authority_files().into_iter().map(|file| file.path.into()).collect(),
            )?;
            self.texts.insert(DocumentPath::fleet(), text_of(file)?);
        } else if is_document && absolute.parent().is_some_and(|parent| parent.ends_with("plans")) {
            let plan = self.valid(check_plan(&source(&absolute)?, None, None))?;
            self.add_present(file, plan.named_files())?;
            self.texts.insert(DocumentPath::plan(plan.name()), text_of(file)?);
        } else if is_document {
            self.add_tenant(file)?;
        } else {
            let relative = absolute.strip_prefix(&self.root).ok().and_then(Path::to_str);
            let path = relative
                .filter(|_| self.root.join(starter::FLEET).exists())
                .and_then(|path| path.parse().ok());
            let path = path.filter(|path: &DocumentPath| path.kind() == DocumentKind::File);
            self.add_named(path.ok_or_else(|| {
                refused("expected a document, or a file below a directory with fleet.toml")
            })?)?;
        }
        Ok(())
    }

    /// Adds a tenant's document, and those of the files that it names which are here. The fleet may have the others.
    fn add_tenant(&mut self, file: &Path) -> Result<(), Failure> {
        let source = source(file)?;
        let tenant = self.valid(check_tenant(&source, None))?;
        let is_here = |path: &str| self.root.join(path).exists();
        if !tenant.gate_files().is_empty() && tenant.gate_files().iter().all(|path| is_here(path)) {
            self.valid(check_tenant_with_files(&source, None, Some(self.documents().file_reader())))?;
        }
        self.add_present(file, tenant.named_files())?;
        self.tenant_files.insert(DocumentPath::tenant(tenant.id()), file.to_owned());
        match self.texts.insert(DocumentPath::tenant(tenant.id()), text_of(file)?) {
            Some(other) if self.texts.get(&DocumentPath::tenant(tenant.id())) != Some(&other) => {
                Err(Failure::with_cause(
                    display_path(file),
                    format!("another of the files is of tenant `{}` too", tenant.id()),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Adds those of the files that a document names which are here.
    fn add_present(&mut self, document: &Path, mut named: Vec<String>) -> Result<(), Failure> {
        named.retain(|path| self.root.join(path).exists());
        named.iter().try_for_each(|path| {
            self.add_named(path.parse().map_err(|error| Failure::with_cause(display_path(document), error))?)
        })
    }

    fn add_named(&mut self, path: DocumentPath) -> Result<(), Failure> {
        let text = named_text(&self.documents(), path.as_str())?;
        self.texts.insert(path, text);
        Ok(())
    }

    /// Returns a document if it is valid, and prints its errors and warnings. Hazards wait for the comparison with the fleet.
    fn valid<T>(&mut self, (document, mut found): (Option<T>, Vec<Diagnostic>)) -> Result<T, Failure> {
        found.retain(|diagnostic| !diagnostic.is_hazard() && !self.warnings.contains(diagnostic));
        found.iter().for_each(print_error);
        self.warnings.extend(found);
        document.ok_or(Failure::Found)
    }

    fn documents(&self) -> Documents {
        Documents::new(self.root.clone(), World::system().disk)
    }
}

/// The text that a document is to have; `None` to remove it.
pub(super) type DesiredText<'d> = Option<&'d str>;

/// Returns the directory of documents that a file belongs to: the nearest one with a fleet document, else that
/// which contains `tenants/` or `plans/`, else its own.
fn root_of(file: &Path) -> PathBuf {
    let parent = file.parent().unwrap_or(file);
    let above_tenants = parent.parent().filter(|_| parent.ends_with("tenants") || parent.ends_with("plans"));
    let with_fleet = parent.ancestors().find(|directory| directory.join(starter::FLEET).exists());
    above_tenants.or(with_fleet).unwrap_or(parent).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::published::testing::{Directory, text};

    #[test]
    fn file_of_a_tenant_has_the_directory_and_the_name_that_it_was_read_with() {
        let directory = Directory::new();
        directory.write("tenants/customer.toml", &text("shop"));
        let file = directory.path("tenants/customer.toml");
        for argument in [directory.path(""), file.clone()] {
            let draft = Draft::read(&[argument]).unwrap();
            assert_eq!(draft.file_of(&"tenants/shop.toml".parse().unwrap()), file);
        }
    }
}
