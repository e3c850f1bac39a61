//! The results that an operator accepts, such as tenants that are known to be without failover.

use std::str::FromStr;

use graticule_gossip_core::RegionName;
use graticule_node_policy::policy::{PlanName, Tenant, TenantId};

use crate::imported::Directory;

/// What an operator demands of a fleet.
#[derive(Debug, Default)]
pub(crate) struct Criteria {
    pub(crate) acceptances: Vec<Acceptance>,
    /// Whether requests that fail in a degraded region count as refused.
    pub(crate) requires_spill: bool,
}

/// An operator's statement that some tenants may fail in a rehearsal. It is written as `TENANT` or `plan:PLAN`,
/// optionally followed by `@REGION`.
#[derive(Debug, Clone)]
pub(crate) struct Acceptance {
    tenants: Tenants,
    region: Option<RegionName>,
}

#[derive(Debug, Clone)]
enum Tenants {
    One(TenantId),
    OfPlan(PlanName),
}

impl Acceptance {
    /// Returns whether a tenant may be refused when `region` fails, or, without a region, not be exercised.
    pub(super) fn covers(&self, tenant: &Tenant, region: Option<&str>) -> bool {
        let is_named = match &self.tenants {
            Tenants::One(id) => tenant.id == *id,
            Tenants::OfPlan(plan) => tenant.plan.as_ref() == Some(plan),
        };
        is_named && self.region.as_ref().is_none_or(|own| Some(own.as_str()) == region)
    }

    /// Returns a sentence if it names something that does not exist. Removing a tenant must not break a pipeline.
    pub(super) fn warning(&self, directory: &Directory) -> Option<String> {
        let policy = directory.policy();
        let unknown = match (&self.tenants, &self.region) {
            (Tenants::One(id), _) if policy.tenant_by_id(id).is_none() => format!("tenant {id}"),
            (Tenants::OfPlan(plan), _) if policy.plans.iter().all(|(name, _)| name != plan) => {
                format!("plan {plan}")
            }
            (_, Some(region)) if policy.fleet.region_by_name(region).is_none() => format!("region {region}"),
            _ => return None,
        };
        Some(format!("The {unknown} is accepted, but does not exist."))
    }
}

impl FromStr for Acceptance {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str =
            "expected TENANT or plan:PLAN, optionally with @REGION, such as berlin@eu-central";
        let (name, region) = match text.split_once('@') {
            Some((name, region)) => (name, Some(region.parse().map_err(|_| EXPECTED)?)),
            None => (text, None),
        };
        let tenants = match name.strip_prefix("plan:") {
            Some(plan) => Tenants::OfPlan(plan.parse().map_err(|_| EXPECTED)?),
            None => Tenants::One(name.parse().map_err(|_| EXPECTED)?),
        };
        Ok(Self { tenants, region })
    }
}
