//! Metrics of the keys of token issuers.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_core::Moment;
use graticule_node_core::metrics::{Exposition, Kind};

use crate::node_state::{IssuerKeys, IssuerTable};

/// Adds the metric families if a tenant has an issuer whose keys are fetched.
pub(super) fn write(issuers: &IssuerKeys, now: Moment, page: &mut Exposition) {
    let table = issuers.table();
    if table.is_empty() {
        return;
    }
    let help = "Time since the keys of an issuer were fetched, or since a document named it; the 100 oldest.";
    page.family("graticule_issuer_keys_age_seconds", Kind::Gauge, help);
    for (issuer, age) in oldest(&table, now) {
        page.sample(&[("issuer", issuer)], age.as_secs_f64());
    }
    let help = "Attempts to fetch the keys of issuers, by result.";
    page.family("graticule_issuer_fetches_total", Kind::Counter, help);
    let counts = [("success", &issuers.successes), ("failure", &issuers.failures)];
    page.samples("result", counts.map(|(result, count)| (result, count.load(Ordering::Relaxed))));
}

/// Returns the URLs with the oldest keys, the oldest first. Several sources can have the same URL.
fn oldest(table: &IssuerTable, now: Moment) -> Vec<(&str, Duration)> {
    let mut ages = BTreeMap::<&str, Duration>::new();
    for (source, issuer) in table {
        let age = ages.entry(source.location.url()).or_default();
        *age = issuer.state().age(now).max(*age);
    }
    let mut oldest: Vec<_> = ages.into_iter().collect();
    oldest.sort_by_key(|(_, age)| std::cmp::Reverse(*age));
    oldest.truncate(SERIES_MAX);
    oldest
}

const SERIES_MAX: usize = 100;
