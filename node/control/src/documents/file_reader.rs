//! Reads the files that documents name from their directory.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use graticule_node_base::encoding::{ascii_of, decode};
use graticule_node_policy::document::{FileError, FileReader};
use graticule_node_runtime::world::Disk;
use graticule_node_tls::identity::parse_listed;

/// The files in a directory of documents.
#[derive(Debug)]
pub(super) struct DirectoryFiles {
    pub(super) directory: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
}

impl FileReader for DirectoryFiles {
    fn read(&self, path: &str, bytes_max: usize) -> Result<Bytes, FileError> {
        let contents = self.disk.read(&self.directory.join(path), bytes_max)?;
        // Keys of the node can be next to the documents. Errors quote lines, and the history copies files.
        if ascii_of(&contents).contains(PRIVATE_KEY_LABEL)
            && !decode(&contents).is_ok_and(|text| is_description(&text))
        {
            return Err(FileError::PrivateKey);
        }
        Ok(contents.into())
    }

    fn is_deleted(&self, path: &str) -> bool {
        let is_history = self.disk.stamped_list(&self.directory.join("tenants")).is_some();
        let is_missing = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
        !is_history && self.disk.read(&self.directory.join(path), 0).is_err_and(is_missing)
    }

    fn version(&self, path: &str) -> Option<u64> {
        // The stamps of a history come from signatures. Those of real files can miss a change.
        self.disk.stamped_list(&self.directory.join("tenants"))?;
        self.disk.stamp(&self.directory.join(path)).ok()
    }

    fn name(&self, path: &str) -> String {
        self.directory.join(path).display().to_string()
    }

    fn authorities(&self, contents: &[u8]) -> Result<Vec<Vec<u8>>, FileError> {
        parse_listed(contents).map_err(FileError::Certificates)
    }
}

/// Returns whether a text describes an API. Those have keys among their examples.
fn is_description(text: &str) -> bool {
    text.trim_start().starts_with('{') && text.contains("\"openapi\"")
}

/// The end of the first line of every kind of private key in PEM.
const PRIVATE_KEY_LABEL: &str = "PRIVATE KEY-----";

#[cfg(test)]
mod tests {
    use graticule_node_runtime::world::World;

    use super::*;

    fn read(contents: &[u8]) -> Result<Bytes, FileError> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("file"), contents).unwrap();
        DirectoryFiles { directory: directory.path().to_owned(), disk: World::system().disk }
            .read("file", 1_000)
    }

    #[test]
    fn private_key_is_refused_in_every_kind_and_encoding_without_quoting_it() {
        for kind in ["", "RSA ", "EC ", "ENCRYPTED ", "OPENSSH "] {
            let text = format!("192.0.2.0/24\n-----BEGIN {kind}PRIVATE KEY-----\nc2VjcmV0\n");
            let utf16 = |bytes: fn(u16) -> [u8; 2]| {
                "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(bytes).collect()
            };
            for contents in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                let error = read(&contents).unwrap_err().to_string();
                assert!(error.contains("private key") && !error.contains("c2VjcmV0"), "{error}");
            }
        }
    }

    #[test]
    fn key_may_be_an_example_in_a_description_but_in_no_other_json() {
        assert!(read(br#"{"openapi":"3.1.0","example":"-----BEGIN RSA PRIVATE KEY-----"}"#).is_ok());
        assert!(read(br#"{"private_key":"-----BEGIN PRIVATE KEY-----"}"#).is_err());
    }

    #[test]
    fn only_a_file_that_does_not_exist_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("file"), "text").unwrap();
        std::fs::create_dir(directory.path().join("keys")).unwrap();
        let files = DirectoryFiles { directory: directory.path().to_owned(), disk: World::system().disk };
        let are_deleted = ["file", "keys", "keys/app", "other/app"].map(|path| files.is_deleted(path));
        assert_eq!(are_deleted, [false, false, true, true]);
    }

    #[test]
    fn other_contents_are_returned_unchanged() {
        for contents in
            [&b"-----BEGIN PUBLIC KEY-----"[..], b"<p>Never send your PRIVATE KEY.</p>", b"\xff\0"]
        {
            assert_eq!(read(contents).unwrap(), contents);
        }
    }
}
