//! Publishes the challenges of DNS-01 on all name servers of the fleet.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_gossip_core::RegionName;
use graticule_node_control::peers::Mesh;
use graticule_node_dns_core::{Answer, Call, Challenge};
use graticule_node_runtime::task;
use tokio::time::{Instant, sleep};

use crate::calls::{Responder, call_peer};

#[derive(Debug, Clone)]
pub struct ChallengePublisher {
    pub mesh: Rc<Mesh>,
    /// This node may be one of the name servers.
    pub own: Rc<Responder>,
    /// The region in this node's certificate.
    pub region: RegionName,
}

impl ChallengePublisher {
    /// Makes all name servers answer a challenge. Returns whether there is one that does.
    pub async fn publish(&self, challenge: Challenge) -> bool {
        let is_published = self.call_all(&Call::Publish(challenge), DOCUMENT_WAIT_MAX).await;
        if is_published {
            sleep(CACHE_TIME).await;
        }
        is_published
    }

    /// Removes a challenge without waiting. If that fails, it expires.
    pub fn withdraw(&self, challenge: Challenge) {
        let publisher = self.clone();
        task::spawn_detached("challenge withdrawal", async move {
            publisher.call_all(&Call::Withdraw(challenge), Duration::ZERO).await;
        });
    }

    /// Returns whether some node has carried out the call. Refused calls are repeated for `patience`.
    async fn call_all(&self, call: &Call, patience: Duration) -> bool {
        let deadline = Instant::now() + patience;
        let peers: BTreeSet<_> = self.mesh.links().all().iter().map(|link| link.peer.node.clone()).collect();
        let calls = peers.iter().map(Some).chain([None]).map(async |peer| {
            loop {
                let answer = match peer {
                    Some(peer) => call_peer(&*self.mesh.links().to(peer)?, call).await?,
                    None => self.own.decide(&self.region, call),
                };
                if !matches!(answer, Answer::Refused) || Instant::now() >= deadline {
                    return Some(answer);
                }
                sleep(Duration::from_secs(1)).await;
            }
        });
        join_all(calls).await.iter().any(|answer| matches!(answer, Some(Answer::Done)))
    }
}

/// How long a name server may take to get the tenant's document.
const DOCUMENT_WAIT_MAX: Duration = Duration::from_secs(30);
/// The CA's resolver may have just asked for another host of the tenant. Unbound keeps a TTL of 1 s for up to 2 s.
const CACHE_TIME: Duration = Duration::from_millis(2_100);
