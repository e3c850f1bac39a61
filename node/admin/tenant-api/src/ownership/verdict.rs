//! Decides whether DNS proves a claim, and whether the claimant gets the host from those who have it.

use graticule_node_policy::document::{Canonical, TenantDocument};
use graticule_node_policy::policy::{DnsZone, HostPattern, HostProof, Life, ProofState, TenantId};

use crate::ownership::observation::{Aliases, Observation};

/// A tenant, as DNS records can name it.
#[derive(Debug, Clone)]
pub(crate) struct Claimant {
    /// The names that only this tenant has: `zone_name`, and the hosts that its plan makes from its id.
    pub(crate) names: Vec<String>,
    pub(crate) zone_name: Option<String>,
    /// The fleet's zone, with a dot in front.
    pub(crate) zone_suffix: Option<String>,
    /// Whether another tenant has had its id, and so its names.
    pub(crate) is_successor: bool,
}

/// Another tenant that is served at the host.
#[derive(Debug, Clone)]
pub(crate) struct Holder {
    pub(crate) claimant: Claimant,
    /// Whether an operator has given it the host, in a file or a plan.
    pub(crate) is_protected: bool,
}

/// Why a claim comes into force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The holders lose the host.
    Proven(ProofState),
    /// The host is free, and the plan no longer demands proof.
    Exempt,
}

/// Why a claim is not in force yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    NoProof,
    /// The resolver has not said whether the host's CNAME names a holder.
    LookupFailed,
    /// The host's CNAME names a holder.
    NamesHolder,
    HeldByOperator,
    /// The host overlaps with another match in a way that the history refuses.
    Taken,
    /// Nothing is in the way, but the proof is not in the history yet.
    NotRecorded,
    /// An operator has to act, for this reason.
    CannotRecord(&'static str),
}

impl Claimant {
    pub(crate) fn of(document: &TenantDocument, life: &Life, zone: Option<&DnsZone>) -> Self {
        let mut claimant =
            Self { is_successor: *life != Life::UNNAMED, ..Self::in_zone(document.id(), zone) };
        let of_plan = document.hosts_of_id().into_iter().filter(HostPattern::is_domain_name);
        claimant.names.extend(of_plan.map(|host| host.to_string()));
        claimant
    }

    /// Returns a tenant with only its name in the fleet's zone, which is not enough to judge its claims.
    pub(crate) fn in_zone(tenant: &TenantId, zone: Option<&DnsZone>) -> Self {
        let zone_name = zone.and_then(|zone| zone.name_of(tenant));
        Self {
            names: zone_name.iter().cloned().collect(),
            zone_name,
            zone_suffix: zone.map(|zone| format!(".{}", zone.name)),
            is_successor: false,
        }
    }

    /// Returns the name that its customer's hosts should point at.
    pub(crate) fn target(&self) -> Option<&str> {
        self.names.first().map(String::as_str)
    }

    /// Decides about an unproven claim. A CNAME outweighs other records, because requests and CAs follow it; two
    /// tenants would otherwise take the host from each other for ever.
    pub(crate) fn judge(
        &self,
        proof: &HostProof,
        found: &Observation,
        holders: &[Holder],
    ) -> Result<Verdict, Obstacle> {
        let Some(state) = self.evidence(proof, found) else {
            let is_exempt = !proof.is_demanded && proof.state == ProofState::Pending && holders.is_empty();
            return if is_exempt { Ok(Verdict::Exempt) } else { Err(Obstacle::NoProof) };
        };
        if holders.iter().any(|holder| holder.is_protected) {
            Err(Obstacle::HeldByOperator)
        } else if holders.iter().any(|holder| holder.claimant.is_named_by(&found.aliases)) {
            Err(Obstacle::NamesHolder)
        } else if holders.is_empty() || found.aliases.is_complete || self.is_named_by(&found.aliases) {
            let is_early = found.leads_to_fleet == Some(false) && !self.is_named_by(&found.aliases);
            Ok(Verdict::Proven(match state {
                ProofState::Cname if is_early => ProofState::EarlyCname,
                ProofState::Txt if is_early => ProofState::EarlyTxt,
                state => state,
            }))
        } else {
            Err(Obstacle::LookupFailed)
        }
    }

