//! Recognises the pools of different tenants that have the same backends.

use std::hash::{Hash, Hasher};

use graticule_node_policy::policy::Tenant;
use siphasher::sip::SipHasher13;

use super::report::RegionalPool;

/// A hash that all nodes agree on. Tenants whose regions are interchangeable are judged apart from the others, because
/// other requests move for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BackendSet(pub(crate) u64);

impl BackendSet {
    pub(crate) fn of(tenant: &Tenant, RegionalPool { region, pool }: RegionalPool) -> Option<Self> {
        let backends = tenant.pool_at(region, pool)?.backends.as_slice();
        let hashes =
            backends.iter().take(HASHED_BACKENDS_MAX).map(|backend| hash(&(&backend.host, backend.port)));
        // A sum does not depend on their order.
        Some(Self(
            hashes.fold(2 * backends.len() as u64 + u64::from(tenant.is_interchangeable), u64::wrapping_add),
        ))
    }
}

/// Returns a hash of a tenant's id and incarnation.
pub(crate) fn tenant_hash(tenant: &Tenant) -> u64 {
    hash(&(tenant.id.as_str(), tenant.life.name()))
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Requests may have to hash them during an incident.
const HASHED_BACKENDS_MAX: usize = 16;
