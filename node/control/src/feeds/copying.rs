//! Copies the list of a feed from a peer, for a node that has none from its URL.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_base::backoff::Backoff;
use graticule_node_policy::policy::{Feed, FeedName, FeedStage, NetworkList, parse_feed};
use graticule_node_state::NodeState;
use rand::Rng;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::Feeds;
use super::saved::{Origin, url_tag};
use crate::peer_calls::{Access, CallRouter, PeerCall, Peers};

/// Asks for the networks of a list from an address on. Unlike a position, that stays valid if the list is refreshed.
struct CopyFeed {
    name: FeedName,
    /// The list must be from the URL with this tag.
    url_tag: u64,
    start: IpAddr,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FeedCopy {
    /// Networks, one on each line, and where the next page starts.
    Page {
        fetched_s: u64,
        text: String,
        next: Option<IpAddr>,
    },
    /// The peer has failed to get a list, and serves the feed's tenants nevertheless.
    ServesWithout,
    Missing,
}

impl PeerCall for CopyFeed {
    type Reply = FeedCopy;
    const PREFIX: &'static str = "/peer/feeds/";

    /// Every node may fetch the list itself.
    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        format!("{}/{}/{}", self.name, self.url_tag, self.start)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (name, rest) = arguments.split_once('/')?;
        let (url_tag, start) = rest.split_once('/')?;
        Some(Self { name: name.parse().ok()?, url_tag: url_tag.parse().ok()?, start: start.parse().ok()? })
    }
}

pub(super) fn add_calls(router: &mut CallRouter, shared: &Arc<NodeState>) {
    router.add(shared, async move |shared, call: CopyFeed| Ok(reply(shared, &call)));
}

fn reply(shared: &NodeState, call: &CopyFeed) -> FeedCopy {
    let snapshot = shared.snapshot();
    let status = shared.feeds.load().get(&call.name).cloned().unwrap_or_default();
    let is_asked_for = |feed: &&Feed| feed.name == call.name && url_tag(feed) == call.url_tag;
    let Some(feed) = snapshot.policy.fleet.feeds.iter().find(is_asked_for) else { return FeedCopy::Missing };
    match snapshot.feeds.get(&call.name).zip(status.fetched_s) {
        Some((list, fetched_s)) if snapshot.feeds.is_current(feed) => page(list, call.start, fetched_s),
        _ if status.error.is_some() && snapshot.feeds.stage == FeedStage::Running => FeedCopy::ServesWithout,
        _ => FeedCopy::Missing,
    }
}

fn page(list: &NetworkList, start: IpAddr, fetched_s: u64) -> FeedCopy {
    let mut networks = list.networks_from(start);
    let lines: Vec<_> =
        networks.by_ref().take(PAGE_NETWORKS_MAX).map(|network| format!("{network}\n")).collect();
    FeedCopy::Page { fetched_s, text: lines.concat(), next: networks.next().map(|network| network.addr()) }
}

impl Feeds {
    /// Asks a few peers at a time, until the node has a list from them or from the feed's server.
    pub(super) async fn copy_while_missing(&self, feed: &Feed, peers: &Peers) {
        let mut backoff = Backoff::new(STARTING_INTERVAL, INTERVAL_MAX);
        while self.lacks(feed) {
            let mut is_served_without = false;
            for node in self.candidates(peers) {
                is_served_without |=
                    matches!(self.copy(feed, peers, &node).await, Some(FeedCopy::ServesWithout));
                if !self.lacks(feed) {
                    return;
                }
            }
            if is_served_without {
                self.change_status(&feed.name, |status| status.is_lacked_by_fleet = status.error.is_some());
                self.shared.republish();
            }
            let is_starting = self.shared.snapshot().feeds.stage == FeedStage::Starting;
            sleep(if is_starting { STARTING_INTERVAL } else { backoff.next_delay() }).await;
        }
    }

    fn lacks(&self, feed: &Feed) -> bool {
        !self.shared.snapshot().feeds.is_current(feed)
    }

    /// Draws some live peers, and returns those of this region first.
    fn candidates(&self, peers: &Peers) -> Vec<NodeName> {
        let view = Arc::clone(&peers.view.borrow());
        let mut drawn: Vec<_> = view.live().filter(|peer| peer.node != peers.node).collect();
        let mut random = self.world.random.generator();
        drawn.sort_by_cached_key(|_| random.next_u32());
        drawn.truncate(CANDIDATES_MAX);
        drawn.sort_by_key(|peer| peer.region != peers.region);
        drawn.into_iter().map(|peer| peer.node.clone()).collect()
    }

    /// Puts the list of a peer in force. Returns what the peer has replied instead of a page, if anything.
    async fn copy(&self, feed: &Feed, peers: &Peers, node: &NodeName) -> Option<FeedCopy> {
        let mut call =
            CopyFeed { name: feed.name.clone(), url_tag: url_tag(feed), start: Ipv4Addr::UNSPECIFIED.into() };
        let mut pages = Vec::new();
        let mut length = 0;
        let origin = loop {
            let reply = peers.ask(node, &call, None).await.ok()?;
            let FeedCopy::Page { fetched_s, text, next } = reply else { return Some(reply) };
            length += text.len();
            if text.is_empty() || length > Feed::BYTES_MAX {
                return None;
            }
            pages.push(text);
            let Some(next) = next else { break Origin::new(feed, fetched_s) };
            call.start = next;
        };
        let saved = self.saved.clone();
        let name = feed.name.clone();
        let parsing = self.in_background(move || {
            let text = pages.concat().into_bytes();
            parse_feed(&text).inspect(|_| saved.save(&name, origin, &text))
        });
        let list = parsing.await.ok()?.ok()?;
        // The node's own fetch may have been faster.
        if self.lacks(feed) {
            tracing::info!(feed = %feed.name, %node, networks = list.count(), "feed copied from a peer");
            self.publish(feed, Arc::new(list), origin).await;
        }
        None
    }
}

/// Few enough to be written and read on the control runtime.
const PAGE_NETWORKS_MAX: usize = 4_096;
const CANDIDATES_MAX: usize = 4;
const STARTING_INTERVAL: Duration = Duration::from_millis(500);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_add_up_to_the_list() {
        let hosts =
            (0..=PAGE_NETWORKS_MAX as u32).map(|number| format!("{}/32\n", Ipv4Addr::from_bits(number)));
        let whole = hosts.chain(["2001:db8::/32\n".to_owned()]).collect::<Vec<_>>().concat();
        let list = parse_feed(whole.as_bytes()).unwrap();
        let mut pages = Vec::new();
        let mut cursor = Some(IpAddr::from(Ipv4Addr::UNSPECIFIED));
        while let Some(start) = cursor {
            let FeedCopy::Page { text, next, .. } = page(&list, start, 0) else { panic!("no page") };
            pages.push(text);
            cursor = next;
        }
        assert_eq!((pages.len(), pages.concat()), (2, whole));
    }
}
