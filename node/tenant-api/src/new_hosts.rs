//! Marks the hosts that a call adds as unproven, if the tenant's plan demands proof.
//!
//! A host without a mark is served. So a plan that begins to demand proof takes no host from its tenants.

use graticule_node_consensus::history::{Catalogue, DocumentPath, SignedDocument};
use graticule_node_editing::{Object, PROOFS, Target, has_own_hosts, has_same_hosts, set_proof, to_toml};
use graticule_node_ownership::new_token;
use graticule_node_policy::document::{check_plan, check_tenant};
use graticule_node_policy::policy::{DnsZone, HostPattern, ProofState, TenantId};
use graticule_node_reader::source::Source;

use crate::refusal::Refusal;
use crate::resources::Latest;

/// A tenant that a call changes.
pub(super) struct NewHosts<'n> {
    pub(super) catalogue: &'n Catalogue,
    pub(super) zone: Option<&'n DnsZone>,
    pub(super) tenant: &'n TenantId,
    pub(super) latest: &'n Latest,
}

impl NewHosts<'_> {
    /// Refuses to add or remove a host of the tenant's plan or portal, and to add a name of the fleet's zone other than its own.
    pub(super) fn check_target(&self, target: &Target, is_added: bool) -> Result<(), Refusal> {
        let Target::Domain { host, .. } = target else { return Ok(()) };
        let document = self.latest.checked(self.tenant, &self.catalogue.plans())?;
        if document.hosts().iter().any(|claimed| claimed.is_inherited && claimed.host == *host) {
            let detail =
                format!("`{}` has `{host}` from its plan, and keeps it as long as that", self.tenant);
            return Err(Refusal::new(409, "domain-of-plan", "Domain of the plan", detail));
        }
        if document.portal_host() == Some(host) {
            let detail = format!(
                "`{host}` is the host of the portal of `{}`; change `portal.host` instead",
                self.tenant
            );
            return Err(Refusal::new(409, "domain-of-portal", "Domain of the portal", detail));
        }
        let Some(zone) = self.zone else { return Ok(()) };
        let is_in_zone = host.name() == zone.name || host.name().ends_with(&format!(".{}", zone.name));
        if is_added && is_in_zone && zone.name_of(self.tenant).as_deref() != Some(host.name()) {
            let detail = format!(
                "`{host}` belongs to the fleet's zone, whose names are targets for CNAME records; enter the customer's own domain"
            );
            return Err(Refusal::new(409, "domain-of-zone", "Domain of the zone", detail));
        }
        Ok(())
    }

    /// Gives `new` the proofs that its hosts have had, and a pending one for each host that needs it.
    pub(super) fn require_proofs(&self, old: Option<&Object>, new: &mut Object, seed: &[u8; 16]) {
        if old.is_some_and(|old| has_same_hosts(old, new)) {
            return;
        }
        let is_demanded = has_own_hosts(new) && self.is_demanded(new);
        if !is_demanded && !new.contains_key(PROOFS) {
            return;
        }
        let plans = self.catalogue.plans();
        let source = |document| {
            Source::new(
                DocumentPath::tenant(self.tenant).as_str(),
                to_toml(self.tenant.as_str(), 1, document),
            )
        };
        // The errors of an invalid document are reported later.
        let Some(document) = plans.check_tenant(&source(new), None).0 else { return };
        let before = old
            .map(source)
            .and_then(|old| plans.check_tenant(&old, None).0.or_else(|| check_tenant(&old, None).0));
        let before = before.map(|before| before.hosts()).unwrap_or_default();
        let of_id = document.hosts_of_id();
        let zone_name = self.zone.and_then(|zone| zone.name_of(self.tenant));
        let is_its_own = |host: &HostPattern| {
            before.binary_search_by(|known| known.host.cmp(host)).is_ok()
                || of_id.iter().any(|own| own.includes(host))
                || zone_name.as_deref() == Some(host.name())
        };
        new.remove(PROOFS);
        for claimed in document.hosts().iter().filter(|claimed| !claimed.is_inherited) {
            let host = &claimed.host;
            if let Some(proof) = &claimed.proof {
                set_proof(new, host, Some((proof.state, &proof.token)));
            } else if is_demanded && !is_its_own(host) {
                set_proof(new, host, Some((ProofState::Pending, &new_token(seed, &document, host))));
            }
        }
    }

    /// A version of the plan that is still being rolled out counts too.
    fn is_demanded(&self, document: &Object) -> bool {
        let name = document.get("plan").and_then(|plan| plan.as_str()?.parse().ok());
        let versions = name.and_then(|name| self.catalogue.versions_of(&DocumentPath::plan(&name)));
        let in_force = versions.into_iter().flat_map(|versions| {
            versions.partial.into_iter().map(|partial| partial.document).chain(versions.active)
        });
        let mut plans =
            in_force.filter_map(SignedDocument::source).filter_map(|plan| check_plan(&plan, None, None).0);
        plans.any(|plan| plan.demands_proof())
    }
}
