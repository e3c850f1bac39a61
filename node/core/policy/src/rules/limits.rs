//! `limits`: limits for every request of a tenant, which a route can replace.

use std::time::Duration;

use graticule_node_reader::shape::Key;
use graticule_node_reader::{key, keys};

use super::GateRoute;
use super::explanation::Explanation;
use super::route_policy::{Comparison, Loss, Protection, RoutePolicy, Scope, Section};
use crate::digest::Canonical;
use crate::effect::Effect;

keys! {
    /// The limits for every request of a tenant, in addition to those of nodes and pools.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct RequestLimits: Default {
        /// A longer request body gets 413.
        pub body_bytes_max: Option<u64> = size(0..=1 << 40).optional();
        /// The time until the response begins, including retries.
        pub request_timeout: Option<Duration> = duration(millis(1)..=hours(24)).optional();
    }
}

// The tenant's own `limits` is not part of its gate, so this covers routes only.
impl RoutePolicy for RequestLimits {
    const DECLARED: Key =
        key!("limits", "The upload limit and the timeout of requests.", table(Self::KEYS).or_false());
    const SCOPE: Scope = Scope::Routes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.limits, Self::KEY, |node| Self::read(section.diagnostics(), node));
    }

    fn effect(_: Comparison<'_>) -> Effect {
        Effect::Neutral
    }

    fn protection() -> Protection {
        Protection::Exact(losses)
    }

    fn explain(_: &mut Explanation<'_>) {
        // A hypothetical request has no body and takes no time.
    }
}

fn losses(protected: &GateRoute, other: &GateRoute) -> Vec<Loss> {
    let bytes_max = |route: &GateRoute| {
        route.limits.as_ref().and_then(|limits| limits.table.body_bytes_max).unwrap_or(u64::MAX)
    };
    if bytes_max(other) > bytes_max(protected) { vec![Loss::of("limits.body_bytes_max")] } else { Vec::new() }
}

pub(crate) fn canonical(limits: RequestLimits) -> Canonical {
    let milliseconds = |timeout: Duration| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let number = |number: u64| Canonical::default().number(number);
    Canonical::default()
        .maybe(limits.body_bytes_max.map(number))
        .maybe(limits.request_timeout.map(milliseconds).map(number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::load;
    use crate::document::testing::{fleet_source, shown, tenant};

    fn limits(table: &str) -> Result<RequestLimits, String> {
        let mut source = tenant("a", "allow = [\"any\"]");
        source.text = format!("limits = {{ {table} }}\n{}", String::from_utf8_lossy(&source.text)).into();
        let loaded = load(&fleet_source(), &[source]).map_err(|diagnostics| shown(&diagnostics))?;
        Ok(loaded.policy.tenants[0].limits)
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
