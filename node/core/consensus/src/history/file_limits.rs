//! The limits for the files of a history: the size of one, and of all together.

use super::catalogue::Catalogue;
use super::change_refusal::InvalidChange;
use super::document_path::DocumentPath;
use super::entry::Change;
use super::signature::SignedDocument;

/// The maximum size of a file that documents name.
pub const FILE_BYTES_MAX: usize = 16 << 20;

/// The maximum size of all kept versions of all files. Every node stores them.
pub const ALL_FILES_BYTES_MAX: usize = 512 << 20;

/// Checks the sizes of the files among new documents, which are added to those of `catalogue`.
pub(super) fn check_sizes<'d>(
    catalogue: &Catalogue,
    documents: impl Iterator<Item = &'d SignedDocument>,
) -> Result<(), InvalidChange> {
    let mut added = 0;
    for file in documents.filter(|document| document.path.is_file()) {
        let bytes = file.bytes();
        if bytes > FILE_BYTES_MAX {
            return Err(InvalidChange::FileTooLarge { path: file.path.clone(), bytes });
        }
        added += bytes;
    }
    if added > 0 && catalogue.file_bytes() + added > ALL_FILES_BYTES_MAX {
        return Err(InvalidChange::FilesTooLarge { mib_max: ALL_FILES_BYTES_MAX >> 20 });
    }
    Ok(())
}

/// Checks the files of a change: their sizes, and that no upload is removed at once whose tenant has just named it again.
pub(super) fn check_files(catalogue: &Catalogue, change: &Change) -> Result<(), InvalidChange> {
    check_sizes(catalogue, change.documents())?;
    for removal in change.documents().filter(|new| change.immediate && new.contents.is_none()) {
        if let Some(tenant) = removal.path.uploader().map(|id| DocumentPath::tenant(&id))
            && change.documents().all(|new| new.path != tenant)
            && catalogue.is_named_by_uploader(&removal.path)
        {
            return Err(InvalidChange::FileInUse { path: removal.path.clone(), tenant });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, change, founded};

    #[test]
    fn file_has_at_most_16_mib() {
        let root = Author::new(1);
        let of_size = |bytes: usize| change(vec![root.rewrite("a.json", 1, |_| " ".repeat(bytes))], false);
        assert_eq!(check_files(&founded(&root), &of_size(16 << 20)), Ok(()));
        assert!(
            check_files(&founded(&root), &of_size((16 << 20) + 1))
                .unwrap_err()
                .to_string()
                .contains("at most 16 MiB")
        );
    }
}
