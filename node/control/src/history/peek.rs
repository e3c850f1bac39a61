//! Reads the documents of a node's history from its disk, for commands that run beside the node.

use std::io::ErrorKind;
use std::path::Path;

use crate::storage::history::{Contents, Store, StoreError, StoreProblem};
use graticule_node_consensus::history::{DocumentPath, SignedDocument};
use graticule_node_policy::document::load;
use graticule_node_policy::policy::Policy;
use graticule_node_runtime::world::Disk;

use super::offline_error::OfflineError;
use super::saved::{self, SavedHistory};

/// Returns the policy of the active documents in the data directory; `None` if it has no history yet. Signatures and
/// named files are not checked, so the policy is not fit to serve requests.
pub fn saved_policy(disk: &dyn Disk, data: &Path) -> Result<Option<Policy>, OfflineError> {
    let contents = match peek(disk, &data.join(saved::FILE)) {
        Err(StoreError { problem: StoreProblem::Io(error), .. }) if error.kind() == ErrorKind::NotFound => {
            return Ok(None);
        }
        peeked => peeked?,
    };
    let catalogue = SavedHistory::read(&contents)?.catalogue;
    let Some(fleet) = catalogue.active(&DocumentPath::fleet()).and_then(SignedDocument::source) else {
        return Ok(None);
    };
    let others = catalogue.all_active().filter(|active| active.path.is_tenant() || active.path.is_plan());
    let loaded = load(&fleet, &others.filter_map(SignedDocument::source).collect::<Vec<_>>());
    Ok(Some(loaded.map_err(|_| OfflineError::InvalidDocuments)?.policy))
}

/// Tries again if the node has written to the file while it was read.
fn peek(disk: &dyn Disk, path: &Path) -> Result<Contents, StoreError> {
    (1..ATTEMPTS_MAX).find_map(|_| Store::peek(disk, path).ok()).map_or_else(|| Store::peek(disk, path), Ok)
}

const ATTEMPTS_MAX: usize = 3;
