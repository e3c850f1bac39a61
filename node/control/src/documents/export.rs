//! Copies the documents that a node uses, with the files that they name.

use std::collections::BTreeSet;

use graticule_node_policy::document::{DocumentCache, FileError};
use graticule_node_policy::policy::Digest;

use super::Documents;

/// Why the documents in use cannot be copied.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(
        "the documents on this node's disk are not those that it uses; try again if they have just changed, or correct \
         the errors that `graticule status` shows"
    )]
    NotInUse,
    #[error("cannot copy {0}: {1}")]
    File(String, FileError),
}

impl Documents {
    /// Returns relative paths and contents. Fails unless the files have the digest of those `in_use`, so that an
    /// invalid document cannot make the node reveal other files.
    pub fn export(&self, in_use: Digest) -> Result<Vec<(String, Vec<u8>)>, ExportError> {
        let loaded = self.load_cached(&mut DocumentCache::default()).ok();
        let documents =
            loaded.filter(|loaded| loaded.policy.digest == in_use).ok_or(ExportError::NotInUse)?.documents;
        let mut paths = BTreeSet::from(["fleet.toml".to_owned()]);
        paths.extend(documents.authority_files().map(|file| String::from(file.path)));
        for plan in &documents.plans {
            paths.insert(self.relative_name(plan.file()).to_owned());
            paths.extend(plan.named_files());
        }
        for tenant in &documents.tenants {
            paths.insert(self.relative_name(tenant.file()).to_owned());
            paths.extend(tenant.named_files());
        }
        let reader = self.file_reader();
        // Only files of credentials can be missing, because the documents have loaded.
        paths.retain(|path| !reader.is_deleted(path));
        let mut bytes_left = EXPORT_BYTES_MAX;
        let read = |path: String| {
            let contents =
                reader.read(&path, bytes_left).map_err(|problem| ExportError::File(path.clone(), problem))?;
            bytes_left = bytes_left.saturating_sub(contents.len());
            Ok((path, contents.to_vec()))
        };
        paths.into_iter().map(read).collect()
    }
}

/// The limit for all files together.
const EXPORT_BYTES_MAX: usize = 256 << 20;
