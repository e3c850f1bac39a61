//! The checks that only the serving node makes, in their order: the external authorizers, then the firewall.

use graticule_node_base::Reason;
use graticule_node_policy::policy::MatchedRoutes;

use super::firewall;
use super::regional::{GuardedRequest, RegionalScope, RegionalStages};
use crate::message::{Response, UpstreamRequest};
use crate::upstream::PooledBody;

mod authorizer;

/// Returns the authorizer's response if it rejects the request.
pub(super) async fn check(
    guarded: GuardedRequest<'_>,
    routes: &MatchedRoutes,
    stages: RegionalStages<'_>,
    request: &mut UpstreamRequest,
) -> Result<Option<Response<PooledBody>>, Reason> {
    let GuardedRequest { gateway, snapshot, tenant, record, .. } = guarded;
    let scope = RegionalScope { gateway, snapshot, tenant, slot: record.slot() };
    let tenant = snapshot.policy.tenant(tenant).ok_or(Reason::PolicySkew)?;
    let gate = tenant.gate.as_deref().ok_or(Reason::PolicySkew)?;
    if let Some(ask) = gate.ask(routes)
        && let Some(rejection) = authorizer::authorize(scope, ask, stages, request).await?
    {
        return Ok(Some(rejection));
    }
    if let Some(ask) = gate.second_ask(routes)
        && let Some(rejection) = Box::pin(authorizer::authorize(scope, ask, stages, request)).await?
    {
        stages.outcome.is_by_second.set(true);
        return Ok(Some(rejection));
    }
    if let Some(waf) = gate.waf(routes) {
        firewall::inspect(&guarded, tenant, &waf, request).await?;
    }
    Ok(None)
}
