//! Compares this node's roster of members with each peer's in turn, and merges theirs if it differs. So a node that is new or
//! was down learns of members that are lost, have left or were forgotten, which gossip reports only briefly.

use std::rc::Rc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_base::BodyError;
use graticule_node_mesh::framing::StreamKind;
use graticule_node_mesh::roster::Roster;
use quinn::{RecvStream, SendStream};
use tokio::time::sleep;

use super::streams::{exchange, read_all};
use super::{Link, Mesh};

impl Mesh {
    /// Runs until the future is dropped.
    pub(super) async fn compare_rosters(self: Rc<Self>) {
        let mut last = self.shared.snapshot().here.node.clone();
        loop {
            let Some(link) = self.link_after(&last) else {
                sleep(LINK_POLL_INTERVAL).await;
                continue;
            };
            last = link.peer.node.clone();
            if let Err(error) = self.copy_roster(link).await {
                tracing::debug!(node = %last, %error, "cannot compare rosters");
            }
            sleep(COMPARISON_INTERVAL).await;
        }
    }

    /// Returns the tunnel to the next live peer in the order of names, or to the first one.
    fn link_after(&self, node: &NodeName) -> Option<Rc<Link>> {
        let view = self.view.borrow();
        let later = view.live().skip_while(|peer| peer.node <= *node);
        later.chain(view.live()).find_map(|peer| self.links.to(&peer.node))
    }

    async fn copy_roster(&self, link: Rc<Link>) -> Result<(), BodyError> {
        let mesh = self.members.mesh();
        let digest = self.members.roster().digest(mesh);
        let answer = exchange(&link.connection, StreamKind::Roster, &digest, Roster::BYTES_MAX).await?;
        if !answer.is_empty() {
            self.members.merge(&Roster::parse(std::str::from_utf8(&answer)?, mesh)?);
        }
        Ok(())
    }

    pub(super) async fn answer_about_roster(
        &self,
        mut sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let theirs = read_all(&mut receiver, DIGEST_BYTES_MAX).await?;
        let mesh = self.members.mesh();
        let roster = self.members.roster();
        if !theirs.starts_with(&roster.digest(mesh)) {
            sender.write_chunk(roster.text(mesh).into()).await?;
        }
        Ok(sender.finish()?)
    }
}

const COMPARISON_INTERVAL: Duration = Duration::from_secs(2);
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Leaves room for what later releases may append.
const DIGEST_BYTES_MAX: usize = 256;
