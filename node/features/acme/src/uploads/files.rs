//! The directory `acme/uploads` in a node's data, with one file for each tenant.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_node_acme_core::Upload;
use graticule_node_runtime::world::Disk;
use serde::{Deserialize, Serialize};

#[derive(Clone)]
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct UploadFile {
    format: u32,
    upload: Upload,
}

impl Files {
    pub(super) fn new(disk: Arc<dyn Disk>, data: &Path) -> Self {
        Self { disk, directory: data.join("acme/uploads") }
    }

    pub(super) fn paths(&self) -> Vec<PathBuf> {
        self.disk.list(&self.directory).unwrap_or_else(|error| {
            if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
                tracing::error!(directory = %self.directory.display(), %error, "cannot list the uploaded certificates");
            }
            Vec::new()
        })
    }

    /// Reads all usable uploads. The others are copied from peers.
    pub(super) fn uploads(&self) -> Vec<Upload> {
        let mut uploads = Vec::new();
        for path in self.paths() {
            // A crash can leave a temporary file, whose key nothing else would ever delete.
            if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".tmp"))
                && path.extension().is_none_or(|extension| extension != "json")
            {
                let _ = self.disk.remove(&path);
                continue;
            }
            let contents = self.disk.read(&path, FILE_BYTES_MAX).unwrap_or_default();
            match serde_json::from_slice(&contents) {
                Ok(UploadFile { format: FORMAT, upload }) if self.path(&upload.tenant) == path => {
                    uploads.push(upload);
                }
                _ => tracing::warn!(file = %path.display(), "ignoring an unreadable or damaged upload"),
            }
        }
        uploads
    }

    pub(super) fn write(&self, upload: &Upload) -> io::Result<()> {
        let contents = serde_json::to_vec(&UploadFile { format: FORMAT, upload: upload.clone() })?;
        self.disk.create_directory(&self.directory)?;
        self.disk.replace(&self.path(&upload.tenant), &contents)
    }

    pub(super) fn remove(&self, tenant: &str) -> io::Result<()> {
        match self.disk.remove(&self.path(tenant)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn path(&self, tenant: &str) -> PathBuf {
        self.directory.join(format!("{tenant}.json"))
    }
}

const FORMAT: u32 = 1;
const FILE_BYTES_MAX: usize = 256 * 1024;
