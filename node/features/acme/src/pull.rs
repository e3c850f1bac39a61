//! Copies from one peer what this node lacks of a [`CopySet`]: its automatic certificates, or its uploaded ones.

use std::ops::BitXor;

use futures_util::{StreamExt, stream};
use graticule_gossip_core::RegionName;
use graticule_node_acme_core::{Answer, BUCKETS, Call, CopySet, Fetch, Page, UploadAnswer};
use graticule_node_control::peers::Link;

use super::calls::call_peer;

/// The handle of a set on this node, and its messages. The futures return `None` if its thread has failed.
pub(super) trait Replica {
    type Set: CopySet;

    fn compare_call(digest: u64) -> Call;

    fn fetch_call(fetch: Fetch) -> Call;

    fn page_in(answer: Answer) -> Option<Page<<Self::Set as CopySet>::Record>>;

    async fn with_set<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Self::Set) -> T + Send + 'static,
    ) -> Option<T>;

    async fn merge(&self, from: RegionName, page: Page<<Self::Set as CopySet>::Record>) -> Option<()>;
}

/// Returns whether the peer's records have differed; `None` if it does not answer.
pub(super) async fn pull<R: Replica>(replica: &R, link: &Link) -> Option<bool> {
    let from = link.peer.region.clone();
    let own = replica.with_set(move |set| set.cached_digests(&from, &set.here().clone())).await?;
    let others = match call_peer(link, &R::compare_call(own.iter().fold(0, u64::bitxor))).await? {
        Answer::Digests(others) | Answer::Uploads(UploadAnswer::Digests(others)) => others,
        Answer::Done | Answer::Uploads(UploadAnswer::Done) | Answer::Disabled => return Some(false),
        _ => return None,
    };
    let differing = (0..BUCKETS).filter(|bucket| own.get(*bucket) != others.get(*bucket));
    let mut copies = stream::iter(differing)
        .map(|bucket| pull_bucket(replica, link, bucket))
        .buffer_unordered(FETCHES_MAX);
    while let Some(copied) = copies.next().await {
        copied?;
    }
    Some(true)
}

async fn pull_bucket<R: Replica>(replica: &R, link: &Link, bucket: usize) -> Option<()> {
    let from = link.peer.region.clone();
    let known = replica.with_set(move |set| set.known(&from, bucket)).await?;
    let mut next = Some(String::new());
    while let Some(after) = next {
        let call = R::fetch_call(Fetch { bucket, known: known.clone(), after });
        let page = R::page_in(call_peer(link, &call).await?)?;
        let Some(last) = page.records.last() else { break };
        next = page.has_more.then(|| R::Set::key(last).to_owned());
        replica.merge(link.peer.region.clone(), page).await?;
    }
    Some(())
}

const FETCHES_MAX: usize = 8;
