//! Writes a request to the access log, as far as the rules of its tenant allow.

use std::time::UNIX_EPOCH;

use graticule_node_base::outcome::{Outcome, Protocol, Role};
use graticule_node_base::{Moment, Reason};
use graticule_node_http::headers::{TraceId, X_REQUEST_ID, without_port};
use graticule_node_policy::policy::{AddressMask, ConsumerName, PoolName, Tenant, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_telemetry::access_log::{Entry, LastBackend, PersonalData};

use super::RequestRecord;
use super::summary::REFUSED;
use crate::gateway::{ActivePolicy, Gateway};
use crate::message::UpstreamRequest;
use crate::upstream::BackendAttempt;

impl RequestRecord {
    /// Returns the backend of the last attempt.
    fn last_backend<'a>(&self, owner: &'a Tenant) -> Option<LastBackend<'a>> {
        let BackendAttempt { pool, backend: address, attempts } = self.last_attempt.get()?;
        let pool = owner.pool_name(pool).map_or("default", PoolName::as_str);
        Some(LastBackend { pool, address, attempts })
    }

    fn personal_data(&self, addresses: AddressMask) -> Option<PersonalData<'_>> {
        let head = self.head.as_ref()?;
        let UpstreamRequest { method, target, authority, headers, .. } = &*head.request;
        Some(PersonalData {
            client: head.client,
            addresses,
            method: method.as_str(),
            host: without_port(authority),
            path: target.path(),
            request_id: headers.get(X_REQUEST_ID.as_str()),
            trace_id: head.trace.map(TraceId::of),
            consumer: self.consumer.as_ref().map(ConsumerName::as_str),
            consumer_fault: self.consumer_fault,
        })
    }

    pub(super) fn log(&self, ended: &Outcome, now: Moment) {
        if !self.gateway.is_recording(now) {
            return;
        }
        let Some((active, verdict)) = &self.decided else {
            let active = self.gateway.active(&self.gateway.snapshot());
            return self.gateway.record(&anonymous_entry(&self.gateway, &active, self.protocol, ended), now);
        };
        let recorded = self.recorded();
        // Where a tenant's requests must not be recorded, they are only counted.
        if recorded.is_none() && verdict.tenant.is_some() {
            return;
        }
        let since = |moment: Option<Moment>| moment.map(|moment| moment.since(self.begun));
        let mut entry = anonymous_entry(&self.gateway, active, self.protocol, ended);
        entry.regions[1] = self.region().map(|region| region.name.as_str());
        entry.decision = verdict.label;
        entry.accepted = since(self.accepted);
        entry.first_byte = since(self.first_byte);
        // Without a tenant, there are no rules that allow the rest.
        if let Some((owner, mask)) = recorded {
            entry.tenant = Some(owner.id.as_str());
            entry.backend = self.last_backend(owner);
            entry.personal = self.personal_data(mask);
        }
        self.gateway.record(&entry, now);
    }
}

/// Records a request that is refused before it has a `RequestRecord`. Only counters contain its tenant,
/// if that is known.
pub(in crate::gateway) fn record_early_refusal(
    gateway: &Gateway,
    protocol: Protocol,
    tenant: impl FnOnce(&Snapshot) -> Option<TenantIndex>,
    reason: Reason,
) {
    let snapshot = gateway.snapshot();
    let outcome = Outcome::refused(protocol.role(), reason);
    let active = gateway.active(&snapshot);
    gateway.count(&active, tenant(&snapshot), &outcome);
    let now = gateway.world.clock.now();
    if gateway.is_recording(now) {
        gateway.record(&anonymous_entry(gateway, &active, protocol, &outcome), now);
    }
}

/// Returns the log entry of a refused request of which nothing else is known, or may be recorded.
fn anonymous_entry<'a>(
    gateway: &'a Gateway,
    active: &'a ActivePolicy,
    protocol: Protocol,
    outcome: &'a Outcome,
) -> Entry<'a> {
    let wall = gateway.world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    let here = active.policy.fleet.region(active.region);
    let edge = here.filter(|_| outcome.role == Role::Edge).map(|region| region.name.as_str());
    Entry {
        ended_us: wall.as_micros() as u64,
        node: gateway.settings.name.as_str(),
        outcome,
        protocol,
        tenant: None,
        regions: [edge, None],
        decision: REFUSED,
        backend: None,
        accepted: None,
        first_byte: None,
        personal: None,
    }
}
