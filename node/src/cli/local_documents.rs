//! Reads the documents of a directory that are to be published.

use std::collections::BTreeMap;
use std::path::Path;

use graticule_node_api::history::SignedDocument;
use graticule_node_core::document::LoadedDocuments;
use graticule_node_core::history::{DocumentKind, DocumentPath};

use super::output::print_error;
use super::signing::DocumentSigner;
use super::{Failure, shown};
use crate::documents::Documents;
use crate::history::signing_key::SigningKey;
use crate::world::World;

/// The valid documents of a directory, and the files that they refer to.
#[derive(Debug)]
pub(super) struct LocalDocuments {
    pub(super) loaded: LoadedDocuments,
    pub(super) texts: BTreeMap<DocumentPath, String>,
}

impl LocalDocuments {
    /// Reads and checks a directory. Prints errors and warnings.
    pub(super) fn read(directory: &Path) -> Result<Self, Failure> {
        let World { disk, .. } = World::system();
        let documents = Documents::new(directory.to_owned(), disk);
        let loaded = documents.load().map_err(|found| {
            found.iter().for_each(print_error);
            Failure::Found
        })?;
        loaded.warnings.iter().for_each(print_error);
        let texts = texts(&documents, &loaded)?;
        Ok(Self { loaded, texts })
    }

    /// Returns the documents, signed in their current versions, with which a history can begin.
    pub(super) fn signed(&self, key: &SigningKey) -> Result<Vec<SignedDocument>, Failure> {
        let signer = DocumentSigner { key, mesh: &self.loaded.policy.fleet.mesh };
        let versions = self.loaded.documents.tenants.iter();
        let versions: BTreeMap<_, _> =
            versions.map(|tenant| (DocumentPath::tenant(tenant.id()), tenant.version().0)).collect();
        let version = |path: &DocumentPath| match path.kind() {
            DocumentKind::Fleet => self.loaded.policy.fleet.version.0,
            _ => versions.get(path).copied().unwrap_or(1),
        };
        self.texts.iter().map(|(path, text)| signer.sign(path, version(path), Some(text.clone()))).collect()
    }
}

/// Reads the texts of the documents, and of the files that they name.
fn texts(documents: &Documents, loaded: &LoadedDocuments) -> Result<BTreeMap<DocumentPath, String>, Failure> {
    let directory = documents.directory();
    let mut texts = BTreeMap::from([(DocumentPath::fleet(), text_of(&documents.fleet())?)]);
    for tenant in &loaded.documents.tenants {
        texts.insert(DocumentPath::tenant(tenant.id()), text_of(Path::new(tenant.file()))?);
        for file in tenant.authority_files() {
            let path = file.path.parse().map_err(|error| Failure::Failed(format!("{error}")))?;
            texts.insert(path, file_text(&directory.join(&*file.path))?);
        }
        for file in tenant.gate_files() {
            let path = file.parse().map_err(|error| Failure::Failed(format!("{error}")))?;
            texts.insert(path, text_of(&directory.join(&**file))?);
        }
    }
    Ok(texts)
}

/// Returns the text of a document in UTF-8.
fn text_of(path: &Path) -> Result<String, Failure> {
    let source = super::source(path)?;
    // Only the encoding changes: the version stays what it is until the document is published.
    source.decoded().ok_or_else(|| Failure::Failed(format!("{} is not text", shown(path))))
}

fn file_text(path: &Path) -> Result<String, Failure> {
    let text = std::fs::read_to_string(path);
    text.map_err(|error| {
        Failure::with_cause(format!("{} cannot be published, which needs PEM files", shown(path)), error)
    })
}
