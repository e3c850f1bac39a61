//! Carries asks for leases to the leader, and its answers back.

use std::sync::atomic::Ordering;

use graticule_gossip_core::{Announcement, NodeName};
use graticule_node_base::BodyError;
use graticule_node_consensus::lease::{Answer, Ask};
use graticule_node_mesh::framing::StreamKind;
use graticule_node_routing::budget::Census;
use quinn::{RecvStream, SendStream};

use super::Mesh;
use super::streams::{exchange, read_all};

impl Mesh {
    /// Returns into how many equal shares a quota is divided: one for each live node that is not draining, or
    /// for each holder in the log. A node that is cut off sees fewer live nodes, but no change of the log.
    pub(crate) fn equal_shares(&self) -> u32 {
        let holders = self.history.as_ref().map_or(0, |history| history.state().catalogue.holders().len());
        self.view.borrow().live().filter(|node| !node.draining).count().max(holders) as u32
    }

    /// Returns into how many equal shares a strict budget is divided without a history. No leases follow the clients
    /// of a cordoned node then, so the other nodes get its share.
    pub(crate) fn rate_shares(&self) -> u32 {
        let cordons = self.cordons.current();
        let view = self.view.borrow();
        view.live().filter(|node| !node.draining && !cordons.covers(&node.node, &node.region)).count() as u32
    }

    /// Returns the regions of the `selected` live nodes that are not draining.
    pub(super) fn census(&self, selected: impl Fn(&Announcement) -> bool) -> Census {
        let snapshot = self.shared.snapshot();
        let view = self.view.borrow();
        let nodes = view.live().filter(|node| !node.draining && selected(node));
        nodes.filter_map(|node| snapshot.policy.fleet.region_by_name(&node.region)).collect()
    }

    /// Sends an ask to a node, which may be this one. Returns `None` if there is no answer.
    pub(crate) async fn ask_for_leases(&self, node: &NodeName, ask: Ask) -> Option<Answer> {
        if *node == self.shared.snapshot().here.node {
            return self.history.as_ref()?.ask_for_leases(node.clone(), ask).await;
        }
        let link = self.links.to(node)?;
        let ask = ask.encode();
        let counters = &self.shared.leases;
        counters.asks.fetch_add(1, Ordering::Relaxed);
        let answer =
            exchange(&link.connection, StreamKind::Lease, &ask, Ask::BYTES_MAX).await.and_then(|answer| {
                counters.bytes.fetch_add((ask.len() + answer.len()) as u64, Ordering::Relaxed);
                Ok(Answer::decode(&answer)?)
            });
        answer.inspect_err(|error| tracing::debug!(%node, %error, "cannot ask for leases")).ok()
    }

    /// Answers the ask of the node whose certificate names it `from`.
    pub(super) async fn answer_ask(
        &self,
        from: &NodeName,
        mut sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let history = self.history.as_ref().ok_or("this node takes no part in the history")?;
        let ask = Ask::decode(&read_all(&mut receiver, Ask::BYTES_MAX).await?)?;
        let answer = history.ask_for_leases(from.clone(), ask).await.ok_or("the ask was dropped")?;
        sender.write_chunk(answer.encode().into()).await?;
        Ok(sender.finish()?)
    }
}
