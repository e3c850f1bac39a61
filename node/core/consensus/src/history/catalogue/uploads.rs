//! Finds the OpenAPI descriptions that were uploaded through the tenant API (*uploads*), the documents that refer to them,
//! and the uploads that no document refers to any more.

use graticule_node_policy::policy::TenantId;
use graticule_node_reader::source::is_managed;

use super::Catalogue;
use super::document_record::DocumentRecord;
use super::record::{Record, RecordKey};
use crate::history::document_path::DocumentPath;
use crate::history::signature::SignedDocument;

impl Catalogue {
    /// Returns the version of an upload that was asked for last, unless no node has any.
    pub fn latest_upload(&self, path: &DocumentPath) -> Option<&SignedDocument> {
        path.uploader()?;
        self.document(path)?.in_force().flatten().filter(|signed| signed.contents.is_some()).last()
    }

    /// Returns the latest version of each upload of a tenant.
    pub fn uploads(&self, tenant: &TenantId) -> Vec<&SignedDocument> {
        self.upload_records(tenant)
            .into_iter()
            .filter_map(|record| self.latest_upload(&record.path))
            .collect()
    }

    /// Returns the uploads, of one tenant or of all, that no document names any more.
    pub fn unused_uploads(&self, tenant: Option<&TenantId>) -> Vec<DocumentPath> {
        let records = tenant.map_or_else(|| self.shared_records().collect(), |id| self.upload_records(id));
        records
            .into_iter()
            .filter(|record| self.is_unused(record))
            .map(|record| record.path.clone())
            .collect()
    }

    /// Returns whether any version in force of its tenant names an upload.
    pub(in crate::history) fn is_named_by_uploader(&self, path: &DocumentPath) -> bool {
        self.uploader_record(path)
            .is_some_and(|tenant| tenant.current_versions().any(|text| names(text, path)))
    }

    /// Returns whether an operator has named an upload in a plan or in another tenant. The tenant API refuses that.
    pub fn is_named_by_others(&self, path: &DocumentPath) -> bool {
        let uploader = path.uploader().map(|id| DocumentPath::tenant(&id));
        let others =
            self.documents().filter(|other| Some(&other.path) != uploader.as_ref() && !other.path.is_file());
        others.flat_map(DocumentRecord::current_versions).any(|signed| {
            signed.contents.as_ref().is_some_and(|text| !is_managed(text)) && names(signed, path)
        })
    }

    /// Returns the size of all versions of all files.
    pub(in crate::history) fn file_bytes(&self) -> usize {
        let files = self.shared_records().filter(|record| record.path.is_file());
        let bytes = files.map(|record| {
            let earlier = record.texts.iter().flat_map(|texts| texts.sizes()).filter_map(|(_, bytes)| bytes);
            let signed = record.versions().filter_map(|signed| signed.contents.as_deref());
            signed.map(<[u8]>::len).chain(earlier).sum::<usize>()
        });
        bytes.sum()
    }

    /// Returns whether a record is that of an upload which its tenant has removed. The uploads of a removed tenant keep
    /// their last text until it is erased, so that it can be restored.
    pub(super) fn is_withdrawn_upload(&self, record: &DocumentRecord) -> bool {
        record.active.as_ref().is_some_and(|active| active.contents.is_none())
            && self.uploader_record(&record.path).is_some_and(|tenant| self.active(&tenant.path).is_some())
    }

    pub(super) fn upload_records(&self, tenant: &TenantId) -> Vec<&DocumentRecord> {
        let paths = DocumentPath::uploads(tenant);
        let all = self.records.range(RecordKey::Document(paths.start)..RecordKey::Document(paths.end));
        all.filter_map(|(_, record)| match &**record {
            Record::Document(document) if document.path.uploader().is_some() => Some(document),
            _ => None,
        })
        .collect()
    }

    fn uploader_record(&self, path: &DocumentPath) -> Option<&DocumentRecord> {
        self.document(&DocumentPath::tenant(&path.uploader()?))
    }

    fn is_unused(&self, record: &DocumentRecord) -> bool {
        let path = &record.path;
        // `graticule apply` may publish a file in one change, and its tenant in the next.
        let published = record.texts.as_ref().map_or(0, |texts| texts.origin.change);
        record.candidate.is_none()
            && self.latest_upload(path).is_some()
            && self.uploader_record(path).is_some_and(|tenant| tenant.modified >= published)
            && !self.is_named_by_uploader(path)
            && !self.is_named_by_others(path)
    }
}

fn names(document: &SignedDocument, path: &DocumentPath) -> bool {
    memchr::memmem::find(document.contents.as_deref().unwrap_or_default(), path.as_str().as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, BOTH, append, change, founded, immediate, tenant};
    use crate::history::{Change, Entry, Revision};

    const PATH: &str = "acme/uploaded-apis/pets.json";

    fn upload(version: u64) -> Revision {
        Author::new(1).rewrite(PATH, version, |_| "{}".to_owned())
    }

    fn removal(path: &str, version: u64) -> Revision {
        let [document, fallback] =
            [version, version + 1].map(|version| Author::new(1).sign(path, version, None));
        Revision { document, fallback }
    }

    fn naming(id: &str, version: u64) -> Revision {
        let text = |version| format!("{}[[route]]\nopenapi.file = '{PATH}'\n", tenant(id, version, BOTH));
        Author::new(1).rewrite(&format!("tenants/{id}.toml"), version, text)
    }

    fn with_upload() -> Catalogue {
        let mut catalogue = founded(&Author::new(1));
        append(&mut catalogue, [Entry::Change(change(vec![naming("acme", 2), upload(1)], true))]);
        catalogue
    }

    #[test]
    fn upload_is_unused_once_no_document_names_it_and_then_leaves_no_text() {
        let root = Author::new(1);
        let path: DocumentPath = PATH.parse().unwrap();
        let mut catalogue = with_upload();
        assert!(catalogue.unused_uploads(None).is_empty());
        append(&mut catalogue, [naming("beta", 1), root.revise("acme", 4, [BOTH, BOTH])].map(immediate));
        assert!(catalogue.unused_uploads(None).is_empty());
        append(&mut catalogue, [immediate(removal("tenants/beta.toml", 3))]);
        assert_eq!(catalogue.unused_uploads(Some(&"acme".parse().unwrap())), [path]);
        append(&mut catalogue, [immediate(removal(PATH, 3))]);
        assert_eq!((catalogue.unused_uploads(None), catalogue.file_bytes()), (Vec::new(), 0));
    }

    #[test]
    fn upload_that_precedes_its_tenant_is_kept() {
        let mut catalogue = founded(&Author::new(1));
        append(&mut catalogue, [immediate(upload(1))]);
        assert!(catalogue.unused_uploads(None).is_empty());
    }

    #[test]
    fn upload_of_a_removed_tenant_can_be_restored_until_the_erasure() {
        let mut catalogue = with_upload();
        append(&mut catalogue, [removal("tenants/acme.toml", 4), removal(PATH, 3)].map(immediate));
        assert_eq!(catalogue.file_bytes(), 2);
        let note = Catalogue::ERASURE_NOTE.to_owned();
        append(
            &mut catalogue,
            [Entry::Change(Change { note, ..change(vec![removal("tenants/acme.toml", 6)], true) })],
        );
        assert_eq!(catalogue.file_bytes(), 0);
    }
}
