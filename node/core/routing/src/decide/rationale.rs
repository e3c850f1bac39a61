//! The reasons for a routing decision.

use graticule_node_base::{Reason, RegionIndex};
use graticule_node_mesh::mesh::Cost;
use graticule_node_policy::policy::{ClientCountry, SelectedBy, TenantIndex};

use super::PrimaryUse;
use crate::spill::{Destination, Placement, Shift};

/// The reasons for a routing decision, with a verdict for every region.
///
/// The default contains no information and permits no recording.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rationale {
    /// The tenant, if it was identified.
    pub tenant: Option<TenantIndex>,
    /// The kind of credential that names the tenant, if one does. The edge must verify it before it acts on the
    /// decision.
    pub selected_by: Option<SelectedBy>,
    /// The client's country, if a rule depends on it.
    pub client: ClientCountry,
    /// Whether this node may record addresses and paths of this request, and cache its response. A fallback region may
    /// only if the request is left to it.
    pub record_here: bool,
    /// Whether the request is for the host of the tenant's portal, to which none of its request policies apply.
    pub is_portal: bool,
    /// Why only the tenant's primary may serve the request, if so.
    pub primary: Option<PrimaryUse>,
    /// The pool whose health the request shows; `None` if no other region could relieve it.
    pub destination: Option<Destination>,
    /// Every region of the fleet in the fleet's order; empty if the request was refused before routing.
    pub candidates: Vec<Candidate>,
    pub passed_over: PassedOver,
}

/// The first regions that an operator may have expected a request to go to, and why it has not.
pub type PassedOver = [Option<(RegionIndex, Verdict)>; 3];

impl Rationale {
    /// Returns the reason that the client gets for `reason`, which differs if only the primary could have served it.
    pub fn refusal(&self, reason: Reason) -> Reason {
        if reason == Reason::NoCompliantRegion && self.primary.is_some() {
            Reason::PrimaryUnavailable
        } else {
            reason
        }
    }

    /// Returns the destination if it is not the request's first choice, because that is degraded.
    #[inline]
    pub fn spilled_to(&self) -> Option<Destination> {
        self.destination.filter(|destination| matches!(destination.placement, Placement::SpilledFrom(_)))
    }

    /// Returns why the request goes to its region.
    #[inline]
    pub fn placement(&self) -> Placement {
        self.destination.map_or(Placement::FirstChoice, |destination| destination.placement)
    }

    /// Returns the region that the request goes to, if any.
    pub fn chosen(&self) -> Option<RegionIndex> {
        let chosen = self.candidates.iter().find(|candidate| candidate.verdict == Verdict::Chosen);
        chosen.map(|candidate| candidate.region)
    }
}

/// One region in a rationale.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    pub region: RegionIndex,
    /// Its tier, 0 first; `None` if residency forbids it.
    pub tier: Option<u8>,
    /// The cost of routing to it. For this node's own region, only its load has a cost.
    pub cost: Cost,
    /// The result of its evaluation.
    pub verdict: Verdict,
    /// How many such requests have left it because of its health.
    pub shift: Option<Shift>,
    /// The percentage of such requests for which an operator has cordoned it.
    pub dial_percent: u8,
}

/// The result of evaluating a region. The reasons against it are in the order in which they are checked.
/// `into_str` returns the verdict's label for the admin API, logs and metrics. Labels are stable across versions.
/// `.ci/generate-docs` copies the comments of the variants to docs/generated/refusals.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr, strum::Display, strum::VariantArray)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Verdict {
    /// The request goes here.
    Chosen,
    /// The tenant's residency rules forbid the region.
    Forbidden,
    /// The tenant has no pool in the region.
    NoPool,
    /// Only the tenant's [primary](docs/reference/primary.md) may serve the request, or a failover has
    /// [retired](docs/guides/primary.md#bring-the-region-back) the region.
    Standby,
    /// This request has already failed in the region.
    Tried,
    /// No node of the region has both a healthy backend and, if required, a
    /// [WAF engine](docs/reference/waf.md#engines).
    NoHealthyBackend,
    /// The region's nodes have left probes or requests unanswered.
    Suspect,
    /// The region's nodes are shutting down.
    Draining,
    /// There is no tunnel to a node of the region.
    Unreachable,
    /// The region's usable nodes are [cordoned](docs/guides/cordon.md), or a dial moves most such requests.
    Cordoned,
    /// The region would be chosen, but most such requests are [spilled](docs/reference/graded-health.md) to another
    /// region.
    Degraded,
    /// The region is a fallback, and a preferred region is usable.
    LaterTier,
    /// The region is over its hard limit of load, unlike the chosen region.
    Overloaded,
    /// Another region of the same tier is nearer by round trip and load, or was nearer and is still
    /// [about as near](docs/reference/limits.md#load).
    CostsMore,
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::testing::{country, region};
    use strum::VariantArray;

    use super::*;

    #[test]
    fn nothing_is_recorded_by_default() {
        assert!(!Rationale::default().record_here);
        assert_eq!(Rationale::default().chosen(), None);
    }

    #[test]
    fn chosen_region_is_the_one_with_that_verdict() {
        let candidate = |at, verdict| Candidate {
            region: region(at),
            tier: Some(0),
            cost: Cost(1),
            verdict,
            shift: None,
            dial_percent: 0,
        };
        let candidates = vec![candidate(0, Verdict::CostsMore), candidate(1, Verdict::Chosen)];
        assert_eq!(Rationale { candidates, ..Rationale::default() }.chosen(), Some(region(1)));
    }

    #[test]
    fn every_verdict_has_a_unique_label() {
        let labels: std::collections::BTreeSet<_> = Verdict::VARIANTS.iter().map(Verdict::into_str).collect();
        assert_eq!(labels.len(), Verdict::VARIANTS.len());
    }

    #[test]
    fn labels_are_valid_in_metrics() {
        for verdict in Verdict::VARIANTS {
            assert!(verdict.to_string().bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'));
        }
    }

    #[test]
    fn countries_are_displayed_as_codes() {
        assert_eq!(ClientCountry::Known(country("DE")).to_string(), "DE");
        assert_eq!(ClientCountry::Unknown.to_string(), "unknown");
        assert_eq!(ClientCountry::NotAsked.to_string(), "not-asked");
    }
}
