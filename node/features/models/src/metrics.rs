//! Metrics of the requests to the providers of models.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_telemetry::metrics::{Exposition, Kind};

use crate::{ModelMeter, ModelMeters};

pub fn write(meters: &ModelMeters, page: &mut Exposition) {
    let mut counter = |name, help, value: fn(&ModelMeter) -> f64| {
        page.family(name, Kind::Counter, help);
        meters.for_each(|tenant, target, meter| {
            page.sample(
                &[("tenant", tenant), ("provider", target.provider.as_str()), ("model", &target.model)],
                value(meter),
            );
        });
    };
    counter("graticule_model_requests_total", "Attempts at a model.", |meter| read(&meter.requests));
    counter("graticule_model_failures_total", "Attempts at a model that failed.", |meter| {
        read(&meter.failures)
    });
    counter("graticule_model_input_tokens_total", "Tokens of prompts.", |meter| read(&meter.input_tokens));
    counter("graticule_model_cached_input_tokens_total", "Tokens of prompts that were cached.", |meter| {
        read(&meter.cached_input_tokens)
    });
    counter("graticule_model_output_tokens_total", "Tokens of responses.", |meter| {
        read(&meter.output_tokens)
    });
    counter("graticule_model_cost_total", "Cost of tokens.", |meter| read(&meter.cost) / 1e9);

    let mut by_target = BTreeMap::new();
    meters.for_each(|_, target, meter| {
        let (counts, sum_us) =
            by_target.entry(target.clone()).or_insert(([0; ModelMeter::FIRST_TOKEN_BOUNDS_MS.len() + 1], 0));
        for (count, more) in counts.iter_mut().zip(&meter.first_token_counts) {
            *count += more.load(Ordering::Relaxed);
        }
        *sum_us += meter.first_token_sum_us.load(Ordering::Relaxed);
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

fn read(counter: &AtomicU64) -> f64 {
    counter.load(Ordering::Relaxed) as f64
}
