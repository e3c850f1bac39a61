//! Metrics of the requests to the providers of models.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_policy::policy::{ModelTarget, Policy};
use graticule_node_telemetry_core::metrics::{Exposition, Kind, TenantSeries};

use crate::{ModelMeter, ModelMeters};

/// Adds the metric families. Targets are written before their first request, so that `increase()` shows it.
pub fn write(meters: &ModelMeters, policy: &Policy, series: &TenantSeries, page: &mut Exposition) {
    let configured = configured(policy);
    for (name, help, counter, unit) in COUNTERS {
        page.counters(name, help);
        let mut counts: BTreeMap<_, _> = configured.iter().map(|pair| (pair.clone(), 0)).collect();
        meters.for_each(|tenant, target, meter| {
            counts.insert((tenant.to_owned(), target.clone()), counter(meter).load(Ordering::Relaxed));
        });
        for ((tenant, target), count) in &counts {
            page.sample(
                &[("tenant", tenant), ("provider", target.provider.as_str()), ("model", &target.model)],
                series.shown_since_start(tenant, *count) as f64 / unit,
            );
        }
    }

    let empty = ([0; ModelMeter::FIRST_TOKEN_BOUNDS_MS.len() + 1], 0);
    let mut by_target: BTreeMap<_, _> = configured.into_iter().map(|(_, target)| (target, empty)).collect();
    meters.for_each(|_, target, meter| {
        let histogram = &meter.first_tokens;
        let counts = histogram.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        by_target.insert(target.clone(), (counts, histogram.sum_us.load(Ordering::Relaxed)));
    });
    page.family(
        "graticule_model_first_token_seconds",
        Kind::Histogram,
        "Time from a request to the first token of its stream.",
    );
    for (target, (counts, sum_us)) in by_target {
        let labels = [("provider", target.provider.as_str()), ("model", &target.model)];
        page.histogram(&labels, &ModelMeter::FIRST_TOKEN_BOUNDS_MS, &counts, sum_us);
    }
}

/// Returns the first pairs of a tenant and one of its targets. If there are more, their targets also get the shared label.
fn configured(policy: &Policy) -> BTreeSet<(String, ModelTarget)> {
    let mut all = policy.tenants.iter().flat_map(|tenant| {
        let aliases = tenant.models.iter().flat_map(|models| models.values());
        aliases.flat_map(|alias| &alias.targets).map(|target| (tenant.id.as_str(), target))
    });
    let mut pairs: BTreeSet<_> = all.by_ref().take(CONFIGURED_MAX).collect();
    pairs.extend(all.take(CONFIGURED_MAX).map(|(_, target)| (TenantSeries::OTHER, target)));
    pairs.into_iter().map(|(tenant, target)| (tenant.to_owned(), target.clone())).collect()
}

/// The name of a counter, its help text, the function that selects it, and the count that is shown as 1.
type Row = (&'static str, &'static str, fn(&ModelMeter) -> &AtomicU64, f64);

const COUNTERS: [Row; 7] = [
    ("graticule_model_requests_total", "Attempts at a model.", |meter| &meter.requests, 1.0),
    ("graticule_model_failures_total", "Attempts at a model that failed.", |meter| &meter.failures, 1.0),
    (
        "graticule_model_avoided_total",
        "Requests that skipped a model in cooldown.",
        |meter| &meter.avoided,
        1.0,
    ),
    ("graticule_model_input_tokens_total", "Tokens of prompts.", |meter| &meter.input_tokens, 1.0),
    (
        "graticule_model_cached_input_tokens_total",
        "Tokens of prompts that were cached.",
        |meter| &meter.cached_input_tokens,
        1.0,
    ),
    ("graticule_model_output_tokens_total", "Tokens of responses.", |meter| &meter.output_tokens, 1.0),
    ("graticule_model_cost_total", "Cost of tokens.", |meter| &meter.cost, 1e9),
];
/// The number of pairs of a tenant and a target that have series without requests.
const CONFIGURED_MAX: usize = 1_000;
