//! Metrics of the keys of token issuers.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_state::{IssuerKeys, IssuerTable};
use graticule_node_telemetry_core::metrics::Exposition;

/// Adds the metric families if a tenant has an issuer whose keys are fetched.
pub(super) fn write(issuers: &IssuerKeys, now: Moment, page: &mut Exposition) {
    let table = issuers.table();
    if table.is_empty() {
        return;
    }
    let help = "Time since the keys of an issuer were fetched, or since a document named it; the 100 oldest.";
    page.gauges("graticule_issuer_keys_age_seconds", help);
    for (issuer, age) in oldest(&table, now) {
        page.sample(&[("issuer", issuer)], age.as_secs_f64());
    }
    let help = "Attempts to fetch the keys of issuers, by result.";
    page.counters("graticule_issuer_fetches_total", help);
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use graticule_node_policy::policy::{KeyLocation, KeySource};
    use graticule_node_state::Issuer;

    use super::*;

    /// Returns an issuer that a document has named at `second`. Each `second` has other authorities.
    fn issuer(url: &str, second: u8) -> (Arc<KeySource>, Arc<Issuer>) {
        let source = KeySource {
            location: KeyLocation::KeySet(url.into()),
            authorities: [vec![second]].into(),
            networks: None,
        };
        (Arc::new(source), Arc::new(Issuer::new(Moment::from_millis(u64::from(second) * 1_000))))
    }

    fn text(table: IssuerTable) -> String {
        let issuers = IssuerKeys::default();
        let mut page = Exposition::default();
        issuers.set_table(table);
        write(&issuers, Moment::from_millis(200_000), &mut page);
        page.text()
    }

    #[test]
    fn node_without_issuers_has_no_metrics_of_them() {
        assert_eq!(text(IssuerTable::new()), "");
    }

    #[test]
    fn sources_with_the_same_url_have_one_series_with_the_highest_age() {
        let text = text([issuer("https://a", 50), issuer("https://a", 150)].into());
        assert_eq!(text.matches("{issuer=").count(), 1, "{text}");
        assert!(text.contains("graticule_issuer_keys_age_seconds{issuer=\"https://a\"} 150\n"), "{text}");
    }

    #[test]
    fn only_the_100_oldest_issuers_have_a_series() {
        let text = text((0..=100).map(|second| issuer(&format!("https://{second}"), second)).collect());
        assert_eq!(text.matches("{issuer=").count(), 100);
        assert!(!text.contains("https://100"), "{text}");
    }
}
