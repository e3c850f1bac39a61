//! Lists what this node has sent to the providers of models.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_api::{Finding, ModelTraffic};
use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_base::cost::Cost;
use graticule_node_diagnosis::local;
use graticule_node_models::{KeyTable, ModelMeter, ModelMeters, ModelState};
use graticule_node_policy::policy::{
    ClientCountry, ModelAlias, ModelTarget, Policy, Provider, Tenant, TenantId,
};
use graticule_node_routing::providers::ProviderRules;

use super::pools::FAILURE_AGE_MAX;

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
            streams: read(&meter.streams),
            first_token_sum_ms: read(&meter.first_token_sum_us) as f64 / 1e3,
            last_failure: meter.last_failure.load().as_deref().map(|(_, cause)| cause.clone()),
        });
    });
    list
}

/// Returns one finding for each provider with a model that rests, or whose requests fail.
pub(super) fn findings(state: &ModelState, policy: &Policy, region: &str, now: Moment) -> Vec<Finding> {
    let mut by_provider = BTreeMap::new();
    state.meters.for_each(|id, target, meter| {
        let tenant = find(policy, id);
        let rest = meter.resting(now).map(|(cause, left)| {
            format!("{cause}; it rests until it answers a probe, at most {} s more", left.as_secs() + 1)
        });
        let lasting = || lasting_failure(meter, policy, tenant?, target, now);
        let is_in_use = match tenant {
            Some(tenant) => aliases(tenant).any(|alias| alias.targets.contains(target)),
            // The meters beyond the limit have no id.
            None => id.parse::<TenantId>().is_err(),
        };
        if is_in_use && let Some(cause) = rest.or_else(|| meter.failing(now)).or_else(lasting) {
            let (_, tenants) = by_provider
                .entry(target.provider.clone())
                .or_insert_with(|| (format!("{target}: {cause}"), Vec::new()));
            tenants.push(id.to_owned());
        }
    });
    by_provider
        .into_iter()
        .map(|(provider, (cause, tenants))| local::provider(provider.as_str(), region, cause, tenants))
        .collect()
}

/// Returns the findings about key files, which need no request to show. Those of tenants never hide the platform's.
pub(super) fn key_findings(
    keys: &KeyTable,
    policy: &Policy,
    here: RegionIndex,
    region: &str,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for provider in &policy.fleet.providers {
        let Some(file) = &provider.key else { continue };
        let name = provider.name.as_str();
        if let Some(cause) = keys.fault(None, provider) {
            findings.push(local::provider_key(name, region, cause, Vec::new()));
        } else if keys.platform.get(&provider.key_tag).is_some_and(Option::is_none) {
            let lacks_key =
                |tenant: &Tenant| may_call(tenant, provider, here) && !keys.has_own(&tenant.id, provider);
            let tenants =
                policy.tenants.iter().filter(|tenant| lacks_key(tenant)).map(|tenant| tenant.id.to_string());
            findings.extend(local::missing_provider_key(name, region, file, tenants.collect()));
        }
        let faults =
            keys.tenants.keys().filter_map(|id| Some((id.to_string(), keys.fault(Some(id), provider)?)));
        let (tenants, causes): (Vec<_>, Vec<_>) = faults.unzip();
        findings
            .extend(causes.into_iter().next().map(|cause| local::provider_key(name, region, cause, tenants)));
    }
    findings
}

fn may_call(tenant: &Tenant, provider: &Provider, from: RegionIndex) -> bool {
    let permissions = tenant.permissions().filter(|permission| permission.all.contains(from));
    permissions.flat_map(|permission| &permission.providers).any(|(venue, _)| venue.provider == provider.name)
}

/// Calls `visit` with each target that counts as failing until it answers, and with the cause.
pub(super) fn for_each_lasting(
    meters: &ModelMeters,
    policy: &Policy,
    now: Moment,
    mut visit: impl FnMut(&Tenant, &ModelTarget, String),
) {
    meters.for_each(|id, target, meter| {
        if let Some(tenant) = find(policy, id)
            && let Some(cause) = lasting_failure(meter, policy, tenant, target, now)
        {
            visit(tenant, target, cause);
        }
    });
}

/// Only the first choice of an alias is certain to be tried again, which shows its repair.
fn lasting_failure(
    meter: &ModelMeter,
    policy: &Policy,
    tenant: &Tenant,
    target: &ModelTarget,
    now: Moment,
) -> Option<String> {
    let cause = meter.failing_within(FAILURE_AGE_MAX, now)?;
    let rules = ProviderRules::of(&policy.fleet, tenant, "/", ClientCountry::NotAsked);
    let is_first = aliases(tenant).any(|alias| {
        rules.targets(alias).first().map(|permitted| permitted.target).or(alias.targets.first())
            == Some(target)
    });
    is_first.then_some(cause)
}

fn find<'p>(policy: &'p Policy, id: &str) -> Option<&'p Tenant> {
    let tenant = policy.tenant(policy.tenant_by_id(&id.parse().ok()?)?)?;
    Some(tenant)
}

fn aliases(tenant: &Tenant) -> impl Iterator<Item = &ModelAlias> {
    tenant.models.iter().flat_map(|models| models.values())
}
