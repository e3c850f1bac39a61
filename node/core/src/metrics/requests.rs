//! Metrics of the requests, errors and durations of every tenant.

use super::{ByRole, Exposition, Kind, TenantSeries};
use crate::Reason;
use crate::outcome::{Class, Role};
use crate::shared::{DURATION_BOUNDS_MS, Totals};

/// A counter: its name, its help text, and the function that reads it.
type Row = (&'static str, &'static str, fn(&Totals) -> u64);

/// Adds the metric families of requests. `unknown_tenant` counts those without a known tenant.
pub fn write_requests(tenants: &TenantSeries, unknown_tenant: &ByRole, page: &mut Exposition) {
    let series: Vec<_> = tenants.series().chain([(TenantSeries::UNKNOWN, unknown_tenant)]).collect();
    let each = |page: &mut Exposition, write: &dyn Fn(&mut Exposition, &str, Role, &Totals)| {
        for (tenant, totals) in &series {
            for (role, totals) in Role::ALL.into_iter().zip(totals.iter()) {
                // A role that a tenant never had has no series.
                if totals.requests() > 0 {
                    write(page, tenant, role, totals);
                }
            }
        }
    };
    page.family(
        "graticule_requests_total",
        Kind::Counter,
        "Completed requests, by role of this node and class of status.",
    );
    each(page, &|page, tenant, role, totals| {
        for (class, count) in Class::ALL.into_iter().zip(totals.classes).filter(|(_, count)| *count > 0) {
            page.sample(
                &[("tenant", tenant), ("role", role.label()), ("class", class.label())],
                count as f64,
            );
        }
    });
    page.family(
        "graticule_refusals_total",
        Kind::Counter,
        "Requests that this node did not forward, or got no response to, by reason.",
    );
    each(page, &|page, tenant, role, totals| {
        for (reason, count) in Reason::ALL.into_iter().zip(totals.reasons).filter(|(_, count)| *count > 0) {
            page.sample(
                &[("tenant", tenant), ("role", role.label()), ("reason", reason.row().label)],
                count as f64,
            );
        }
    });
    page.family(
        "graticule_request_duration_seconds",
        Kind::Histogram,
        "Time from a request's head to the end of its response.",
    );
    each(page, &|page, tenant, role, totals| {
        let labels = [("tenant", tenant), ("role", role.label())];
        page.histogram(&labels, &DURATION_BOUNDS_MS, (&totals.durations, totals.duration_us));
    });
    for (name, help, value) in COUNTERS {
        page.family(name, Kind::Counter, help);
        each(page, &|page, tenant, role, totals| {
            page.sample(&[("tenant", tenant), ("role", role.label())], value(totals) as f64);
        });
    }
}

const COUNTERS: [Row; 4] = [
    ("graticule_request_body_bytes_total", "Bytes of request bodies that were read.", |t| t.bytes_up),
    ("graticule_response_body_bytes_total", "Bytes of response bodies that were forwarded.", |t| {
        t.bytes_down
    }),
    (
        "graticule_request_repeats_total",
        "Regions and peers that requests were sent to after the first one.",
        |t| t.repeats,
    ),
    ("graticule_responses_broken_total", "Responses that ended early, on either side.", |t| t.broken),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_roles_and_classes_with_requests_have_series() {
        let mut unknown = ByRole::default();
        unknown[Role::Serving as usize].classes[Class::ClientError as usize] = 2;
        let mut page = Exposition::default();
        write_requests(&TenantSeries::new(1), &unknown, &mut page);
        let text = page.text();
        let counted: Vec<_> =
            text.lines().filter(|line| line.starts_with("graticule_requests_total")).collect();
        assert_eq!(counted, [r#"graticule_requests_total{tenant="(none)",role="serving",class="4xx"} 2"#]);
        assert!(!text.contains("edge") && !text.contains(TenantSeries::OTHER), "{text}");
    }
}