    /// Returns whether a host leads to this tenant.
    pub(crate) fn has_arrived(&self, found: &Observation) -> bool {
        self.is_named_by(&found.aliases) || found.leads_to_fleet == Some(true)
    }

    /// Returns the kind of record that proves the claim. The CNAME records of an earlier tenant with this id may still
    /// exist, and so may the one for challenges after a host is lost.
    fn evidence(&self, proof: &HostProof, found: &Observation) -> Option<ProofState> {
        let is_delegated = proof.state != ProofState::Lost
            && found.aliases.is_complete
            && !self.is_other_in_zone(&found.aliases)
            && self
                .challenge_target()
                .is_some_and(|target| found.challenge_aliases.targets.contains(&target));
        if !self.is_successor && (self.is_named_by(&found.aliases) || is_delegated) {
            Some(ProofState::Cname)
        } else {
            (found.has_token(proof) == Some(true)).then_some(ProofState::Txt)
        }
    }

    /// The first name beside the tenant's own decides. What follows is the operator's record, such as one from all names
    /// of a plan to a load balancer, whose label anybody could sign up with.
    pub(crate) fn is_named_by(&self, aliases: &Aliases) -> bool {
        let is_beside = |target: &&String| self.names.iter().any(|name| parent(name) == parent(target));
        aliases.targets.iter().find(is_beside).is_some_and(|target| self.names.contains(target))
    }

    pub(crate) fn challenge_target(&self) -> Option<String> {
        self.zone_name.as_deref().map(DnsZone::challenge_name)
    }

    pub(crate) fn is_in_zone(&self, name: &str) -> bool {
        self.zone_suffix.as_ref().is_some_and(|suffix| name.ends_with(suffix))
    }

    /// Returns whether a chain ends at a name in the fleet's zone that is not this tenant's.
    pub(crate) fn is_other_in_zone(&self, aliases: &Aliases) -> bool {
        let is_other =
            |last: &String| self.is_in_zone(last) && Some(last) != self.challenge_target().as_ref();
        !self.is_named_by(aliases) && aliases.targets.last().is_some_and(is_other)
    }
}

fn parent(name: &str) -> Option<&str> {
    Some(name.split_once('.')?.1)
}

/// Returns the TXT value for a new claim. `random` is drawn for each change.
pub(crate) fn new_token(random: &[u8; 16], document: &TenantDocument, host: &HostPattern) -> String {
    let canonical = Canonical::of("proof").bytes(random).text(document.id().as_str()).text(&host.to_string());
    canonical.digest().to_string().chars().take(HostProof::TOKEN_DIGITS).collect()
}

#[cfg(test)]
mod tests {
    use ProofState::{Cname, Lost, Pending, Txt};

    use super::*;
    use crate::ownership::testing::{claimant, observed, proof};

    const DELEGATION: (&str, &str) = ("ACME", "_acme-challenge.acme.edge.net");

    fn judge(state: ProofState, records: &[(&str, &str)], holders: &[Holder]) -> Result<Verdict, Obstacle> {
        claimant("acme").judge(&proof("www.shop.example", state), &observed(records), holders)
    }

    fn holder(is_protected: bool) -> [Holder; 1] {
        [Holder { claimant: claimant("old"), is_protected }]
    }

    #[test]
    fn own_name_or_token_proves_a_claim() {
        for (record, state) in [
            (("CNAME", "acme.edge.net"), Cname),
            (("CNAME", "acme.app.example"), Cname),
            (DELEGATION, Cname),
            (("TXT", "\"secret\""), Txt),
        ] {
            assert_eq!(judge(Pending, &[record], &holder(false)), Ok(Verdict::Proven(state)), "{record:?}");
            assert!(observed(&[record]).may_prove(&"acme".parse().unwrap(), &proof("a.example", Pending)));
        }
    }

