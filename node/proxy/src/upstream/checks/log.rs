//! Logs events of backends and of their sources.

use graticule_node_policy::policy::CheckKind;
use graticule_node_routing::pool::{
    CheckTarget, NameEvent, Names, PoolEvent, PoolEventCounts, RefusedBackend, SourceState, SourceStatus,
};

/// Counts and logs an event.
pub(super) fn event(event: &PoolEvent, counts: &PoolEventCounts) {
    counts.count(event);
    match event {
        PoolEvent::BackendFailed { target, askers, failure } => {
            tracing::warn!(
                tenant = %askers.first.owner(), pool = askers.first.document_name(), pools = askers.count,
                address = %target.address, check = check_label(target), reason = %failure,
                "a backend fails its check and gets no more requests"
            );
        }
        PoolEvent::BackendRecovered { target, askers } => {
            tracing::info!(
                tenant = %askers.first.owner(), pool = askers.first.document_name(), pools = askers.count,
                address = %target.address, check = check_label(target),
                "backend passed its health check and receives requests again"
            );
        }
        PoolEvent::BackendAdmitted { target, askers } => {
            tracing::info!(
                tenant = %askers.first.owner(), pool = askers.first.document_name(), pools = askers.count,
                address = %target.address, check = check_label(target),
                "new backend passed its first health check and receives requests"
            );
        }
        PoolEvent::BackendFailing { pool, address, fault } => {
            tracing::warn!(
                tenant = %pool.owner(), pool = pool.document_name(), %address, reason = %fault,
                "requests get no answer from a backend"
            );
        }
        PoolEvent::BackendEjected { pool, address, out, fault } => {
            tracing::warn!(
                tenant = %pool.owner(), pool = pool.document_name(), %address, out_s = out.as_secs(),
                reason = fault.map(tracing::field::display),
                "requests fail at a backend again and again; it gets none for a while"
            );
        }
        PoolEvent::BackendReturned { pool, address } => {
            tracing::info!(
                tenant = %pool.owner(), pool = pool.document_name(), %address,
                "ejection ended; backend receives requests again"
            );
        }
    }
}

/// Logs that a backend is refused.
pub(super) fn refused(RefusedBackend { pool, address, refusal }: &RefusedBackend) {
    tracing::error!(
        tenant = %pool.owner(), pool = pool.document_name(), %address, reason = %refusal,
        "backend is refused and gets no requests"
    );
}

/// Logs a change in the resolution of a backend's name.
pub(super) fn name(event: NameEvent, name: &str, names: &Names, reason: &str) {
    let Some(pool) = names.asker(name) else { return };
    let tenant = pool.owner();
    let pool = pool.document_name();
    let addresses = names.addresses(name);
    match event {
        NameEvent::Moved => {
            tracing::info!(%tenant, pool, %name, ?addresses, "addresses of backend name changed");
        }
        NameEvent::Recovered => {
            tracing::info!(%tenant, pool, %name, ?addresses, "a backend's name can be resolved again");
        }
        NameEvent::Failed { has_addresses: true } => {
            tracing::warn!(
                %tenant, pool, %name, error = reason,
                "a backend's name cannot be resolved; its last addresses stay"
            );
        }
        NameEvent::Failed { has_addresses: false } => {
            tracing::warn!(
                %tenant, pool, %name, error = reason,
                "a backend's name cannot be resolved; it has no addresses"
            );
        }
    }
}

/// Logs a change of a service. Failed queries are logged where they are made, once for all services that they affect.
pub(super) fn service(before: &SourceStatus, status: &SourceStatus) {
    if before.endpoints == status.endpoints {
        return;
    }
    if status.state == SourceState::Failing && status.endpoints == Some(0) {
        tracing::warn!(service = %status, error = status.last_error.as_deref(), "service has no endpoints");
    } else if before.endpoints.is_some() {
        tracing::info!(service = %status, endpoints = status.endpoints, "endpoints of service changed");
    }
}

/// Returns a short description of a check.
fn check_label(target: &CheckTarget) -> String {
    let host = target.check.kind.host(target.address).unwrap_or_default();
    match &target.check.kind {
        CheckKind::Http { path, .. } => format!("GET {path} of {host}"),
        CheckKind::Tcp => "tcp".to_owned(),
        CheckKind::Grpc { service, .. } => format!("grpc health of `{service}`"),
    }
}
