//! Sends a request to a pool of this region.

use graticule_node_base::Reason;
use graticule_node_policy::gate::rewrite_response;
use graticule_node_policy::policy::{PoolIndex, Tenant, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::retry::Failure;

use super::{Pending, Sent, region_name};
use crate::gateway::answer;
use crate::gateway::last_stages::LocalRequest;
use crate::informational::InformationalSender;
use crate::message::Response;
use crate::response_body::ResponseBody;
use crate::upstream::{OutgoingRequest, PooledBody, TargetPool};

impl Pending {
    /// Sends the request to one of the tenant's pools in this region.
    pub(super) async fn local(
        &mut self,
        snapshot: &Snapshot,
        (tenant, index): (TenantIndex, PoolIndex),
        listener: Option<&InformationalSender>,
    ) -> Sent {
        let here = snapshot.here.region;
        let asked = self.gateway.asked(snapshot, (tenant, index), &self.facts.request.headers);
        let (Some(owner), Some(asked)) = (snapshot.policy.tenant(tenant), asked) else {
            return Err(Failure::not_sent(Reason::NoCompliantRegion));
        };
        let slot = self.account.slot();
        let mut prepared = None;
        if let Some((gate, cookies)) = self.gate().zip(self.approval_cookies()) {
            let local = LocalRequest { snapshot, tenant, slot, cookies };
            let request = prepared.insert(gate.for_this_region(&self.facts.request));
            let rejection = self.gateway.apply_last_stages(local, gate, request).await;
            if let Some(rejection) = rejection.map_err(Failure::not_sent)? {
                self.set_rejected();
                return Ok(self.local_response(snapshot, owner, rejection));
            }
        }
        if !slot.try_enter_pool(&asked) {
            let queued = Box::pin(slot.queue_for_pool(&asked, !self.has_other_region(here)));
            queued.await.map_err(Failure::not_sent)?;
        }
        let asked = TargetPool { last_attempt: Some(self.account.last_attempt()), ..asked };
        let request = prepared.as_ref().unwrap_or(&self.facts.request);
        let outgoing = OutgoingRequest { request, body: &self.body, listener };
        let mut response = self.gateway.backends.send(&asked, self.gateway.random(), outgoing).await?;
        if let Some(gate) = self.gate() {
            rewrite_response(gate.route(), &request.authority, response.headers_mut());
        }
        Ok(self.local_response(snapshot, owner, response))
    }

    /// Prepares the response from a pool of this region for the client.
    #[inline]
    fn local_response(
        &self,
        snapshot: &Snapshot,
        owner: &Tenant,
        response: Response<PooledBody>,
    ) -> Response<ResponseBody> {
        let mut response = response.map(ResponseBody::backend);
        answer::strip_backend_headers(&mut response);
        let region = region_name(&snapshot.policy, snapshot.here.region);
        answer::add_edge_headers(&self.gateway.own_lines, &mut response, owner, region);
        response
    }
}
