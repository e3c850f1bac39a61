//! Metrics of the certificates for clients.

use graticule_node_base::validity::Expiry;
use graticule_node_telemetry_core::metrics::Exposition;
use graticule_node_tls::certificates::Certificates;

/// Adds the metric families, without samples if there is no HTTPS listener.
pub(super) fn write(certificates: Option<&Certificates>, page: &mut Exposition) {
    page.gauges("graticule_ingress_certificate_expiry_timestamp_seconds", "When certificates for clients expire, in seconds since 1970, by name of the pair; only those that need a renewal soonest.",
    );
    let mut expiries = certificates.map_or_default(Certificates::expiries);
    expiries.sort_by_key(|(_, validity)| validity.start_s(Expiry::Near));
    expiries.truncate(EXPIRIES_MAX);
    for (pair, validity) in &expiries {
        page.sample(&[("pair", pair)], validity.expires_s as f64);
    }
    page.gauges(
        "graticule_ingress_certificate_lifetime_seconds",
        "The whole time for which certificates for clients are valid.",
    );
    for (pair, validity) in &expiries {
        page.sample(&[("pair", pair)], validity.lifetime_s() as f64);
    }
    page.gauges(
        "graticule_ingress_certificates_faulty",
        "Faulty pairs of certificate and key; the log has the reasons.",
    );
    if let Some(certificates) = certificates {
        page.sample(&[], certificates.faulty() as f64);
    }
}

/// The maximum number of certificates with series of their own. Of ten thousand, only those that need
/// a renewal soonest are of interest.
const EXPIRIES_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use std::fs;

    use graticule_node_runtime::world::World;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn only_soonest_expiries_are_exported_and_faulty_pairs_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        for number in 0..=EXPIRIES_MAX {
            let mut params = CertificateParams::new([format!("host-{number}.example")]).unwrap();
            params.not_after = date_time_ymd(2100 - i32::try_from(number).unwrap(), 1, 1);
            let key = KeyPair::generate().unwrap();
            let file = |ending| directory.path().join(format!("pair-{number}.{ending}"));
            fs::write(file("pem"), params.self_signed(&key).unwrap().pem()).unwrap();
            fs::write(file("key"), key.serialize_pem()).unwrap();
        }
        fs::write(directory.path().join("broken.pem"), "no certificate").unwrap();
        let (certificates, _) = Certificates::load(directory.path().to_owned(), &World::system()).unwrap();
        let mut page = Exposition::default();
        write(Some(&certificates), &mut page);
        let text = page.text();
        // 2050-01-01.
        let expected =
            "graticule_ingress_certificate_expiry_timestamp_seconds{pair=\"pair-50\"} 2524608000\n";
        assert!(text.contains(expected), "{text}");
        assert_eq!(text.matches("{pair=").count(), 2 * EXPIRIES_MAX);
        // The certificates begin in 1975.
        assert!(text.contains("_lifetime_seconds{pair=\"pair-50\"} 2366841600\n"), "{text}");
        assert!(!text.contains("\"pair-0\""), "it expires last: {text}");
        assert!(text.contains("\ngraticule_ingress_certificates_faulty 1\n"), "{text}");
    }
}
