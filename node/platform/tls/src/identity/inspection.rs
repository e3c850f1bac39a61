//! Finds problems in usable certificate files: certificates that are not valid now, expire soon or are not for
//! clients, and ignored data.

use std::path::Path;
use std::time::SystemTime;

use graticule_node_base::validity::Expiry;
use graticule_node_runtime::world::{Disk, World};

use super::fault::date;
use super::{certificate, pem};

/// Returns a warning for each certificate in the file that has expired, expires soon or is not valid
/// yet, and one if part of the file is ignored. An unusable file has no warnings, because it is an error
/// where it is used.
pub fn warnings(disk: &dyn Disk, path: &Path, now: SystemTime) -> Vec<String> {
    let Ok(contents) = disk.read(path, BYTES_MAX) else { return Vec::new() };
    let certificates = pem::certificates(&contents, usize::MAX).unwrap_or_default();
    let dates = certificates.iter().enumerate().filter_map(|(index, der)| {
        let problem = date_problem(der, now)?;
        Some(if certificates.len() == 1 { problem } else { format!("certificate {} {problem}", index + 1) })
    });
    let problems = dates.chain(pem::ignored_certificates(&contents));
    problems.map(|problem| format!("{}: {problem}", path.display())).collect()
}

/// Returns a warning if the first certificate in the file is not for TLS clients. It is no error, because some servers
/// do not check that. `anyExtendedKeyUsage` is not enough for rustls.
pub fn client_usage_warning(disk: &dyn Disk, path: &Path) -> Option<String> {
    let certificates = pem::certificates(&disk.read(path, BYTES_MAX).ok()?, usize::MAX).ok()?;
    let leaf = certificate::parse(certificates.first()?).ok()?;
    let usage = leaf.extended_key_usage().ok()??;
    let problem =
        "lacks `clientAuth` in its extended key usage, so most servers refuse it as a client certificate";
    (!usage.value.client_auth).then(|| format!("{}: {problem}", path.display()))
}

/// Logs the [`warnings`] about a file.
pub fn log_warnings(world: &World, path: &Path) {
    for warning in warnings(&*world.disk, path, world.clock.wall()) {
        tracing::warn!(%warning, "certificates");
    }
}

fn date_problem(der: &[u8], now: SystemTime) -> Option<String> {
    let certificate = certificate::parse(der).ok()?;
    let begin = certificate::system_time(certificate.validity().not_before);
    let end = certificate::system_time(certificate.validity().not_after);
    match end.duration_since(now) {
        _ if begin > now => Some(format!("is not valid before {}", date(begin))),
        Err(_) => Some(format!("expired at {}", date(end))),
        Ok(left) if left <= certificate::validity(begin, end).length(Expiry::Due) => {
            Some(format!("expires in {} days, at {}", left.as_secs() / SECONDS_PER_DAY, date(end)))
        }
        Ok(_) => None,
    }
}

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;
/// The largest size of any certificate file that a node reads.
const BYTES_MAX: usize = super::roots::PEM_BYTES_MAX;

#[cfg(test)]
mod tests {
    use rcgen::date_time_ymd;

    use super::*;
    use crate::identity::testing::{DAY, Machine, authority, odd, today};

    #[test]
    fn expiring_expired_and_future_certificates_are_reported_with_date() {
        let machine = Machine::new();
        let authority = authority("atlas");
        let dated = |from: (i32, u8, u8), to: (i32, u8, u8)| {
            let dates = |params: &mut rcgen::CertificateParams| {
                params.not_before = date_time_ymd(from.0, from.1, from.2);
                params.not_after = date_time_ymd(to.0, to.1, to.2);
            };
            odd(&authority, dates).certificate
        };
        let good = dated((2026, 1, 1), (2027, 6, 1));
        let texts = |contents: &str, now| {
            machine.disk.put("shop.pem", contents);
            warnings(&*machine.disk, "shop.pem".as_ref(), now)
        };
        assert_eq!(texts(&good, today()), Vec::<String>::new());
        assert_eq!(
            texts(&good, today() + 180 * DAY),
            ["shop.pem: expires in 10 days, at 2027-06-01T00:00:00Z"]
        );
        let six_days = dated((2027, 5, 26), (2027, 6, 1));
        assert_eq!([187, 189].map(|day| texts(&six_days, today() + day * DAY).len()), [0, 1]);
        for (other, problem) in [
            (dated((2024, 1, 1), (2024, 2, 1)), "expired at 2024-02-01T00:00:00Z"),
            (dated((2090, 1, 1), (2091, 1, 1)), "is not valid before 2090-01-01T00:00:00Z"),
        ] {
            assert_eq!(texts(&other, today()), [format!("shop.pem: {problem}")]);
            assert_eq!(
                texts(&[&*good, &other].concat(), today()),
                [format!("shop.pem: certificate 2 {problem}")]
            );
        }
        assert_eq!(texts("hello", today()), Vec::<String>::new(), "an unusable file has no warnings");
    }

    #[test]
    fn client_certificate_needs_client_auth_if_it_names_any_usage() {
        use rcgen::ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
        let machine = Machine::new();
        let authority = authority("atlas");
        for (usages, is_named) in
            [(&[][..], false), (&[ServerAuth, ClientAuth], false), (&[ServerAuth], true), (&[Any], true)]
        {
            let issued = odd(&authority, |params| params.extended_key_usages = usages.to_vec());
            machine.disk.put("shop.pem", &*issued.certificate);
            let warning = client_usage_warning(&*machine.disk, "shop.pem".as_ref());
            assert_eq!(warning.is_some(), is_named, "{usages:?}");
        }
    }
}
