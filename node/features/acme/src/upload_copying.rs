//! Keeps a node's uploaded certificates in line with its documents, the time and its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::BitXor;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_acme_core::{Answer, BUCKETS, Call, UploadAnswer, UploadCall};
use graticule_node_control::peers::{Link, Mesh};
use graticule_node_mesh::framing::ProtocolVersion;
use graticule_node_runtime::task::{self, Task};
use graticule_node_tls::identity::protocol_version;
use tokio::time::{sleep, timeout};

use super::calls::call_peer;
use super::uploads::Uploads;

/// Waits until the node has an upload or hears of one. Then it copies from all peers, until the future is dropped.
pub async fn copy_uploads(uploads: Arc<Uploads>, mesh: Rc<Mesh>) {
    let _ = uploads.is_used.subscribe().wait_for(|is_used| *is_used).await;
    let mut snapshots = uploads.shared.published();
    let mut peers = BTreeMap::<NodeName, Task>::new();
    loop {
        let (current, older): (Vec<_>, Vec<_>) = mesh
            .links()
            .all()
            .into_iter()
            .partition(|link| protocol_version(&link.connection) >= ProtocolVersion::V5);
        uploads.has_older_peer.store(!older.is_empty(), Ordering::Relaxed);
        let nodes: BTreeSet<_> = current.iter().map(|link| link.peer.node.clone()).collect();
        peers.retain(|node, _| nodes.contains(node));
        uploads.hints.send_if_modified(|hints| {
            hints.retain(|node, _| nodes.contains(node));
            false
        });
        for node in nodes {
            peers.entry(node).or_insert_with_key(|node| {
                task::spawn("upload copies", follow(Arc::clone(&uploads), Rc::clone(&mesh), node.clone()))
            });
        }
        let applied = Arc::downgrade(&uploads.shared.snapshot().policy);
        // This applies new documents and the time.
        uploads.with(|_, _| ()).await;
        let is_new =
            |_: &u64| !std::ptr::eq(applied.as_ptr(), Arc::as_ptr(&uploads.shared.snapshot().policy));
        let _ = timeout(STEP_INTERVAL, snapshots.wait_for(is_new)).await;
    }
}

/// Tells a peer of this node's changes, and copies its own.
async fn follow(uploads: Arc<Uploads>, mesh: Rc<Mesh>, node: NodeName) {
    let mut revisions = uploads.revision.subscribe();
    let mut hints = uploads.hints.subscribe();
    let mut told = None;
    loop {
        let revision = *revisions.borrow_and_update();
        let hint = hints.borrow().get(&node).copied();
        let is_outdated = *uploads.shared.readiness.outdated.borrow();
        if !is_outdated && let Some(link) = mesh.links().to(&node) {
            if told != Some(revision) && call(&link, UploadCall::Changed).await.is_some() {
                told = Some(revision);
            }
            let _ = timeout(ROUND_TIMEOUT, copy(&uploads, &link)).await;
        }
        sleep(PAUSE_MIN).await;
        tokio::select! {
            biased;
            _ = revisions.changed() => {}
            _ = hints.wait_for(|hints| hints.get(&node).copied() != hint) => {}
            () = sleep(COMPARISON_INTERVAL) => {}
        }
    }
}

/// Ends early if the peer does not answer.
async fn copy(uploads: &Arc<Uploads>, link: &Link) -> Option<()> {
    let from = link.peer.region.clone();
    let here = uploads.region.clone();
    let own = uploads.with(move |state, _| state.store.digests(&from, &here)).await?;
    let digest = own.iter().fold(0, u64::bitxor);
    let UploadAnswer::Digests(others) = call(link, UploadCall::Compare { digest }).await? else {
        return Some(());
    };
    for bucket in (0..BUCKETS).filter(|bucket| own.get(*bucket) != others.get(*bucket)) {
        let from = link.peer.region.clone();
        let known = uploads.with(move |state, _| state.store.known(&from, bucket)).await?;
        let mut next = Some(String::new());
        while let Some(after) = next {
            let answer = call(link, UploadCall::Fetch { bucket, known: known.clone(), after }).await?;
            let UploadAnswer::Uploads { uploads: page, has_more } = answer else { return None };
            next = if has_more { page.last().map(|last| last.tenant.clone()) } else { None };
            let from = link.peer.region.clone();
            let merging = uploads.with(move |state, now| {
                for upload in page {
                    state.merge(&from, upload, now);
                }
            });
            merging.await?;
        }
    }
    Some(())
}

async fn call(link: &Link, call: UploadCall) -> Option<UploadAnswer> {
    match call_peer(link, &Call::Uploads(call)).await? {
        Answer::Uploads(answer) => Some(answer),
        _ => None,
    }
}

const STEP_INTERVAL: Duration = Duration::from_millis(500);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const COMPARISON_INTERVAL: Duration = Duration::from_secs(2);
const ROUND_TIMEOUT: Duration = Duration::from_mins(2);
