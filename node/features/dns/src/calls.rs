//! Makes and answers calls about the zone: the public addresses of nodes, and the challenges of DNS-01.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_base::BodyError;
use graticule_node_control::peers::streams::{exchange, read_all};
use graticule_node_control::peers::{Link, Mesh};
use graticule_node_dns_core::{Answer, Authority, Call, Description, RegionKey};
use graticule_node_mesh::framing::{ProtocolVersion, StreamKind};
use graticule_node_tls::identity::protocol_version;
use quinn::{RecvStream, SendStream};

/// What changes in the descriptions of nodes while their processes run.
#[derive(Debug, Default)]
pub(crate) struct Descriptions {
    /// The regions that this node cannot reach.
    pub(crate) unreached: RefCell<Vec<RegionKey>>,
    /// The longest `unconfirmed_max` that has passed at this node.
    pub(crate) expired_limit_ms: Cell<Option<u64>>,
    /// The peers that have said in the last moment that their descriptions have changed.
    pub(crate) outdated: RefCell<BTreeSet<NodeName>>,
}

impl Mesh {
    pub(super) async fn serve_dns_call(
        &self,
        link: &Link,
        mut sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let call = serde_json::from_slice(&read_all(&mut receiver, Call::BYTES_MAX).await?)?;
        let answer = if let Call::Changed = call {
            if self.shared.snapshot().policy.fleet.dns.is_some() {
                self.descriptions.outdated.borrow_mut().insert(link.peer.node.clone());
            }
            Answer::Done
        } else {
            self.answer_about_dns(&link.peer.region, &call)
        };
        sender.write_chunk(serde_json::to_vec(&answer)?.into()).await?;
        Ok(sender.finish()?)
    }

    pub(crate) fn description(&self) -> Description {
        Description {
            addresses: self.settings.public.clone(),
            has_joined: !*self.shared.readiness.joining.borrow(),
            unreached: self.descriptions.unreached.borrow().clone(),
            expired_limit_ms: self.descriptions.expired_limit_ms.get(),
        }
    }

    /// `from` is the region in the caller's certificate.
    pub(crate) fn answer_about_dns(&self, from: &RegionName, call: &Call) -> Answer {
        let (Call::Publish(challenge) | Call::Withdraw(challenge)) = call else {
            return Answer::Description(self.description());
        };
        let state = &self.shared.name_server;
        if !state.is_enabled.load(Ordering::Relaxed) {
            return Answer::NoNameServer;
        }
        let mut authority = Authority::clone(&state.authority.load());
        if !authority.is_ready || !challenge.is_permitted(&self.shared.snapshot().policy, from) {
            return Answer::Refused;
        }
        let challenges = Arc::make_mut(&mut authority.challenges);
        let now = self.world.clock.now();
        if matches!(call, Call::Withdraw(_)) {
            challenges.remove(challenge, now);
        } else if !challenges.add(challenge, now) {
            return Answer::Refused;
        }
        state.authority.store(Arc::new(authority));
        Answer::Done
    }
}

impl Link {
    /// Returns whether the peer's release knows [`Call::Changed`].
    pub(crate) fn follows_descriptions(&self) -> bool {
        protocol_version(&self.connection) >= ProtocolVersion::V5
    }

    /// Returns `None` if the peer's release has no such calls, or there is no valid answer within 5 s.
    pub(crate) async fn call_about_dns(&self, call: &Call) -> Option<Answer> {
        if protocol_version(&self.connection) < ProtocolVersion::V4 {
            return None;
        }
        let call = serde_json::to_vec(call).ok()?;
        let answer = exchange(&self.connection, StreamKind::Dns, &call, Call::BYTES_MAX).await;
        let answer = answer.inspect_err(
            |error| tracing::debug!(node = %self.peer.node, %error, "cannot call a node about DNS"),
        );
        serde_json::from_slice(&answer.ok()?).ok()
    }
}
