//! The limits for the files of a history: the size of one, of all together, and what earlier releases accept.

use graticule_gossip_core::NodeName;
use graticule_node_policy::document::DocumentFormat;
use graticule_node_reader::source::Source;

use super::catalogue::Catalogue;
use super::contents::Contents;
use super::document_path::DocumentPath;
use super::entry::Change;
use super::signature::SignedDocument;

/// The maximum size of a file that documents name.
pub const FILE_BYTES_MAX: usize = 16 << 20;

/// The maximum size of all kept versions of all files. Every node stores them.
pub const ALL_FILES_BYTES_MAX: usize = 512 << 20;

/// Checks that `node`, which reads documents up to `format`, can receive a change. This takes no time.
pub fn check_size_for(change: &Change, node: &NodeName, format: DocumentFormat) -> Result<(), String> {
    change.documents().try_for_each(|document| check_file_for(document, node, format))?;
    if format < DocumentFormat::DESCRIPTIONS && change.bytes() > EARLIER_ENTRY_BYTES_MAX {
        return Err(format!(
            "`{node}` runs an earlier release that cannot receive a change of more than 4 MiB; upgrade all nodes first"
        ));
    }
    Ok(())
}

pub(super) fn check_file_for(
    document: &SignedDocument,
    node: &NodeName,
    format: DocumentFormat,
) -> Result<(), String> {
    if format < DocumentFormat::DESCRIPTIONS && document.bytes() > Source::BYTES_MAX {
        return Err(format!(
            "{}: `{node}` runs an earlier release, whose files have at most 1 MiB; upgrade all nodes first",
            document.path
        ));
    }
    if format < DocumentFormat::BINARY_FILES && document.contents.as_ref().is_some_and(Contents::is_binary) {
        return Err(format!(
            "{}: `{node}` runs an earlier release, whose files must be text; upgrade all nodes first",
            document.path
        ));
    }
    Ok(())
}

/// Checks the sizes of the files among new documents, which are added to those of `catalogue`.
pub(super) fn check_sizes<'d>(
    catalogue: &Catalogue,
    documents: impl Iterator<Item = &'d SignedDocument>,
) -> Result<(), String> {
    let mut added = 0;
    for file in documents.filter(|document| document.path.is_file()) {
        let bytes = file.bytes();
        if bytes > FILE_BYTES_MAX {
            return Err(format!("{} has {bytes} bytes, and files of a history at most 16 MiB", file.path));
        }
        added += bytes;
    }
    if added > 0 && catalogue.file_bytes() + added > ALL_FILES_BYTES_MAX {
        let advice =
            "remove descriptions, erase removed tenants, or let tenants share the description of a plan";
        return Err(format!(
            "the files of the history would exceed {} MiB; {advice}",
            ALL_FILES_BYTES_MAX >> 20
        ));
    }
    Ok(())
}

/// Checks the files of a change: their sizes, and that no upload is removed at once whose tenant has just named it again.
pub(super) fn check_files(catalogue: &Catalogue, change: &Change) -> Result<(), String> {
    check_sizes(catalogue, change.documents())?;
    for removal in change.documents().filter(|new| change.immediate && new.contents.is_none()) {
        if let Some(tenant) = removal.path.uploader().map(|id| DocumentPath::tenant(&id))
            && change.documents().all(|new| new.path != tenant)
            && catalogue.is_named_by_uploader(&removal.path)
        {
            return Err(format!("{} cannot be removed, because {tenant} names it", removal.path));
        }
    }
    Ok(())
}

const EARLIER_ENTRY_BYTES_MAX: usize = (4 << 20) - (64 << 10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, change, founded, node};

    #[test]
    fn file_may_be_binary_once_no_node_runs_an_earlier_release() {
        let mut logo = Author::new(1).rewrite("logo.png", 1, |_| String::new()).document;
        logo.contents = Some(Contents(b"\x89PNG"[..].into()));
        let checked = |format| check_file_for(&logo, &node("old-1"), DocumentFormat(format));
        assert!(checked(6).unwrap_err().contains("logo.png: `old-1` runs an earlier release"));
        assert_eq!(checked(7), Ok(()));
    }

    #[test]
    fn file_has_16_mib_once_no_node_runs_an_earlier_release() {
        let root = Author::new(1);
        let of_size = |bytes: usize| change(vec![root.rewrite("a.json", 1, |_| " ".repeat(bytes))], false);
        let is_received =
            |bytes, format| check_size_for(&of_size(bytes), &node("old-1"), DocumentFormat(format)).is_ok();
        assert!(is_received(1 << 20, 5) && !is_received((1 << 20) + 1, 5) && is_received(3 << 20, 6));
        assert_eq!(check_files(&founded(&root), &of_size(16 << 20)), Ok(()));
        assert!(
            check_files(&founded(&root), &of_size((16 << 20) + 1)).unwrap_err().contains("at most 16 MiB")
        );
    }
}
