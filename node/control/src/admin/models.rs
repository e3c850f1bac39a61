//! Lists what this node has sent to the providers of models.

use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_api::ModelTraffic;
use graticule_node_base::cost::Cost;
use graticule_node_link::models::ModelMeters;

pub(super) fn list(meters: &ModelMeters) -> Vec<ModelTraffic> {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let mut list = Vec::new();
    meters.for_each(|tenant, target, meter| {
        list.push(ModelTraffic {
            tenant: tenant.to_owned(),
            provider: target.provider.to_string(),
            model: target.model.to_string(),
            requests: read(&meter.requests),
            failures: read(&meter.failures),
            input_tokens: read(&meter.input_tokens),
            output_tokens: read(&meter.output_tokens),
            cost: Some(read(&meter.cost)).filter(|cost| *cost > 0).map(|cost| Cost(cost).to_string()),
            streams: meter.first_token_counts.iter().map(read).sum(),
            first_token_sum_ms: read(&meter.first_token_sum_us) as f64 / 1e3,
            last_failure: meter.last_failure.load().as_deref().cloned(),
        });
    });
    list
}
