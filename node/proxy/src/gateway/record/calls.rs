//! Writes a finished request of a tenant with a portal to the call log, at only one end of its tunnel.
//!
//! - A serving node records the requests that it responds to.
//! - The edge records all others, because only it knows whether a retry has succeeded.
//! - If residency forbids the edge to record, the serving node records those of its failures that cannot be retried. The edge
//!   marks the remaining calls to be forwarded to the regions of the portal.
//! - An edge in a fallback region also forwards those final failures, because a serving node leaves them to any permitted
//!   edge.

use std::sync::Arc;

use graticule_node_atomics::Moment;
use graticule_node_base::outcome::{Outcome, Protocol, Role};
use graticule_node_base::refusal::Cause;
use graticule_node_base::{Reason, RegionIndex, RegionSet};
use graticule_node_http::headers::X_REQUEST_ID;
use graticule_node_http::path;
use graticule_node_policy::gate::generated_key;
use graticule_node_policy::policy::Tenant;
use graticule_node_routing::decide;
use graticule_node_state::{CallBuffer, FinishedCall, Handling};

use super::{LoggedHead, RequestRecord, Scope};

impl RequestRecord {
    /// Records that a serving node has responded, and so has the call.
    #[inline]
    pub(crate) fn answered_by_peer(&mut self) {
        self.is_answered_by_peer = true;
    }

    /// Returns whether the request's tenant has a call log, at this node or at others.
    #[inline]
    fn has_portal(&self) -> bool {
        self.tenant().is_some_and(|tenant| tenant.portal.is_some())
    }

    /// Returns whether the call log may need the head. An edge does not know the tenant yet.
    #[inline]
    pub(super) fn may_be_call(&self) -> bool {
        self.recorder.calls().is_some() && self.tenant().is_none_or(|tenant| tenant.portal.is_some())
    }

    #[inline(never)]
    pub(super) fn hand_over_call(&self, calls: &CallBuffer, outcome: &Outcome, now: Moment) {
        let (Some((active, summary)), Some(head)) = (&self.decision, &self.head) else { return };
        let is_call = !summary.is_portal && self.protocol != Protocol::Tcp && self.scope != Scope::Unbilled;
        if !is_call || self.is_answered_by_peer || !self.has_portal() {
            return;
        }
        let (Some(tenant), Some(index)) = (self.tenant(), summary.tenant) else { return };
        let is_forwarded = self.recorded().is_none();
        if is_forwarded && !self.may_forward_call(tenant, head, outcome, active.region) {
            return;
        }
        let receiving = match &head.edge {
            Some(edge) => active.policy.fleet.region_by_name(edge),
            None => Some(active.region),
        };
        let is_unanswered = outcome.role == Role::Serving && outcome.head.is_none();
        if is_unanswered && self.is_left_to_edge(tenant, head, receiving, outcome.reason) {
            return;
        }
        let api = self.api();
        let is_cached = outcome.cache.is_some_and(|cache| cache.result.is_hit());
        let call = FinishedCall {
            tenant: index,
            route: if tenant.routes.is_empty() { None } else { route(tenant, head) },
            client: summary.client,
            consumer: self.consumer.clone(),
            key: tenant.gate.as_deref().and_then(|gate| generated_key(gate, &head.request.headers)),
            api: api.map(|call| Arc::clone(&call.api)),
            operation: api.and_then(|call| call.operation).map(|operation| operation as u32),
            receiving,
            serving: if is_cached { Some(active.region) } else { summary.region },
            ended: now,
            latency_us: outcome.latency().as_micros() as u64,
            duration_us: outcome.total.as_micros() as u64,
            status: outcome.status,
            reason: outcome.reason,
            detail: if outcome.status >= Some(300) { self.refusal_detail() } else { None },
            is_cached,
            is_forwarded,
        };
        let request_id = head.request.headers.get(X_REQUEST_ID.as_str()).unwrap_or_default();
        calls.push(&active.policy, call, head.request.method.as_str().as_bytes(), request_id);
        if !is_forwarded && self.recorder.access_log().is_none() {
            self.witness_record(Handling::Logged);
        }
    }

    /// Returns whether another node may record a relayed request that has got no response here.
    #[cold]
    fn is_left_to_edge(
        &self,
        tenant: &Tenant,
        head: &LoggedHead,
        edge: Option<RegionIndex>,
        reason: Option<Reason>,
    ) -> bool {
        let permitted = self.permitted_regions(tenant, head);
        edge.is_some_and(|edge| permitted.contains(edge))
            || !reason.is_some_and(|reason| is_final_in_region(reason, tenant, head, permitted))
    }

