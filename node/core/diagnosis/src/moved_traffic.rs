//! Reports the regions whose requests go elsewhere, because they are degraded or an operator has cordoned them in part.
//!
//! These requests are still served, so no other rule reports the regions.

use std::collections::BTreeSet;

use graticule_node_api::Finding;

use crate::kind::{Kind, NAMES_MAX, Severity};
use crate::words::listed;

/// A tenant whose requests a node spills from a region.
#[derive(Debug, Clone, Copy)]
pub struct SpilledTenant<'a> {
    pub tenant: &'a str,
    pub percent: u8,
    /// Why, in words.
    pub cause: &'a str,
    pub is_recovering: bool,
}

/// Returns one finding for all tenants, with the figures of the worst. It is a notice once all are recovering.
pub fn degraded_region(region: &str, spilled: &[SpilledTenant<'_>]) -> Option<Finding> {
    let worst = spilled.iter().max_by_key(|spilled| (!spilled.is_recovering, spilled.percent))?;
    let tenants: BTreeSet<_> = spilled.iter().map(|spilled| spilled.tenant).collect();
    let tenants = Vec::from_iter(tenants);
    let (severity, state) =
        if worst.is_recovering { (Severity::Notice, "recovering") } else { (Severity::Warning, "degraded") };
    let summary = format!("region {region} is {state} for {}", listed(&tenants));
    let cause = format!(
        "{}; {} % of the requests of {} go to other regions",
        worst.cause, worst.percent, worst.tenant
    );
    Some(Finding {
        region: Some(region.to_owned()),
        tenants: tenants.into_iter().take(NAMES_MAX).map(str::to_owned).collect(),
        ..Kind::RegionDegraded.finding(severity, region, summary, cause)
    })
}

/// Returns the notice that a region is cordoned for `percent` of the requests of one tenant, or of all tenants.
pub fn dialled_region(region: &str, tenant: Option<&str>, percent: u8) -> Finding {
    let whose = tenant.unwrap_or("all tenants");
    let option = tenant.map_or_else(String::new, |tenant| format!(" --tenant {tenant}"));
    let summary = format!("region {region} is cordoned for {percent} % of the requests of {whose}");
    let cause = "an operator has moved them to other regions, where those may and can serve them".to_owned();
    Finding {
        region: Some(region.to_owned()),
        tenants: tenant.into_iter().map(str::to_owned).collect(),
        action: format!("Run `graticule uncordon {region}{option}` when the work is done."),
        ..Kind::Cordoned.finding(Severity::Notice, &format!("{whose} in {region}"), summary, cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn region_is_a_warning_until_all_of_its_tenants_recover() {
        let recovering = SpilledTenant { tenant: "blog", percent: 90, cause: "well", is_recovering: true };
        let failing = SpilledTenant { tenant: "shop", percent: 40, cause: "ill", is_recovering: false };
        let both = degraded_region("eu", &[recovering, failing]).unwrap();
        assert_eq!(both.severity, "warning");
        assert!(both.cause.starts_with("ill; 40 % of the requests of shop"), "{both:?}");
        assert_eq!(degraded_region("eu", &[recovering]).unwrap().severity, "notice");
    }
}
