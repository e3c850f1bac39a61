//! Removes the uploaded descriptions that no document names any more.
//!
//! This is a change of its own, so the removal of a tenant or an API stays small and needs no stages, and a rollback
//! finds the file. Every node that can sign does it; the leader accepts the first.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_control::history::HistoryHandle;
use graticule_node_policy::policy::TenantId;
use tokio::time::sleep;

use crate::{TenantApiState, rollouts};

/// Removes unused descriptions as the history changes, until the future is dropped.
pub(super) async fn watch(state: &TenantApiState, history: &HistoryHandle) {
    loop {
        let presentation = history.state().presentation;
        let is_decided = remove(state, history, None).await;
        sleep(PAUSE).await;
        if is_decided {
            history.until(|known| known.presentation != presentation).await;
        }
    }
}

/// Removes the unused descriptions of a tenant that is about to be erased. The erasure names any that remain.
pub(super) async fn remove_of(state: &TenantApiState, history: &HistoryHandle, tenant: &TenantId) {
    let has_uploads = || !history.state().catalogue.uploads(tenant).is_empty();
    // Another node may be removing them at the same time.
    for _ in 0..2 {
        if has_uploads() && history.confirmed_state().await.is_ok() {
            remove(state, history, Some(tenant.clone())).await;
        }
    }
}

/// Returns `false` if the leader could not be asked.
async fn remove(state: &TenantApiState, history: &HistoryHandle, tenant: Option<TenantId>) -> bool {
    let Some(publisher) = &state.publisher else { return true };
    let signer = Arc::clone(&publisher.signer);
    let known = history.state();
    let mesh = state.shared.snapshot().policy.fleet.mesh.clone();
    let drafting = state.background.run(move || signer.remove_unused_uploads(&known, &mesh, tenant.as_ref()));
    let Ok(Some(change)) = drafting.await else { return true };
    match publisher.batches.submit(change).await {
        Ok(index) => {
            rollouts::until_applied(history, index).await;
            true
        }
        Err(error) => error.is_rejection(),
    }
}

const PAUSE: Duration = Duration::from_secs(2);
