//! Metrics of automatic certificates.

use std::sync::atomic::Ordering;

use graticule_node_telemetry_core::metrics::Exposition;

use crate::handle::Acme;
use crate::report::DomainState;

/// Adds the families of automatic certificates, without samples if they are not enabled.
pub fn write(acme: Option<&Acme>, page: &mut Exposition) {
    let counts = acme.map(|acme| &acme.counts);
    page.counters("graticule_acme_orders_total", "Attempts of this node to obtain a certificate, by result.");
    let orders = counts.into_iter().flat_map(|counts| {
        [("issued", &counts.issued), ("failed", &counts.failed), ("rate-limited", &counts.rate_limited)]
    });
    page.samples("result", orders.map(|(result, count)| (result, count.load(Ordering::Relaxed))));
    page.gauges("graticule_acme_domains", "Hosts of the fleet's tenants, by the state of their certificate.");
    let domains = counts.into_iter().flat_map(|counts| DomainState::MANAGED.into_iter().zip(&counts.domains));
    page.samples("state", domains.map(|(state, count)| (state.into_str(), count.load(Ordering::Relaxed))));
    for (name, help, flag) in [
        (
            "graticule_acme_can_order",
            "Whether the node reaches a CA and has the certificates of its peers.",
            counts.map(|counts| &counts.can_order),
        ),
        (
            "graticule_acme_store_failing",
            "Whether the node cannot save certificates.",
            counts.map(|counts| &counts.is_disk_failing),
        ),
    ] {
        page.gauges(name, help);
        if let Some(flag) = flag {
            page.sample(&[], flag.load(Ordering::Relaxed).into());
        }
    }
}
