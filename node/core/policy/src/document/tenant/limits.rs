//! `limits`: limits for every request of a tenant.

use std::time::Duration;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{optional, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{duration, integer};

use crate::document::canonical::Canonical;
use crate::policy::RequestLimits;

settings! {
    RequestLimits {
        body_bytes_max = optional(body_bytes);
        request_timeout = optional(duration(Duration::from_millis(1)..=Duration::from_hours(24)));
    }
}

/// Reads a size of up to 1 TiB.
fn body_bytes(diagnostics: &Diagnostics, node: &Node) -> Option<u64> {
    integer(0..=1 << 40)(diagnostics, node).map(i64::unsigned_abs)
}

pub(super) fn canonical(limits: RequestLimits) -> Canonical {
    let milliseconds = |timeout: Duration| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let number = |number: u64| Canonical::default().number(number);
    Canonical::default()
        .maybe(limits.body_bytes_max.map(number))
        .maybe(limits.request_timeout.map(milliseconds).map(number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::check_tenant;
    use crate::document::testing::{shown, tenant};

    fn limits(table: &str) -> Result<RequestLimits, String> {
        let mut source = tenant("a", "allow = [\"any\"]");
        source.text = format!("limits = {{ {table} }}\n{}", String::from_utf8_lossy(&source.text)).into();
        let (document, diagnostics) = check_tenant(&source, None);
        document.map(|document| document.limits).ok_or_else(|| shown(&diagnostics))
    }

    #[test]
    fn limits_are_read_and_optional() {
        assert_eq!(limits(""), Ok(RequestLimits::default()));
        let read = RequestLimits { body_bytes_max: Some(0), request_timeout: Some(Duration::from_secs(30)) };
        assert_eq!(limits("body_bytes_max = 0, request_timeout = \"30s\""), Ok(read));
    }

    #[test]
    fn invalid_limit_is_an_error() {
        for wrong in [
            "body_bytes_max = -1",
            "body_bytes_max = 1.5",
            "request_timeout = 30",
            "request_timeout = \"0s\"",
        ] {
            assert!(limits(wrong).unwrap_err().contains("tenants/a.toml:1:"), "{wrong}");
        }
    }

    #[test]
    fn limits_are_part_of_the_digest() {
        let some = RequestLimits { body_bytes_max: Some(1), ..RequestLimits::default() };
        let none = RequestLimits::default();
        assert_ne!(canonical(some).digest(), canonical(none).digest());
    }
}
