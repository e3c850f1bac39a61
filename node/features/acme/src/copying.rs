//! Copies certificates from the peers of this node's region, and from one node of each other region.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::BitXor;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use graticule_gossip_core::NodeName;
use graticule_node_acme_core::{Accounts, Answer, BUCKETS, Call, Leaders};
use graticule_node_control::peers::{Link, Mesh};
use graticule_node_runtime::task::{self, Task};
use tokio::time::{Instant, sleep, timeout};

use super::calls;
use super::handle::{Acme, Renewal};

pub(super) struct Copier {
    acme: Arc<Acme>,
    mesh: Rc<Mesh>,
    /// The sources whose records have been copied at least once.
    copied: RefCell<BTreeSet<NodeName>>,
}

/// The task that copies from each source.
pub(super) type Sources = BTreeMap<NodeName, Task>;

impl Copier {
    pub(super) fn new(acme: Arc<Acme>, mesh: Rc<Mesh>) -> Self {
        Self { acme, mesh, copied: RefCell::default() }
    }

    /// Updates the sources, and returns whether all have been copied from. In a region without a leader, all peers are
    /// sources: certificates must spread while no CA is reachable.
    pub(super) fn retarget(self: &Rc<Self>, sources: &mut Sources, leaders: &Leaders) -> bool {
        let is_source = |link: &Rc<Link>| {
            link.peer.region == self.acme.region
                || leaders.of(&link.peer.region).is_none_or(|leader| *leader == link.peer.node)
        };
        let nodes: BTreeSet<_> = self
            .mesh
            .links()
            .all()
            .into_iter()
            .filter(is_source)
            .map(|link| link.peer.node.clone())
            .collect();
        sources.retain(|node, _| nodes.contains(node));
        self.copied.borrow_mut().retain(|node| nodes.contains(node));
        for node in nodes {
            sources
                .entry(node.clone())
                .or_insert_with(|| task::spawn("certificate copies", Rc::clone(self).follow(node)));
        }
        self.copied.borrow().len() == sources.len()
    }

    /// Sends the requests of operators to the orderers of their hosts.
    pub(super) async fn pass_on_renewals(&self) {
        let mut renewals = self.acme.renewals.lock().await;
        while let Some(Renewal { host, request, accepted }) = renewals.recv().await {
            let call = Call::Renew { host: host.clone(), request };
            if matches!(self.call_orderer(host, call).await, Some(Answer::Done)) {
                // The operator may have stopped waiting.
                let _ = accepted.send(());
            }
        }
    }

    /// Returns the response of the node that orders the certificate of `host`, if there is one and it responds.
    async fn call_orderer(&self, host: String, call: Call) -> Option<Answer> {
        let orderer = self
            .acme
            .with(move |state, _| state.leaders.orderer(state.inventory.hosts().wanted.get(&host)?).cloned())
            .await??;
        if orderer == self.acme.node {
            calls::answer(&self.acme, self.acme.region.clone(), call).await
        } else {
            let link = self.mesh.links().to(&orderer)?;
            let answer = calls::call_peer(&link, &call).await?;
            // The operator must not see the result of an earlier attempt.
            let _ = timeout(DESCRIPTION_INTERVAL, self.copy_records(&link)).await;
            Some(answer)
        }
    }

    async fn follow(self: Rc<Self>, node: NodeName) {
        let mut next_description = Instant::now();
        loop {
            let round = async {
                if *self.acme.shared.readiness.outdated.borrow() {
                    return None;
                }
                let link = self.mesh.links().to(&node)?;
                if self.copy_records(&link).await? || Instant::now() >= next_description {
                    self.copy_description(&link).await?;
                    next_description = Instant::now() + DESCRIPTION_INTERVAL;
                }
                Some(())
            };
            if let Ok(Some(())) = timeout(ROUND_TIMEOUT, round).await {
                self.copied.borrow_mut().insert(node.clone());
            }
            sleep(COMPARISON_INTERVAL).await;
        }
    }

    async fn copy_description(&self, link: &Link) -> Option<()> {
        let Answer::Description { mut addresses, accounts, .. } =
            calls::call_peer(link, &Call::Describe).await?
        else {
            return Some(());
        };
        let peer = link.peer.clone();
        addresses.truncate(ADDRESSES_MAX);
        let adding = self.acme.with(move |state, _| {
            state.addresses.insert(peer.node, addresses);
            for account in accounts.into_iter().take(Accounts::MAX) {
                state.add_account(&peer.region, account);
            }
        });
        adding.await
    }

    /// Returns whether the peer's records have differed.
    async fn copy_records(&self, link: &Link) -> Option<bool> {
        let from = link.peer.region.clone();
        let here = self.acme.region.clone();
        let own = self.acme.with(move |state, _| state.inventory.digests(&from, &here)).await?;
        let others =
            match calls::call_peer(link, &Call::Compare { digest: own.iter().fold(0, u64::bitxor) }).await? {
                Answer::Digests(others) => others,
                Answer::Done | Answer::Disabled => return Some(false),
                _ => return None,
            };
        let differing = (0..BUCKETS).filter(|bucket| own.get(*bucket) != others.get(*bucket));
        let mut copies = stream::iter(differing)
            .map(|bucket| self.copy_bucket(link, bucket))
            .buffer_unordered(FETCHES_MAX);
        while let Some(copied) = copies.next().await {
            copied?;
        }
        Some(true)
    }

    async fn copy_bucket(&self, link: &Link, bucket: usize) -> Option<()> {
        let from = link.peer.region.clone();
        let known = self.acme.with(move |state, _| state.inventory.known(&from, bucket)).await?;
        let mut after = String::new();
        loop {
            let call = Call::Fetch { bucket, known: known.clone(), after };
            let Answer::Records { records, has_more } = calls::call_peer(link, &call).await? else {
                return None;
            };
            let Some(last) = records.last() else { return Some(()) };
            after = last.host.clone();
            let from = link.peer.region.clone();
            let merging = self.acme.with(move |state, _| {
                for record in records {
                    state.merge(&from, record);
                }
                // The last page of a bucket is all that a renewal needs, and a restart must not lose it.
                if !has_more {
                    state.save();
                }
            });
            merging.await?;
            if !has_more {
                return Some(());
            }
        }
    }
}

const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);
const DESCRIPTION_INTERVAL: Duration = Duration::from_secs(10);
const ROUND_TIMEOUT: Duration = Duration::from_mins(2);
const FETCHES_MAX: usize = 8;
const ADDRESSES_MAX: usize = 16;
