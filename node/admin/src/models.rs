//! Lists what this node has sent to the providers of models.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_api::{Finding, ModelTraffic};
use graticule_node_base::cost::Cost;
use graticule_node_diagnosis::local;
use graticule_node_models::ModelMeters;
use graticule_node_shared::Moment;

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
            last_failure: meter.last_failure.load().as_deref().map(|(_, cause)| cause.clone()),
        });
    });
    list
}

/// Returns one finding for each provider with a model whose requests fail.
pub(super) fn findings(meters: &ModelMeters, region: &str, now: Moment) -> Vec<Finding> {
    let mut by_provider = BTreeMap::new();
    meters.for_each(|tenant, target, meter| {
        if let Some(cause) = meter.failing(now) {
            let (_, tenants) = by_provider
                .entry(target.provider.clone())
                .or_insert_with(|| (format!("{target}: {cause}"), Vec::new()));
            tenants.push(tenant.to_owned());
        }
    });
    by_provider
        .into_iter()
        .map(|(provider, (cause, tenants))| local::provider(provider.as_str(), region, cause, tenants))
        .collect()
}
