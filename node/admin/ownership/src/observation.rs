//! What a resolver has answered about a domain, and the names that it is asked for.

use std::net::IpAddr;

use graticule_node_policy::policy::{HostPattern, HostProof, ProofState, TenantId};

/// The records of a domain. A lookup that has failed, or was not made, has the default value.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The CNAME records from its [`probe_name`].
    pub aliases: Aliases,
    /// The CNAME records from its name for ACME challenges.
    pub challenge_aliases: Aliases,
    /// The TXT records at its [`text_name`].
    pub texts: Option<Vec<String>>,
    /// The addresses of its [`probe_name`].
    pub addresses: Option<Vec<IpAddr>>,
}

/// A chain of CNAME records.
#[derive(Debug, Clone, Default)]
pub struct Aliases {
    pub targets: Vec<String>,
    /// Whether it is known to end with the last target, or to lead into the fleet's zone there.
    pub is_complete: bool,
}

impl Observation {
    /// Returns whether the claim could come into force. This rules most claims out without reading their documents.
    pub fn may_prove(&self, tenant: &TenantId, proof: &HostProof) -> bool {
        let mut targets = self.aliases.targets.iter().chain(&self.challenge_aliases.targets);
        targets.any(|target| target.contains(tenant.as_str()))
            || self.has_token(proof) == Some(true)
            || !proof.is_demanded && proof.state == ProofState::Pending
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
pub fn probe_name(host: &HostPattern) -> String {
    match host {
        HostPattern::Exact(name) => name.clone(),
        HostPattern::Wildcard(name) => format!("_graticule-wildcard.{name}"),
    }
}

/// Returns the name of the TXT record that proves a host.
pub fn text_name(host: &HostPattern) -> String {
    format!("_graticule-challenge.{}", host.name())
}
