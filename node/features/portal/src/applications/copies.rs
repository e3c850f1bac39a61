//! Copies names between nodes: to their keepers after a write or a move, and from them for a page.
//!
//! Names travel only in responses. A node offers a digest, and the other fetches the file if its own documents permit its
//! region. The first one responds only if its documents permit the region in the certificate of that node too.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use graticule_gossip_core::NodeName;
use graticule_node_base::text::from_hex;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_policy::policy::Digest;
use graticule_node_portal_core::names::Names;
use tokio::time::{Instant, sleep, timeout};

use super::placement::{Candidates, Placement, Receipts, Role};
use super::store::{self, Owner, with_files};
use crate::regional::{regional_path, split_regional};
use crate::{AdminState, remote};

/// Returns the names that this node and the tenant's keepers have, and the nodes that have not told theirs.
pub(super) async fn collect(state: &Arc<AdminState>, owner: &Owner) -> Option<(Names, BTreeSet<String>)> {
    let mut missing = BTreeSet::new();
    let wanted = owner.clone();
    let own =
        with_files(state, move |files| Ok(files.bytes(&wanted)?.map(|bytes| (Digest::of(&bytes), bytes))))
            .await;
    missing.extend(own.is_none().then(|| state.node.to_string()));
    let (digest, own) = own.flatten().unzip();

    let nodes =
        candidates(state, owner).map(|found| [found.keepers, found.spares].concat()).unwrap_or_default();
    let fetching = nodes.iter().map(|node| timeout(PAGE_WAIT_MAX, fetch(state, node, owner, digest)));
    let answers = join_all(fetching).await;
    let mut copies: Vec<_> = own.map(|bytes| (state.node.clone(), Bytes::from(bytes))).into_iter().collect();
    for (node, answer) in nodes.into_iter().zip(answers) {
        match answer {
            Ok(Fetched::Other(bytes)) => copies.push((node, bytes)),
            Ok(Fetched::Nothing) => {}
            Ok(Fetched::Failed) | Err(_) => missing.extend([node.to_string()]),
        }
    }
    let merging = state.background.run(move || {
        let mut names = Names::default();
        copies.dedup_by(|one, other| one.1 == other.1);
        for (node, bytes) in copies {
            match Names::decode(&bytes) {
                Ok(copy) => names.merge(copy),
                Err(_) => missing.extend([node.to_string()]),
            }
        }
        (names, missing)
    });
    merging.await
}

/// Saves records here and at other nodes. Returns the keepers that have failed, if there are too few copies for that
/// reason; `None` if this node cannot save them.
pub(super) async fn save(state: &Arc<AdminState>, owner: &Owner, names: Names) -> Option<Vec<String>> {
    let owner = owner.clone();
    let saving = with_files(state, move |files| {
        files.merge(&owner, names)?;
        let view = Arc::clone(&files.state.view.borrow());
        Ok(files.placement(&owner, &files.state.shared.snapshot().policy, &view))
    });
    let placement = saving.await??;
    let receipts = offer_to_keepers(state, &placement).await;
    let lacking =
        if placement.candidates.is_enough(receipts.saved) { Vec::new() } else { receipts.failed_keepers };
    Some(lacking.iter().map(ToString::to_string).collect())
}

/// Keeps each file at its keepers, and only there, until the future is dropped. It does nothing before there is a file.
pub(crate) async fn keep(state: &Arc<AdminState>) {
    let own = Arc::clone(state);
    if state.background.run(move || store::is_empty(&own)).await == Some(true) {
        state.portal_names.first_use.notified().await;
    }
    let mut seen_policy = Weak::new();
    let mut seen_view = Weak::new();
    let mut retry = None;
    let mut retry_pause = PAUSE_MIN;
    loop {
        sleep(PAUSE_MIN).await;
        let policy = Arc::downgrade(&state.shared.snapshot().policy);
        let view = Arc::downgrade(&state.view.borrow());
        let is_same = policy.ptr_eq(&seen_policy) && view.ptr_eq(&seen_view);
        let is_due = retry.is_some_and(|retry| Instant::now() >= retry);
        if is_outdated(state)
            || !state.portal_names.has_changed.swap(false, Ordering::Relaxed) && is_same && !is_due
        {
            continue;
        }
        seen_policy = policy;
        seen_view = view;
        let began = Instant::now();
        let unsettled = with_files(state, |files| Ok(files.unsettled())).await;
        let search_time = began.elapsed();
        if unsettled.as_ref().is_some_and(Vec::is_empty) {
            retry = None;
            retry_pause = PAUSE_MIN;
        } else {
            let has_progress = settle_all(state, unsettled.unwrap_or_default()).await;
            retry_pause = if has_progress || !is_same { PAUSE_MIN } else { PAUSE_MAX.min(2 * retry_pause) };
            retry = Some(Instant::now() + retry_pause);
        }
        sleep(PAUSE_MAX.min(search_time * PAUSE_FACTOR)).await;
    }
}

/// Responds if the call of another node is about names. It needs no token.
pub(crate) async fn answer_peer(state: &Arc<AdminState>, path: &str) -> Option<AdminAnswer> {
    let answer = if let Some(offer) = path.strip_prefix(OFFER_PATH) {
        Box::pin(accept(state, offer)).await.map(|()| Bytes::new())
    } else {
        let (tenant, rest) = split_regional(path)?;
        let (life, digest) = rest.strip_prefix(FETCH_PATH)?.split_once('/')?;
        let owner = Owner { tenant, life: life.parse().ok()? };
        Box::pin(tell(state, owner, from_hex(digest).map(Digest))).await
    };
    Some(answer.map_or(AdminAnswer { status: REFUSED, body: Bytes::new() }, |body| AdminAnswer {
        status: DONE,
        body,
    }))
}

