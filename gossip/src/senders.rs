//! Tracks which certificates send gossip from which address: the only verified data about identities.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use graticule_gossip_core::{NODES_MAX, NodeName};
use tokio::time::Instant;

/// The certified names that send from each address, and how many messages each has sent in this
/// interval.
#[derive(Debug, Default)]
pub(crate) struct VerifiedSenders {
    by_address: BTreeMap<SocketAddr, Vec<(NodeName, Instant)>>,
    message_counts: BTreeMap<NodeName, u32>,
}

impl VerifiedSenders {
    /// Records a message of `node` from `from`. Returns false if the node exceeds its limit for this
    /// interval.
    pub(crate) fn record_message(&mut self, from: SocketAddr, node: &NodeName, now: Instant) -> bool {
        self.note(from, node, now);
        if let Some(count) = self.message_counts.get_mut(node) {
            *count = count.saturating_add(1);
            return *count <= MESSAGES_PER_INTERVAL_MAX;
        }
        let has_capacity = self.message_counts.len() < NODES_MAX;
        if has_capacity {
            self.message_counts.insert(node.clone(), 1);
        }
        has_capacity
    }

    /// Returns whether only other nodes have recently sent from `address`, so that it is not the address
    /// of `node`.
    pub(crate) fn contradict(&self, node: &str, address: SocketAddr, now: Instant) -> bool {
        let mut lately = self
            .by_address
            .get(&address)
            .into_iter()
            .flatten()
            .filter(|(_, at)| is_recent(*at, now))
            .peekable();
        lately.peek().is_some() && lately.all(|(name, _)| name.as_str() != node)
    }

    /// Resets the message counts, and removes names that have not sent for [`SENDER_LIFETIME`].
    pub(crate) fn begin_interval(&mut self, now: Instant) {
        self.message_counts.clear();
        self.by_address.retain(|_, names| {
            names.retain(|(_, at)| is_recent(*at, now));
            !names.is_empty()
        });
    }

    fn note(&mut self, from: SocketAddr, node: &NodeName, now: Instant) {
        if self.by_address.len() >= NODES_MAX && !self.by_address.contains_key(&from) {
            return;
        }
        let names = self.by_address.entry(from).or_default();
        if let Some((_, at)) = names.iter_mut().find(|(name, _)| name == node) {
            *at = now;
        } else if names.len() < NAMES_PER_ADDRESS_MAX {
            names.push((node.clone(), now));
        }
    }
}

fn is_recent(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) <= SENDER_LIFETIME
}

/// A live peer sends several times a second. After this time, another node may use its address.
const SENDER_LIFETIME: Duration = Duration::from_mins(1);
/// There can be more than one while an address is reassigned.
const NAMES_PER_ADDRESS_MAX: usize = 4;
/// In a fleet of two, a peer sends three: its request, its response to ours, and its reply to our
/// response.
const MESSAGES_PER_INTERVAL_MAX: u32 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> SocketAddr {
        ([203, 0, 113, last], 4400).into()
    }

    fn name(text: &str) -> NodeName {
        text.parse().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn node_cannot_claim_another_name_at_its_own_address() {
        let now = Instant::now();
        let mut senders = VerifiedSenders::default();
        senders.record_message(address(1), &name("mallory"), now);
        assert!(senders.contradict("alice", address(1), now));
        assert!(!senders.contradict("mallory", address(1), now));
        assert!(!senders.contradict("alice", address(2), now), "no node has sent from there");
    }

    #[tokio::test(start_paused = true)]
    async fn address_can_be_reassigned() {
        let then = Instant::now();
        let mut senders = VerifiedSenders::default();
        senders.record_message(address(1), &name("old"), then);
        let now = then + SENDER_LIFETIME + Duration::from_millis(1);
        assert!(!senders.contradict("new", address(1), now));
        senders.begin_interval(now);
        assert!(senders.by_address.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn second_name_at_an_address_does_not_contradict_the_first() {
        let now = Instant::now();
        let mut senders = VerifiedSenders::default();
        senders.record_message(address(1), &name("alice"), now);
        senders.record_message(address(1), &name("mallory"), now);
        assert!(!senders.contradict("alice", address(1), now));
    }

    #[tokio::test(start_paused = true)]
    async fn messages_of_each_node_are_limited_per_interval() {
        let now = Instant::now();
        let mut senders = VerifiedSenders::default();
        let accepted = |senders: &mut VerifiedSenders, node: &str| {
            (0..100).filter(|_| senders.record_message(address(1), &name(node), now)).count()
        };
        assert_eq!(accepted(&mut senders, "loud"), MESSAGES_PER_INTERVAL_MAX as usize);
        assert_eq!(accepted(&mut senders, "other"), MESSAGES_PER_INTERVAL_MAX as usize);
        senders.begin_interval(now);
        assert_eq!(accepted(&mut senders, "loud"), MESSAGES_PER_INTERVAL_MAX as usize);
    }

    #[tokio::test(start_paused = true)]
    async fn tables_are_bounded() {
        let now = Instant::now();
        let mut senders = VerifiedSenders::default();
        for i in 0..NODES_MAX + 100 {
            let from = SocketAddr::new(address(1).ip(), i as u16);
            assert_eq!(senders.record_message(from, &name(&format!("n{i}")), now), i < NODES_MAX);
            senders.record_message(address(2), &name(&format!("n{i}")), now);
        }
        assert_eq!((senders.by_address.len(), senders.message_counts.len()), (NODES_MAX, NODES_MAX));
        assert!(senders.by_address.values().all(|names| names.len() <= NAMES_PER_ADDRESS_MAX));
    }
}
