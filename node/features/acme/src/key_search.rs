//! Asks the receiving regions for the uploaded keys that this node lacks, to find those that no node has.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_acme_core::{Answer, Call, KeyAbsence, Regions, UploadAnswer, UploadCall, UploadId};
use graticule_node_control::peers::{Link, Mesh};
use tokio::time::{Instant, sleep};

use super::calls::{call_peer, peers};
use super::uploads::Uploads;

struct SoughtKey {
    id: UploadId,
    regions: Regions,
    absence: KeyAbsence,
}

/// Runs until the future is dropped.
pub(super) async fn run(uploads: &Arc<Uploads>, mesh: &Mesh) {
    let started = Instant::now();
    let mut moved = BTreeSet::new();
    loop {
        let batches = sought_keys(uploads, moved).await.unwrap_or_default();
        let pause = INTERVAL_PER_BATCH * batches.len().max(1) as u32;
        let mut missing: Vec<Vec<SoughtKey>> = Vec::new();
        if batches.iter().flatten().any(|key| key.regions.is_empty()) {
            for link in peers(mesh) {
                Box::pin(find_written_off(uploads, &link)).await;
            }
        }
        for mut batch in batches {
            for link in peers(mesh) {
                ask(&link, &mut batch).await;
                tokio::task::yield_now().await;
            }
            missing.push(batch);
        }
        let unseen = missing.iter().flatten().filter(|key| key.absence == KeyAbsence::Moved);
        moved = unseen.map(|key| key.id.clone()).collect();
        let now = started.elapsed();
        let noting = uploads.with(move |state, _| {
            state
                .handle_search(missing.into_iter().flatten().map(|key| (key.id, key.absence)).collect(), now);
        });
        noting.await;
        sleep(pause).await;
    }
}

/// Returns them in batches that fit into a call. `moved` are those that no search has found since their tenants moved.
async fn sought_keys(uploads: &Arc<Uploads>, mut moved: BTreeSet<UploadId>) -> Option<Vec<Vec<SoughtKey>>> {
    let own = Arc::clone(uploads);
    let listing = uploads.with(move |state, _| {
        moved.extend(state.store.take_moved());
        let store = &state.store;
        let sought =
            store.all().filter(|upload| upload.lacks_key() && !own.awaits(store.policy(), &upload.tenant));
        let mut keys = sought.map(|upload| {
            let id = upload.id();
            let absence = if moved.contains(&id) {
                KeyAbsence::Moved
            } else if upload.regions.contains(store.region()) {
                KeyAbsence::Lacking
            } else {
                KeyAbsence::Unreachable
            };
            SoughtKey { id, regions: upload.regions.clone(), absence }
        });
        let batches = std::iter::repeat_with(|| keys.by_ref().take(BATCH_KEYS_MAX).collect::<Vec<_>>());
        batches.take_while(|batch| !batch.is_empty()).collect()
    });
    listing.await
}

/// A node that has tried a move takes the key for deleted, but after a rollback the old regions still have it.
async fn find_written_off(uploads: &Arc<Uploads>, link: &Link) -> Option<()> {
    let region = link.peer.region.clone();
    let listing = uploads
        .with(move |state, _| state.store.written_off(&region).take(BATCH_KEYS_MAX).collect::<Vec<_>>());
    let ids = listing.await.filter(|ids| !ids.is_empty())?;
    let answer = call_peer(link, &Call::Uploads(UploadCall::FindKeys(ids.clone()))).await?;
    let Answer::Uploads(UploadAnswer::Lacking(lacking)) = answer else { return None };
    let region = link.peer.region.clone();
    let noting = uploads.with(move |state, _| {
        for id in ids.iter().filter(|id| !lacking.contains(id)) {
            state.store.handle_found(id, &region);
        }
    });
    noting.await
}

/// Removes the keys that a peer has.
async fn ask(link: &Link, keys: &mut Vec<SoughtKey>) {
    let is_asked = |key: &SoughtKey| key.regions.contains(&link.peer.region);
    let ids: Vec<_> = keys.iter().filter(|key| is_asked(key)).map(|key| key.id.clone()).collect();
    if ids.is_empty() {
        return;
    }
    let lacking = match call_peer(link, &Call::Uploads(UploadCall::FindKeys(ids))).await {
        Some(Answer::Uploads(UploadAnswer::Lacking(ids))) => ids,
        Some(_) => return,
        // A node that does not answer may have them all.
        None => BTreeSet::new(),
    };
    keys.retain(|key| !is_asked(key) || lacking.contains(&key.id));
    for key in keys.iter_mut().filter(|key| is_asked(key) && key.absence == KeyAbsence::Unreachable) {
        key.absence = KeyAbsence::Lacking;
    }
}

const INTERVAL_PER_BATCH: Duration = Duration::from_secs(3);
const BATCH_KEYS_MAX: usize = 1_024;
