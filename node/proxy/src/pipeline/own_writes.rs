//! Gives read-after-write consistency to authenticated clients without cookies.
//!
//! After a write, the edge remembers the client's consumer and subject for `read_after_write`, and routes its reads to the
//! tenant's primary during that time.

use std::rc::Rc;

use graticule_node_http::headers::tenant_header;
use graticule_node_policy::policy::{Primary, Tenant};
use graticule_node_routing::decide::PrimaryUse;

use super::edge_request::{EdgeRequest, Routed};

/// Tells clients apart. All that use the API keys of one consumer count as one.
#[derive(Hash)]
struct Writer<'w> {
    tenant: &'w str,
    life: Option<&'w str>,
    consumer: &'w str,
    subject: Option<&'w str>,
}

impl<'w> Writer<'w> {
    /// Returns `None` for an anonymous client.
    fn of(edge: &'w EdgeRequest, tenant: &'w Tenant) -> Option<Self> {
        Some(Self {
            tenant: tenant.id.as_str(),
            life: tenant.life.name(),
            consumer: edge.record.consumer.as_ref()?.as_str(),
            subject: edge.gate.applied()?.subject(),
        })
    }
}

/// Notes that the primary has responded to a write.
pub(super) fn remember(edge: &EdgeRequest, tenant: &Tenant, primary: &Primary) {
    if let Some(writer) = Writer::of(edge, tenant) {
        let until = edge.gateway.world.clock.now() + primary.read_after_write;
        edge.gateway.shared.recent_writers.insert(writer, until);
    }
}

/// Marks an authenticated read whose client has just written. Returns whether it has, so that the read must be routed again.
pub(super) fn recall(edge: &mut EdgeRequest, routed: &Routed) -> bool {
    let (None | Some(PrimaryUse::Read)) = routed.explained.rationale.primary else { return false };
    let Some(tenant) = routed.tenant().filter(|tenant| tenant.primary.is_some()) else { return false };
    let gateway = &edge.gateway;
    let has_written = Writer::of(edge, tenant)
        .is_some_and(|writer| gateway.shared.recent_writers.contains(writer, gateway.world.clock.now()));
    if has_written && let Some(placement) = routed.snapshot.placement(tenant) {
        let headers = &mut Rc::make_mut(&mut edge.facts.request).headers;
        headers.insert(tenant_header::WRITTEN, placement.epoch.to_string());
    }
    has_written
}
