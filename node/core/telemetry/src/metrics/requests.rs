//! Metrics of the requests, errors and durations of every tenant.

use graticule_node_base::Reason;
use graticule_node_base::cache_outcome::CacheResult;
use graticule_node_base::outcome::{Class, RequestResult, Role};
use graticule_node_routing::request_counters::{DURATION_BOUNDS_MS, LATENCY_BOUNDS_MS, Totals};

use super::{ByRole, Exposition, Kind, TenantSeries};

/// A counter: its name, its help text, and the function that reads it.
type Row = (&'static str, &'static str, fn(&Totals) -> u64);

/// A family with several samples for each series: its name, kind and help text, and the function that writes them.
type FamilyRow = (&'static str, Kind, &'static str, fn(&Series<'_>, &mut Exposition));

/// Adds the metric families of requests. `unknown_tenant` counts those without a known tenant.
///
/// Counters that are zero are written too: `increase()` misses the value with which a series begins.
pub fn write_requests(tenants: &TenantSeries, unknown_tenant: &ByRole, page: &mut Exposition) {
    let all = tenants.series().chain([(TenantSeries::UNKNOWN, unknown_tenant)]);
    let series: Vec<_> = all.flat_map(|(tenant, totals)| Series::by_role(tenant, totals)).collect();
    for (name, kind, help, write) in FAMILIES {
        page.family(name, kind, help);
        for one in &series {
            write(one, page);
        }
    }
    for (name, help, value) in COUNTERS {
        page.counters(name, help);
        for one in &series {
            page.sample(&one.labels, value(one.totals) as f64);
        }
    }
}

/// The requests of one tenant in one role.
struct Series<'s> {
    labels: [(&'static str, &'s str); 2],
    totals: &'s Totals,
}

impl<'s> Series<'s> {
    /// Returns the series of a tenant.
    fn by_role(tenant: &'s str, totals: &'s ByRole) -> impl Iterator<Item = Self> {
        let roles = Role::ALL.into_iter().zip(totals.iter());
        roles.map(move |(role, totals)| Self {
            labels: [("tenant", tenant), ("role", role.into_str())],
            totals,
        })
    }
}

fn write_classes(series: &Series<'_>, page: &mut Exposition) {
    let [tenant, role] = series.labels;
    for (class, count) in Class::ALL.into_iter().zip(series.totals.classes) {
        page.sample(&[tenant, role, ("class", class.label())], count as f64);
    }
}

fn write_failures(series: &Series<'_>, page: &mut Exposition) {
    let [tenant, role] = series.labels;
    for (result, count) in RequestResult::FAILURES.into_iter().zip(series.totals.failures) {
        page.sample(&[tenant, role, ("result", result.into_str())], count as f64);
    }
}

fn write_reasons(series: &Series<'_>, page: &mut Exposition) {
    let [tenant, role] = series.labels;
    for (reason, count) in Reason::ALL.into_iter().zip(series.totals.reasons) {
        page.sample(&[tenant, role, ("reason", reason.row().label)], count as f64);
    }
}

fn write_cache_results(series: &Series<'_>, page: &mut Exposition) {
    let [tenant, role] = series.labels;
    for (result, count) in CacheResult::ALL.into_iter().zip(series.totals.cache) {
        page.sample(&[tenant, role, ("result", result.into_str())], count as f64);
    }
}

fn write_durations(series: &Series<'_>, page: &mut Exposition) {
    page.histogram(&series.labels, &DURATION_BOUNDS_MS, &series.totals.durations, series.totals.duration_us);
}

fn write_latencies(series: &Series<'_>, page: &mut Exposition) {
    page.histogram(&series.labels, &LATENCY_BOUNDS_MS, &series.totals.latencies, series.totals.latency_us);
}

const FAMILIES: [FamilyRow; 6] = [
    (
        "graticule_requests_total",
        Kind::Counter,
        "Completed requests, by role of this node and class of status.",
        write_classes,
    ),
    (
        "graticule_request_failures_total",
        Kind::Counter,
        "Requests that ended with a 5xx status, a gRPC error, a broken body or a timeout of the client.",
        write_failures,
    ),
    (
        "graticule_refusals_total",
        Kind::Counter,
        "Requests that this node did not forward, or got no response to, by reason.",
        write_reasons,
    ),
    (
        "graticule_request_duration_seconds",
        Kind::Histogram,
        "Time from a request's head to the end of its response, or until an upgrade or a TCP connection is established.",
        write_durations,
    ),
    (
        "graticule_response_head_seconds",
        Kind::Histogram,
        "Time from a request's head to the head of its response, or until the client gave up.",
        write_latencies,
    ),
    (
        "graticule_cache_requests_total",
        Kind::Counter,
        "Requests that the cache of this node has handled, by result.",
        write_cache_results,
    ),
];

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
    fn every_series_exists_before_its_first_request() {
        let text = |unknown: &ByRole| {
            let mut page = Exposition::default();
            write_requests(&TenantSeries::new(1), unknown, &mut page);
            page.text()
        };
        let mut unknown = ByRole::default();
        let before = text(&unknown);
        let totals = &mut unknown[Role::Serving as usize];
        totals.classes[Class::ServerError as usize] = 2;
        totals.reasons[Reason::Overloaded as usize] = 2;
        totals.cache[CacheResult::Miss as usize] = 2;
        let after = text(&unknown);
        let changed: Vec<_> = after.lines().filter(|line| line.ends_with("} 2")).collect();
        assert_eq!(changed.len(), 3, "{after}");
        for line in changed {
            assert!(before.contains(&line.replace("} 2", "} 0\n")), "{line}");
        }
    }
}
