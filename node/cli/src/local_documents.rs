//! Reads the documents of a directory that are to be published.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use graticule_node_api::history::SignedDocument;
use graticule_node_base::encoding::utf8_if_text;
use graticule_node_consensus::history::{Contents, DocumentKind, DocumentPath, FILE_BYTES_MAX};
use graticule_node_control::documents::Documents;
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_policy::document::{LoadedDocuments, with_life, written_life};
use graticule_node_reader::diagnostics::refuse_hazards;
use graticule_node_runtime::world::World;

use super::output::print_error;
use super::signing::DocumentSigner;
use super::{Failure, display_path};

/// The valid documents of a directory, and the files that they refer to.
#[derive(Debug)]
pub(super) struct LocalDocuments {
    pub(super) loaded: LoadedDocuments,
    pub(super) texts: BTreeMap<DocumentPath, String>,
}

impl LocalDocuments {
    /// Reads and checks a directory. Prints errors and warnings.
    pub(super) fn read(directory: &Path) -> Result<Self, Failure> {
        let local = Self::read_to_publish(directory)?;
        local.check_hazards(true)?;
        Ok(local)
    }

    /// Like [`read`](Self::read), but prints no hazards, because the caller decides which of them are errors.
    pub(super) fn read_to_publish(directory: &Path) -> Result<Self, Failure> {
        let World { disk, .. } = World::system();
        let documents = Documents::new(directory.to_owned(), disk);
        let loaded = documents.load().map_err(|found| {
            found.iter().for_each(print_error);
            Failure::Found
        })?;
        loaded.warnings.iter().filter(|warning| !warning.is_hazard()).for_each(print_error);
        let texts = texts(&documents, &loaded)?;
        Ok(Self { loaded, texts })
    }

    /// Prints the hazards. They are errors, unless the documents were published before.
    pub(super) fn check_hazards(&self, were_published: bool) -> Result<(), Failure> {
        let mut hazards: Vec<_> =
            self.loaded.warnings.iter().filter(|found| found.is_hazard()).cloned().collect();
        if !were_published {
            refuse_hazards(&mut hazards, &[]);
        }
        hazards.iter().for_each(print_error);
        if were_published || hazards.is_empty() { Ok(()) } else { Err(Failure::Found) }
    }

    /// Names the lives that a node has found for its `tenants` by itself, so that nodes which join later know them too.
    pub(super) fn name_lives(&mut self, tenants: &[graticule_node_api::Tenant]) {
        for tenant in tenants {
            if let Some(life) = tenant.life.as_ref().and_then(|name| name.parse().ok())
                && let Ok(id) = tenant.id.parse()
                && let Some(text) = self.texts.get_mut(&DocumentPath::tenant(&id))
                && written_life(text).is_none()
            {
                *text = with_life(text, &life);
            }
        }
    }

    /// Returns the documents, signed in their current versions, with which a history can begin.
    pub(super) fn signed(&self, key: &SigningKey) -> Result<Vec<SignedDocument>, Failure> {
        let signer = DocumentSigner { key, mesh: &self.loaded.policy.fleet.mesh };
        let versions = self.loaded.documents.tenants.iter();
        let plans =
            self.loaded.policy.plans.iter().map(|(name, version)| (DocumentPath::plan(name), version.0));
        let versions: BTreeMap<_, _> = versions
            .map(|tenant| (DocumentPath::tenant(tenant.id()), tenant.version().0))
            .chain(plans)
            .collect();
        let version = |path: &DocumentPath| match path.kind() {
            DocumentKind::Fleet => self.loaded.policy.fleet.version.0,
            _ => versions.get(path).copied().unwrap_or(1),
        };
        self.texts.iter().map(|(path, text)| signer.sign(path, version(path), Some(text.clone()))).collect()
    }
}

/// Reads the texts of the documents, and of the files that they name.
fn texts(documents: &Documents, loaded: &LoadedDocuments) -> Result<BTreeMap<DocumentPath, String>, Failure> {
    let mut texts = BTreeMap::from([(DocumentPath::fleet(), text_of(&documents.fleet())?)]);
    let of_fleet = loaded.documents.fleet.authority_files().into_iter().map(|file| file.path.into());
    let mut files: BTreeSet<String> = of_fleet.collect();
    for plan in &loaded.documents.plans {
        texts.insert(DocumentPath::plan(plan.name()), text_of(Path::new(plan.file()))?);
        files.extend(plan.named_files());
    }
    for tenant in &loaded.documents.tenants {
        texts.insert(DocumentPath::tenant(tenant.id()), text_of(Path::new(tenant.file()))?);
        files.extend(tenant.named_files());
    }
    for file in files {
        let path = file.parse().map_err(|error| Failure::Failed(format!("{error}")))?;
        texts.insert(path, named_text(documents, &file)?);
    }
    Ok(texts)
}

/// Returns the text of a document in UTF-8.
pub(super) fn text_of(path: &Path) -> Result<String, Failure> {
    // Only the encoding changes: the version stays what it is until the document is published.
    super::source(path)?.decoded().ok_or_else(|| unpublishable(&display_path(path), NOT_TEXT))
}

/// Returns a file that documents name [as text](Contents::to_text). UTF-16 becomes UTF-8.
pub(super) fn named_text(documents: &Documents, path: &str) -> Result<String, Failure> {
    let reader = documents.file_reader();
    let name = reader.name(path);
    let length = std::fs::metadata(documents.directory().join(path)).map_or(0, |metadata| metadata.len());
    if length > FILE_BYTES_MAX as u64 {
        let limit = FILE_BYTES_MAX >> 20;
        let problem = format!(
            "it has {length} bytes, and files of a history at most {limit} MiB; divide it into several"
        );
        return Err(unpublishable(&name, &problem));
    }
    let contents =
        reader.read(path, FILE_BYTES_MAX).map_err(|problem| unpublishable(&name, &problem.to_string()))?;
    Ok(Contents(utf8_if_text(&contents).into()).to_text())
}

fn unpublishable(name: &str, problem: &str) -> Failure {
    Failure::Failed(format!("{name} cannot be published: {problem}"))
}

const NOT_TEXT: &str = "it is not text; save it as UTF-8";