/// Returns whether a call of another node offers names. It reveals none, so it may be forwarded for anyone.
pub(crate) fn is_offer(path: &str) -> bool {
    path.starts_with(OFFER_PATH)
}

/// What a node says when it is asked for its file.
enum Fetched {
    /// It has none, or the same.
    Nothing,
    Other(Bytes),
    Failed,
}

async fn fetch(state: &AdminState, node: &NodeName, owner: &Owner, own: Option<Digest>) -> Fetched {
    let digest = own.map(|digest| digest.to_string()).unwrap_or_default();
    let path = regional_path(&owner.tenant, &format!("{FETCH_PATH}{}/{digest}", owner.life));
    match remote::ask(state, node, AdminCall { path, token: None }).await {
        Ok(AdminAnswer { status: DONE, body }) if body.is_empty() => Fetched::Nothing,
        Ok(AdminAnswer { status: DONE, body }) => Fetched::Other(body),
        _ => Fetched::Failed,
    }
}

/// Returns this node's file, unless the peer has the same. The peer's region was checked by the rules of the tenant in
/// force, which say nothing about another life.
async fn tell(state: &Arc<AdminState>, owner: Owner, known: Option<Digest>) -> Option<Bytes> {
    candidates(state, &owner).filter(|_| !is_outdated(state))?;
    let reading =
        with_files(
            state,
            move |files| if files.digest(&owner) == known { Ok(None) } else { files.bytes(&owner) },
        );
    Some(reading.await?.unwrap_or_default().into())
}

/// Returns whether any file has been settled.
async fn settle_all(state: &Arc<AdminState>, placements: Vec<Placement>) -> bool {
    let settle = |placement: Placement| async move {
        let receipts = offer_to_keepers(state, &placement).await;
        let now = Instant::now();
        with_files(state, move |files| files.settle(&placement, &receipts, now)).await == Some(true)
    };
    let settled: Vec<_> =
        stream::iter(placements).map(settle).buffer_unordered(CONCURRENT_FILES_MAX).collect().await;
    settled.contains(&true)
}

/// Offers a file to all its keepers, and then to other nodes until there are enough copies.
async fn offer_to_keepers(state: &AdminState, placement: &Placement) -> Receipts {
    let candidates = &placement.candidates;
    let answers = join_all(candidates.keepers.iter().map(|keeper| offer(state, keeper, placement))).await;
    let mut receipts = Receipts::default();
    for (keeper, is_saved) in candidates.keepers.iter().zip(answers) {
        if is_saved {
            receipts.saved += 1;
        } else {
            receipts.failed_keepers.push(keeper.clone());
        }
    }
    for spare in &candidates.spares {
        if !candidates.is_enough(receipts.saved) && offer(state, spare, placement).await {
            receipts.saved += 1;
        }
    }
    receipts
}

/// Returns whether the node has saved all records of the file.
async fn offer(state: &AdminState, node: &NodeName, placement: &Placement) -> bool {
    let Placement { owner: Owner { tenant, life }, digest, .. } = placement;
    let path = format!("{OFFER_PATH}{tenant}/{life}/{digest}/{}", state.node);
    remote::ask(state, node, AdminCall { path, token: None }).await.is_ok_and(|answer| answer.status == DONE)
}

/// Fetches and saves what a node offers. Returns `None` if this node may not have it, or fails to save it.
async fn accept(state: &Arc<AdminState>, offer: &str) -> Option<()> {
    let [tenant, life, digest, node] = <[&str; 4]>::try_from(offer.split('/').collect::<Vec<_>>()).ok()?;
    let owner = Owner { tenant: tenant.parse().ok()?, life: life.parse().ok()? };
    let offered = Digest(from_hex(digest)?);
    let node: NodeName = node.parse().ok()?;
    candidates(state, &owner).filter(|found| found.role != Role::Forbidden && !is_outdated(state))?;
    let pinned = owner.clone();
    let own = with_files(state, move |files| Ok(files.pin(&pinned))).await?;
    if own == Some(offered) {
        return Some(());
    }
    match fetch(state, &node, &owner, own).await {
        Fetched::Nothing => Some(()),
        Fetched::Failed => None,
        Fetched::Other(bytes) => {
            let merging = with_files(state, move |files| {
                let names =
                    Names::decode(&bytes).map_err(|error| owner.invalid(format!("{error} at `{node}`")))?;
                files.merge(&owner, names)
            });
            merging.await
        }
    }
}

fn candidates(state: &AdminState, owner: &Owner) -> Option<Candidates> {
    let view = Arc::clone(&state.view.borrow());
    Candidates::of(state, &state.shared.snapshot().policy, &view, owner)
}

/// The documents on the disk of a node that has just started may permit other regions than the current ones.
fn is_outdated(state: &AdminState) -> bool {
    *state.shared.readiness.outdated.borrow()
}

/// The path of an offer, which the tenant, the life, the digest and the offering node follow.
const OFFER_PATH: &str = "/v1/portal-names/";
/// The part of a regional path that the life and the digest of the asking node's file follow.
const FETCH_PATH: &str = "names/";
const DONE: u16 = 200;
const REFUSED: u16 = 503;

/// How long a page waits for the names of another node.
const PAGE_WAIT_MAX: Duration = Duration::from_secs(2);
const CONCURRENT_FILES_MAX: usize = 8;
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The pause after a search for unsettled files, relative to its duration.
const PAUSE_FACTOR: u32 = 10;
