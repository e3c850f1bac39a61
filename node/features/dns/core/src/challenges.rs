//! The TXT records of DNS-01 (RFC 8555). All hosts of a tenant share one name, which so has several values at once.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_atomics::Moment;
use graticule_node_policy::policy::{Mode, Policy, Receiving, TenantId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Challenge {
    pub tenant: TenantId,
    /// The SHA-256 of the key authorization, in base64url.
    pub value: String,
}

/// The pending values by tenant, the newest first.
#[derive(Debug, Clone, Default)]
pub struct Challenges(BTreeMap<Box<[u8]>, Vec<Pending>>);

#[derive(Debug, Clone)]
struct Pending {
    /// The data of the record: a length and the value.
    data: [u8; 1 + VALUE_BYTES],
    until: Moment,
}

impl Challenge {
    /// Returns whether a node of this region may publish it. Whoever can do so can obtain the tenant's certificates.
    pub fn is_permitted(&self, policy: &Policy, from: &RegionName) -> bool {
        let tenant = policy.tenant_by_id(&self.tenant).and_then(|index| policy.tenant(index));
        tenant.zip(policy.fleet.region_by_name(from)).is_some_and(|(tenant, region)| {
            tenant.acme
                && tenant.mode == Mode::Http
                && Receiving::of(tenant).is_none_or(|receiving| receiving.key_regions().contains(region))
        })
    }

    fn id(&self) -> &[u8] {
        self.tenant.as_str().as_bytes()
    }
}

impl Challenges {
    /// Returns `false` if the value is malformed, or the table is full.
    pub fn add(&mut self, challenge: &Challenge, now: Moment) -> bool {
        self.remove(challenge, now);
        let value = challenge.value.as_bytes();
        let is_legal = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        let is_full = self.0.values().map(Vec::len).sum::<usize>() >= VALUES_MAX;
        if value.len() != VALUE_BYTES || !value.iter().all(is_legal) || is_full {
            return false;
        }
        let mut data = [VALUE_BYTES as u8; 1 + VALUE_BYTES];
        data[1..].copy_from_slice(value);
        let values = self.0.entry(challenge.id().into()).or_default();
        values.insert(0, Pending { data, until: now + LIFETIME });
        values.truncate(VALUES_PER_TENANT_MAX);
        true
    }

    /// Removes this value, and those that have expired.
    pub fn remove(&mut self, challenge: &Challenge, now: Moment) {
        if let Some(values) = self.0.get_mut(challenge.id()) {
            values.retain(|pending| &pending.data[1..] != challenge.value.as_bytes());
        }
        self.0.retain(|_, values| {
            values.retain(|pending| now < pending.until);
            !values.is_empty()
        });
    }

    pub(crate) fn records(&self, tenant: &[u8], now: Moment) -> impl Iterator<Item = &[u8]> {
        let values = self.0.get(tenant).into_iter().flatten();
        values.filter(move |pending| now < pending.until).map(|pending| &pending.data[..])
    }
}

const VALUE_BYTES: usize = 43;
const LIFETIME: Duration = Duration::from_mins(5);
const VALUES_MAX: usize = 2_048;
/// Keeps a response below 4 KiB.
const VALUES_PER_TENANT_MAX: usize = 64;
