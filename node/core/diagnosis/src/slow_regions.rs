//! Finds regions whose backends are slow. Each tenant is compared with itself, so that a changing mix of tenants means nothing.

use std::collections::BTreeMap;

use graticule_node_api::{Finding, Reported, Traffic};

use crate::departure::is_slower;
use crate::kind::{Kind, Severity};
use crate::words::figure;

/// How fast one region serves one tenant.
#[derive(Debug, Clone, Copy)]
struct Service {
    p50_ms: f64,
    usual_ms: Option<f64>,
    per_s: f64,
}

pub(crate) fn findings(traffic: &[Reported<Traffic>]) -> Vec<Finding> {
    let mut regions = BTreeMap::<_, BTreeMap<_, Service>>::new();
    for Reported { reporter_region, item, .. } in traffic {
        let Some(p50_ms) = item.recent.served_p50_ms else { continue };
        let service = Service { p50_ms, usual_ms: item.usual.served_p50_ms, per_s: item.served_per_s };
        // The nodes of a region share its backends, and the busiest one knows them best.
        let known = regions
            .entry(reporter_region.as_str())
            .or_default()
            .entry(item.tenant.as_str())
            .or_insert(service);
        if (service.usual_ms.is_some(), service.per_s) > (known.usual_ms.is_some(), known.per_s) {
            *known = service;
        }
    }
    let fastest_ms = |tenant: &str| {
        regions.values().filter_map(|services| Some(services.get(tenant)?.p50_ms)).fold(f64::MAX, f64::min)
    };
    regions.iter().filter_map(|(region, services)| finding(region, services, fastest_ms)).collect()
}

fn finding(
    region: &str,
    services: &BTreeMap<&str, Service>,
    fastest_ms: impl Fn(&str) -> f64,
) -> Option<Finding> {
    let mut slow = Vec::new();
    for (tenant, service) in services {
        let elsewhere_ms = fastest_ms(tenant);
        if let Some(usual_ms) = service.usual_ms.filter(|usual_ms| is_slower(service.p50_ms, *usual_ms)) {
            slow.push((Severity::Warning, *tenant, format!("usually {} ms", figure(usual_ms))));
        } else if is_slower(service.p50_ms / 2.0, elsewhere_ms) {
            // This may be by design, for example with a database on another continent.
            slow.push((Severity::Notice, *tenant, format!("{} ms in another region", figure(elsewhere_ms))));
        }
    }
    let (severity, tenant, comparison) = slow.iter().min()?;
    let p50_ms = services.get(tenant)?.p50_ms;
    // One tenant shows a fault of the region only if it is faster elsewhere.
    let is_regional = slow.len() > 1 || is_slower(p50_ms, fastest_ms(tenant));
    (is_regional && slow.len() * 2 > services.len()).then(|| {
        let cause = format!("it serves {tenant} in {} ms, {comparison}", figure(p50_ms));
        Finding {
            region: Some(region.to_owned()),
            tenants: slow.iter().map(|(_, tenant, _)| (*tenant).to_owned()).collect(),
            ..Kind::RegionSlow.finding(*severity, region, format!("region {region} is slow"), cause)
        }
    })
}
