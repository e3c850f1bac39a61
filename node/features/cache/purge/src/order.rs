//! The call with which one node tells another to purge responses of a tenant.

use graticule_gossip_core::NodeName;
use graticule_node_cache_core::Purge;
use graticule_node_control::peer_calls::{Access, CallError, PeerCall};
use graticule_node_policy::policy::TenantId;

use crate::Purger;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) tenant: TenantId,
    pub(super) purge: Purge,
    /// The caller's token, which each node verifies.
    pub(super) token: Option<String>,
}

impl Order {
    pub(crate) fn apply(&self, purger: &Purger) {
        purger.shared.cache.write().purge(&self.tenant, &self.purge);
    }

    pub(super) async fn send(&self, purger: &Purger, node: &NodeName) -> Result<(), CallError> {
        purger.peers.ask(node, self, self.token.as_deref()).await
    }
}

impl PeerCall for Order {
    type Reply = ();
    const PREFIX: &'static str = "/v1/purge/";

    fn access(&self) -> Access {
        Access::Purge(self.tenant.clone())
    }

    fn encode(&self) -> String {
        format!("{}/{}", self.tenant, self.purge)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (tenant, purge) = arguments.split_once('/')?;
        Some(Self { tenant: tenant.parse().ok()?, purge: purge.parse().ok()?, token: None })
    }
}

pub(super) fn is_token_rejected(error: &CallError) -> bool {
    matches!(error.status(), Some(401 | 403))
}
