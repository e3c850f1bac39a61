//! Reads the files that documents name from their directory.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use graticule_node_core::document::FileReader;

use crate::identity::parse_authorities;
use crate::world::Disk;

/// The files in a directory of documents.
#[derive(Debug)]
pub(super) struct DirectoryFiles {
    pub(super) directory: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
}

impl FileReader for DirectoryFiles {
    fn read(&self, path: &str, bytes_max: usize) -> Result<Bytes, String> {
        let contents =
            self.disk.read(&self.directory.join(path), bytes_max).map_err(|error| error.to_string())?;
        // Keys of the node can be next to the documents. Errors quote lines, and the history copies files.
        // Without its NUL bytes, UTF-16 reads as ASCII.
        if String::from_utf8_lossy(&contents).replace('\0', "").contains(PRIVATE_KEY_LABEL) {
            return Err("it contains a private key, and documents must not refer to such files".to_owned());
        }
        Ok(contents.into())
    }

    fn name(&self, path: &str) -> String {
        self.directory.join(path).display().to_string()
    }

    fn authorities(&self, contents: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        parse_authorities(contents)
    }
}

/// The end of the first line of every kind of private key in PEM.
const PRIVATE_KEY_LABEL: &str = "PRIVATE KEY-----";
