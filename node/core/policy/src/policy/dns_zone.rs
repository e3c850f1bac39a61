//! The zone that is delegated to the fleet's name servers, and the names of tenants in it.

use crate::names::TenantId;

/// `[dns]` of the fleet document. Names are in lower case, without a trailing dot.
#[derive(Debug, Clone)]
pub struct DnsZone {
    pub name: String,
    /// At least one, in order, and none within the zone.
    pub name_servers: Vec<String>,
}

impl DnsZone {
    /// For how long resolvers keep addresses and negative answers.
    pub const TTL_S: u32 = 30;

    pub const CHALLENGE_LABEL: &str = "_acme-challenge";

    /// Returns the name that a tenant's hosts point at; `None` if its id is no DNS label.
    pub fn name_of(&self, tenant: &TenantId) -> Option<String> {
        tenant.is_dns_label().then(|| format!("{tenant}.{}", self.name))
    }

    /// Returns where a CA looks for the TXT record of a host or wildcard.
    pub fn challenge_name(host: &str) -> String {
        format!("{}.{}", Self::CHALLENGE_LABEL, host.trim_start_matches("*."))
    }

    /// Returns the tenant that has this challenge name in the zone.
    pub fn tenant_of_challenge(&self, name: &str) -> Option<TenantId> {
        let (id, zone) = name.strip_prefix(Self::CHALLENGE_LABEL)?.strip_prefix('.')?.split_once('.')?;
        id.parse().ok().filter(|id: &TenantId| id.is_dns_label() && zone == self.name)
    }
}
