//! Deletes the automatic certificates of erased tenants, with their keys and orders.

use std::io;
use std::path::Path;
use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_acme_core::Record;
use graticule_node_runtime::world::Disk;
use graticule_node_state::NodeState;

use super::files::Files;
use super::handle::Acme;

impl Acme {
    /// Returns when no file has a record of an erased tenant.
    pub async fn erase(self: &Arc<Self>) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let erasing = self.with(move |state, _| state.erase(&shared.erased_lives()));
        erasing.await.unwrap_or_else(|| Err(io::Error::other("the thread for certificates has panicked")))
    }
}

/// Like [`Acme::erase`], for the files that remain on a node that no longer has `[acme]`. Blocks.
pub fn erase_unused(
    disk: Arc<dyn Disk>,
    data: &Path,
    region: RegionName,
    shared: &NodeState,
) -> io::Result<()> {
    let files = Files::new(disk, data, region);
    let records = files.records().map_err(io::Error::other)?;
    let erased = shared.erased_lives();
    let policy = Arc::clone(&shared.snapshot().policy);
    let is_kept = |record: &&Record| {
        let has_owner = !record.may_belong_to(|_, _| false);
        if has_owner {
            !record.may_belong_to(|id, life| erased.covers(id, life))
        } else {
            policy.claims.owner_of_host(&record.host).is_some()
        }
    };
    files.retain(records.iter().filter(is_kept).map(|record| &record.host))
}
