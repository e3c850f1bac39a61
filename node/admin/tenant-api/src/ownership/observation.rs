//! What a resolver has answered about a domain, and the names that it is asked for.

use std::net::IpAddr;

use graticule_node_policy::policy::{HostPattern, HostProof, ProofState, TenantId};

/// The records of a domain. A lookup that has failed, or was not made, has the default value.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observation {
    /// The CNAME records from its [`probe_name`].
    pub(crate) aliases: Aliases,
    /// The CNAME records from its name for ACME challenges.
    pub(crate) challenge_aliases: Aliases,
    /// The TXT records at its [`text_name`].
    pub(crate) texts: Option<Vec<String>>,
    /// The addresses of its [`probe_name`].
    pub(crate) addresses: Option<Vec<IpAddr>>,
    /// Whether one of those is an address of the fleet.
    pub(crate) leads_to_fleet: Option<bool>,
}

/// A chain of CNAME records.
#[derive(Debug, Clone, Default)]
pub(crate) struct Aliases {
    pub(crate) targets: Vec<String>,
    /// Whether it is known to end with the last target, or to lead into the fleet's zone there.
    pub(crate) is_complete: bool,
}

impl Observation {
    /// Adds the addresses of the host, given those of the fleet.
    pub(crate) fn with_addresses(self, addresses: Option<Vec<IpAddr>>, fleet: &[IpAddr]) -> Self {
        let leads_to_fleet = match &addresses {
            Some(addresses) if !fleet.is_empty() => {
                Some(addresses.iter().any(|address| fleet.contains(address)))
            }
            _ => None,
        };
        Self { addresses, leads_to_fleet, ..self }
    }

    /// Returns whether the claim could come into force. This rules most claims out without reading their documents.
    pub(crate) fn may_prove(&self, tenant: &TenantId, proof: &HostProof) -> bool {
        let mut targets = self.aliases.targets.iter().chain(&self.challenge_aliases.targets);
        targets.any(|target| target.contains(tenant.as_str()))
            || self.has_token(proof) == Some(true)
            || !proof.is_demanded && proof.state == ProofState::Pending
    }

    /// Like [`may_prove`](Self::may_prove), for whether the host leads to the tenant.
    pub(crate) fn may_have_arrived(&self, tenant: &TenantId) -> bool {
        self.leads_to_fleet == Some(true)
            || self.aliases.targets.iter().any(|target| target.contains(tenant.as_str()))
    }

    /// Some DNS providers keep the quotes that customers paste.
    pub(crate) fn has_token(&self, proof: &HostProof) -> Option<bool> {
        Some(self.texts.as_ref()?.iter().any(|text| text.trim_matches(['"', ' ']) == &*proof.token))
    }
}

impl Aliases {
    /// Returns whether the chain has this target, if that is known.
    pub(crate) fn has(&self, target: &str) -> Option<bool> {
        let is_found = self.targets.iter().any(|known| known == target);
        (is_found || self.is_complete).then_some(is_found)
    }
}

/// Returns the name whose records show where a host leads. That of a wildcard has a label that nobody can register.
pub(crate) fn probe_name(host: &HostPattern) -> String {
    match host {
        HostPattern::Exact(name) => name.clone(),
        HostPattern::Wildcard(name) => format!("_graticule-wildcard.{name}"),
    }
}

/// Returns the name of the TXT record that proves a host.
pub(crate) fn text_name(host: &HostPattern) -> String {
    format!("_graticule-challenge.{}", host.name())
}
