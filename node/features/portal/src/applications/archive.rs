//! What the archive keeps of names. In each region, one node fetches those of a tenant, and offers them to its keepers.

use std::io;
use std::sync::Arc;

use graticule_node_archive::{DataClass, TenantLife};
use graticule_node_control::mirror::{FileId, Mirror, MirroredFiles, MirroredStore};
use graticule_node_control::regional::permits_all_data;
use graticule_node_policy::policy::Digest;
use graticule_node_portal_core::keepers;
use graticule_node_portal_core::names::Names;

use super::store::{Files, NameStore, Owner, with_files};

impl MirroredStore for NameStore {
    const FOLDER: &'static str = "portal";
    const CLASS: DataClass = DataClass::Serving;
    /// A node also drops the files that it has handed over.
    const MIRRORS_DELETIONS: bool = false;
    const CONCURRENT_FILES_MAX: usize = 8;

    fn mirror(&self) -> &Arc<Mirror> {
        &self.mirror
    }

    async fn with_files<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&mut dyn MirroredFiles) -> T + Send + 'static,
    ) -> Option<T> {
        with_files(self, move |files| Ok(job(files))).await
    }
}

impl MirroredFiles for Files<'_> {
    fn digests(&self) -> Vec<(FileId, u64)> {
        let permitted = self.slots.iter().filter(|(owner, _)| self.is_permitted(owner));
        permitted.map(|(owner, slot)| (file_id(owner), slot.digest.prefix())).collect()
    }

    fn wants(&self, id: &FileId) -> bool {
        let NameStore { shared, peers, .. } = self.store;
        let Some(owner) = self.owner_of(id) else { return false };
        let view = Arc::clone(&peers.view.borrow());
        let mut nodes: Vec<_> = view.live_in(&peers.region).collect();
        keepers::rank(owner.tenant.as_str(), &mut nodes, |node| (node.node.as_str(), node.region.as_str()));
        // A node that is joining may not know its neighbours yet.
        !*shared.readiness.joining.borrow() && nodes.first().is_none_or(|first| first.node == peers.node)
    }

    fn export(&self, id: &FileId) -> io::Result<Option<(u64, Vec<u8>)>> {
        let Some(owner) = self.owner_of(id) else { return Ok(None) };
        let bytes = self.bytes(&owner)?.filter(|bytes| Names::decode(bytes).is_ok());
        Ok(bytes.map(|bytes| (Digest::of(&bytes).prefix(), bytes)))
    }

    fn import(&mut self, id: &FileId, contents: &[u8]) -> io::Result<bool> {
        let (Some(owner), Ok(names)) = (self.owner_of(id), Names::decode(contents)) else { return Ok(false) };
        self.merge(&owner, names).map(|()| true)
    }
}

impl Files<'_> {
    fn owner_of(&self, id: &FileId) -> Option<Owner> {
        let TenantLife { id: tenant, life } = id.tenant.clone()?;
        let owner = Owner { tenant, life };
        (id.name == NAME && self.is_permitted(&owner)).then_some(owner)
    }

    fn is_permitted(&self, owner: &Owner) -> bool {
        let policy = &self.store.shared.snapshot().policy;
        owner.find(policy).is_some_and(|tenant| permits_all_data(policy, tenant, &self.store.peers.region))
    }
}

fn file_id(owner: &Owner) -> FileId {
    let tenant = TenantLife { id: owner.tenant.clone(), life: owner.life.clone() };
    FileId { tenant: Some(tenant), name: NAME.to_owned() }
}

const NAME: &str = "names";