    #[test]
    fn proof_of_a_host_that_still_leads_elsewhere_is_early() {
        let fleet = ["192.0.2.1".parse().unwrap()];
        for (address, state) in [("198.51.100.1", ProofState::EarlyTxt), ("192.0.2.1", Txt)] {
            let found =
                observed(&[("TXT", "secret")]).with_addresses(Some(vec![address.parse().unwrap()]), &fleet);
            assert_eq!(
                claimant("acme").judge(&proof("a.example", Pending), &found, &[]),
                Ok(Verdict::Proven(state))
            );
            assert_eq!(claimant("acme").has_arrived(&found), state == Txt);
        }
    }

    #[test]
    fn addresses_and_records_of_others_prove_nothing() {
        for records in [
            &[("A", "192.0.2.1")][..],
            &[("CNAME", "not-acme.edge.net")],
            &[("CNAME", "acme.edge.net.example")],
            &[("TXT", "secret2")],
            &[("CNAME", "old.edge.net"), DELEGATION],
        ] {
            assert_eq!(judge(Pending, records, &[]), Err(Obstacle::NoProof), "{records:?}");
        }
    }

    #[test]
    fn chain_proves_only_the_first_tenant_that_it_names() {
        let found =
            observed(&["cdn.example", "acme.app.example", "lb.app.example"].map(|name| ("CNAME", name)));
        let claim = proof("www.shop.example", Pending);
        assert_eq!(claimant("lb").judge(&claim, &found, &[]), Err(Obstacle::NoProof));
        let stranger = [Holder { claimant: claimant("lb"), is_protected: false }];
        assert_eq!(claimant("acme").judge(&claim, &found, &stranger), Ok(Verdict::Proven(Cname)));
    }

    #[test]
    fn reused_id_needs_the_token() {
        let successor = Claimant { is_successor: true, ..claimant("acme") };
        let judge = |records: &[_]| successor.judge(&proof("a.example", Pending), &observed(records), &[]);
        assert_eq!(judge(&[("CNAME", "acme.edge.net"), DELEGATION]), Err(Obstacle::NoProof));
        assert_eq!(judge(&[("CNAME", "acme.edge.net"), ("TXT", "secret")]), Ok(Verdict::Proven(Txt)));
    }

    #[test]
    fn holder_keeps_a_host_that_is_an_operators_or_points_at_it() {
        assert_eq!(
            judge(Pending, &[("CNAME", "acme.edge.net")], &holder(true)),
            Err(Obstacle::HeldByOperator)
        );
        let records = [("CNAME", "old.edge.net"), ("TXT", "secret")];
        assert_eq!(judge(Pending, &records, &holder(false)), Err(Obstacle::NamesHolder));
    }

    #[test]
    fn failed_lookup_takes_no_host_over() {
        let found = Observation { aliases: Aliases::default(), ..observed(&[("TXT", "secret")]) };
        let verdict = claimant("acme").judge(&proof("a.example", Pending), &found, &holder(false));
        assert_eq!(verdict, Err(Obstacle::LookupFailed));
    }

    #[test]
    fn lost_host_does_not_return_by_a_forgotten_challenge_record() {
        assert_eq!(judge(Lost, &[DELEGATION], &holder(false)), Err(Obstacle::NoProof));
        assert_eq!(judge(Lost, &[("CNAME", "acme.edge.net")], &holder(false)), Ok(Verdict::Proven(Cname)));
    }

    #[test]
    fn free_host_is_served_when_the_plan_no_longer_demands_proof() {
        let judge = |state, holders: &[Holder]| {
            let proof = HostProof { is_demanded: false, ..proof("a.example", state) };
            claimant("acme").judge(&proof, &observed(&[]), holders)
        };
        assert_eq!(judge(Pending, &[]), Ok(Verdict::Exempt));
        assert_eq!(judge(Pending, &holder(false)), Err(Obstacle::NoProof));
        assert_eq!(judge(Lost, &[]), Err(Obstacle::NoProof));
    }
}