    /// Returns whether an edge that may not record a call has the regions of the portal record it.
    #[cold]
    fn may_forward_call(
        &self,
        tenant: &Tenant,
        head: &LoggedHead,
        outcome: &Outcome,
        here: RegionIndex,
    ) -> bool {
        let permitted = self.permitted_regions(tenant, head);
        let is_excluded = |reason| {
            // Nothing of a request that may not be received here is passed on.
            matches!(reason, Reason::ReceiveNotAllowed | Reason::Misdirected)
                || !permitted.contains(here) && is_final_in_region(reason, tenant, head, permitted)
        };
        outcome.role != Role::Serving
            && tenant.portal_regions().difference(permitted).is_empty()
            && !outcome.reason.is_some_and(is_excluded)
    }

    fn permitted_regions(&self, tenant: &Tenant, head: &LoggedHead) -> RegionSet {
        path::read(head.request.target.path()).map_or(RegionSet::EMPTY, |path| {
            tenant.within_pin(
                self.pin.as_deref(),
                decide::permitted_regions(tenant, &path.path, self.client_country()),
            )
        })
    }

    /// Returns what the reason of a refusal does not say. Like the access log, it quotes nothing of the request.
    #[cold]
    pub(super) fn refusal_detail(&self) -> Option<Box<str>> {
        let detail = match self.outcome.reason {
            Some(Reason::ConsumerUnknown) => match self.consumer_fault? {
                "missing" => "No key, token or certificate of a known consumer was sent.",
                "api-key" => "The key is unknown or revoked.",
                // Whoever has sent the request can read this, and must not learn which users exist.
                "user" | "password" => "The user or password is wrong.",
                fault => return Some(format!("The failed check is \"{fault}\".").into()),
            },
            Some(Reason::ConsumerNotPermitted) => return self.missing_scope(),
            Some(Reason::RequestInvalid) => return self.mistakes(),
            _ => self.explanation()?,
        };
        Some(detail.into())
    }

    fn missing_scope(&self) -> Option<Box<str>> {
        let consumer = self.tenant()?.gate.as_ref()?.consumers.named(self.consumer.as_ref()?.as_str())?;
        let is_missing = |scope: &&str| !consumer.scopes.iter().any(|own| **own == **scope);
        let scope = self.api()?.api.table.scopes().find(is_missing)?;
        let is_requested = consumer.application.as_ref()?.requested.iter().any(|open| **open == *scope);
        let state = if is_requested { "awaits approval" } else { "is not granted" };
        Some(format!("The scope \"{scope}\" {state}.").into())
    }

    fn mistakes(&self) -> Option<Box<str>> {
        let validation = self.api()?.validation.borrow();
        let mistakes =
            validation.as_ref()?.errors.iter().map(|one| format!("{} {}", one.pointer, one.detail));
        let mut text = mistakes.collect::<Vec<_>>().join("; ");
        if let Some((end, _)) = text.char_indices().find(|(at, _)| *at >= DETAIL_BYTES_MAX) {
            text.replace_range(end.., "...");
        }
        Some(text.trim_start().into())
    }
}

/// Returns whether only a serving node gives this reason, and the edge cannot send the request elsewhere then. Both ends
/// of a tunnel have to agree on this, so it depends on nothing but the request and the documents.
fn is_final_in_region(reason: Reason, tenant: &Tenant, head: &LoggedHead, permitted: RegionSet) -> bool {
    let row = reason.row();
    let is_repeated = row.unprocessed || head.request.is_repeatable();
    match row.cause {
        Cause::BackendConnection | Cause::BackendTime => {
            !is_repeated || permitted.intersection(tenant.served_in()).len() <= 1
        }
        Cause::Backend => !is_repeated,
        Cause::Request => matches!(
            reason,
            Reason::WafBlocked
                | Reason::WafUnreadable
                | Reason::WafBodyEncoded
                | Reason::RequestInvalid
                | Reason::RequestUnreadable
                | Reason::ResponseUnreadable
        ),
        Cause::Pool | Cause::Region | Cause::Node => false,
    }
}

/// Returns the position of the route whose residency rules apply to a request.
fn route(tenant: &Tenant, head: &LoggedHead) -> Option<u16> {
    let path = path::read(head.request.target.path()).ok()?;
    tenant.route_for(&path.path).map(|position| position as u16)
}

/// A file has 255 bytes for the label of a reason, the id of a key, and the detail.
const DETAIL_BYTES_MAX: usize = 200;
