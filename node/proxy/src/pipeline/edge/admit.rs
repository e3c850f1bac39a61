//! The phase that applies the tenant's limits and budgets to a client's request, once.

use graticule_node_base::Reason;
use graticule_node_state::PortalQueue;
use tokio::time::Instant;

use crate::pipeline::authenticate::authenticate;
use crate::pipeline::budgets::{AllowanceWait, BudgetStop, Charging};
use crate::pipeline::edge_gate::AppliedGate;
use crate::pipeline::edge_request::{EdgeRequest, Routed};
use crate::pipeline::route::{await_suspect, route};
use crate::pipeline::{cache, idempotency};

/// Admits a request. One that is neither forwarded nor served by a cache uses up no budget.
#[inline]
pub(super) async fn admit(edge: &mut EdgeRequest, routed: &mut Routed) -> Result<(), Reason> {
    // The waits are boxed, because they would enlarge the future of every request.
    let is_served = if routed.lacks_region() {
        Box::pin(await_region(edge, routed)).await?
    } else {
        routed.is_forwarded()
    };
    match apply_limits(edge, routed, is_served) {
        // It was not charged, so it ends here even if a region or an entry appears now.
        Ok(()) if !is_served && routed.lacks_region() => Err(refuse(edge, routed, Reason::NoCompliantRegion)),
        Ok(()) => Ok(()),
        Err(BudgetStop::Refuse(reason)) => Err(refuse(edge, routed, reason)),
        Err(BudgetStop::AwaitAllowance(wait)) => Box::pin(await_allowance(edge, routed, *wait)).await,
    }
}

/// Returns whether a backend or a cache may respond to the request, so that it has to pass the access rules.
#[inline]
pub(super) fn needs_access(edge: &EdgeRequest, routed: &Routed) -> bool {
    routed.is_forwarded() || routed.lacks_region() && cache::outage::applies(edge, routed)
}

/// Charges a request that is refused before its admission, for `reason`, to the budgets that count such requests. Returns
/// the reason that the client gets.
pub(super) fn charge_unauthorized(edge: &mut EdgeRequest, routed: &Routed, reason: Reason) -> Reason {
    let EdgeRequest { gateway, facts, record, budgets, .. } = edge;
    let tenant = routed.explained.rationale.tenant;
    budgets.charge_refused(gateway, &routed.snapshot, tenant, facts, record, reason)
}

/// Lets a request without a usable region wait for a suspect node, unless a cache can respond. Returns whether the
/// request is then served.
async fn await_region(edge: &mut EdgeRequest, routed: &mut Routed) -> Result<bool, Reason> {
    while routed.lacks_region() {
        if cache::outage::may_respond(edge, routed) {
            return Ok(true);
        }
        if !await_suspect(edge, routed).await {
            break;
        }
        if let Err(reason) = authenticate(edge, routed, needs_access).await {
            return Err(charge_unauthorized(edge, routed, reason));
        }
    }
    Ok(routed.is_forwarded())
}

#[inline]
fn apply_limits(edge: &mut EdgeRequest, routed: &Routed, is_served: bool) -> Result<(), BudgetStop> {
    let EdgeRequest { gateway, facts, body, gate, budgets, failover, record, deadline } = edge;
    let Some((index, tenant)) = routed.explained.rationale.tenant.zip(routed.tenant()) else { return Ok(()) };
    if routed.is_portal() {
        // The portal has limits of its own, and uses up nothing of the API's budgets.
        body.limit(Some(PortalQueue::BODY_BYTES_MAX as u64))?;
        return Ok(record.slot().assign(&routed.snapshot, index)?);
    }
    let limits = gate.applied().map_or(tenant.limits, |gate| gate.limits(tenant.limits));
    *deadline =
        limits.request_timeout.map(|timeout| failover.waiting_since().unwrap_or_else(Instant::now) + timeout);
    body.limit(limits.body_bytes_max)?;
    if idempotency::is_honoured(tenant, facts) {
        facts.request.honour_idempotency_key(&body.stream);
    }
    record.slot().assign(&routed.snapshot, index)?;
    if tenant.budgets.is_empty() || !is_served {
        return Ok(());
    }
    let subject = gate.applied().and_then(AppliedGate::subject);
    budgets.charge(Charging { gateway, facts, subject, record }, &routed.snapshot, index)
}

fn refuse(edge: &mut EdgeRequest, routed: &Routed, reason: Reason) -> Reason {
    edge.record_decision(routed);
    routed.explained.rationale.refusal(reason)
}

/// Lets a request wait for the allowance of a quota.
async fn await_allowance(
    edge: &mut EdgeRequest,
    routed: &mut Routed,
    wait: AllowanceWait,
) -> Result<(), Reason> {
    let EdgeRequest { gateway, facts, gate, budgets, record, .. } = edge;
    let subject = gate.applied().and_then(AppliedGate::subject);
    if let Err(reason) = budgets.await_allowance(Charging { gateway, facts, subject, record }, wait).await {
        return Err(refuse(edge, routed, reason));
    }
    // The rules may have changed while it waited.
    *routed = route(edge).await;
    authenticate(edge, routed, needs_access).await
}
