//! Grants leases of budgets while this node leads the history.

use graticule_gossip_core::NodeName;
use graticule_node_core::lease::{Answer, Ask, IncomingAsk};
use tokio::sync::oneshot;

use super::{Driver, DriverParts};

impl Driver {
    pub(super) async fn handle_ask(&mut self, from: NodeName, ask: &Ask, reply: oneshot::Sender<Answer>) {
        if !self.steward.is_reigning() {
            return drop(reply.send(ask.redirect(self.leader().as_ref())));
        }
        let now = self.parts.world.clock.now();
        self.steward.handle_ask(IncomingAsk { from, ask, reply }, &mut self.parts.replica, now);
        // The asks of all nodes can be queued, and together they would delay probes.
        tokio::task::yield_now().await;
    }

    /// Sends the answers that the voters have confirmed. All committed entries must have been applied.
    pub(super) fn send_leases(&mut self) {
        let DriverParts { replica, catalogue, world, .. } = &mut *self.parts;
        for (reply, answer) in self.steward.poll(replica, catalogue.holders(), world.clock.now()) {
            // The node may have stopped waiting.
            let _ = reply.send(answer);
        }
    }
}
