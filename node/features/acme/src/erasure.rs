//! Deletes the automatic certificates of erased tenants, with their keys and orders.

use std::io;
use std::sync::Arc;

use graticule_node_acme_core::Record;
use graticule_node_data::{DataDirectory, Store, StoreKind};
use graticule_node_state::NodeState;

use super::files;
use super::handle::Acme;

/// Has erasures reach the certificates, also those that remain on a node that no longer has `[acme]`.
pub fn register_erasure(data: &DataDirectory, shared: &Arc<NodeState>, acme: Option<&Arc<Acme>>) {
    let store = data.store(StoreKind::Certificates);
    match acme {
        Some(acme) => store.on_erasure(acme, |acme, store, _| erase(acme, store)),
        None => store.on_erasure(shared, |shared, store, round| async move {
            let own = store.clone();
            round.run(move || erase_unused(&own, &shared)).await?;
            store.flush().await
        }),
    }
}

async fn erase(acme: Arc<Acme>, store: Store) -> io::Result<()> {
    let names = store.run(|store| store.list("")).await?;
    let shared = Arc::clone(&acme.shared);
    let erasing = acme.with(move |state, _| state.erase(&shared.erased_lives(), &names));
    erasing.await.ok_or_else(|| io::Error::other("the thread for certificates has panicked"))?;
    store.flush().await
}

fn erase_unused(store: &Store, shared: &NodeState) -> io::Result<()> {
    let records = files::records(store)?;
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
    files::retain(store, &store.list("")?, records.iter().filter(is_kept));
    Ok(())
}
