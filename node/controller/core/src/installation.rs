//! Adds what the installation asks of all rules: defaults of pools, the headers of ingress-nginx, and labels.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::model::{Action, Kind, Rule};
use crate::nginx::NginxConfig;
use crate::pool_defaults::{BUFFER, PoolDefaults};
use crate::resources::Resources;
use crate::settings::Settings;
use crate::tenant::{Entry, Tenant, Traffic};

pub(crate) fn apply<'t>(
    tenants: impl Iterator<Item = &'t mut Tenant>,
    resources: &Resources,
    settings: &Settings,
) {
    let config: NginxConfig = settings.nginx_defaults.clone().unwrap_or_default();
    let (headers, nginx_pools) = (config.response_headers(), PoolDefaults::of_nginx());
    for tenant in tenants {
        let Traffic::Http(entries) = &mut tenant.traffic else { continue };
        for Entry { rule, .. } in entries {
            let is_ingress = rule.source.kind == Kind::Ingress;
            let is_like_nginx = is_ingress && settings.nginx_defaults.is_some();
            let declined = if is_ingress {
                let ingress = resources.ingresses.get(&rule.source.name);
                ingress.is_some_and(|ingress| !config.buffers_requests(&ingress.metadata)).then_some(BUFFER)
            } else {
                // The timeouts of a route must not be cut short.
                rule.policies.contains_key("limits").then_some("response_timeout")
            };
            if let Action::Forward(shares) = &mut rule.action {
                for pool in shares.iter_mut().filter_map(|share| share.pool.as_mut()) {
                    settings.pool_defaults.apply(pool, declined);
                    if is_like_nginx {
                        nginx_pools.apply(pool, declined);
                    }
                }
            }
            if is_like_nginx && !headers.is_empty() {
                let own = &mut rule.policies.entry("headers").or_insert(Value::Null)["response"];
                let mut all = headers.clone();
                all.extend(own.as_object().cloned().unwrap_or_default());
                *own = all.into();
            }
            // Last, because the names of pools depend on their settings.
            if settings.request_labels {
                let labels = labels(rule);
                rule.policies.insert("labels".to_owned(), labels);
            }
        }
    }
}

fn labels(rule: &Rule) -> Value {
    let kind = if rule.source.kind == Kind::Ingress { "ingress" } else { "route" };
    let mut labels = json!({"namespace": rule.source.name.namespace, kind: rule.source.name.name});
    let Action::Forward(shares) = &rule.action else { return labels };
    let pools = shares.iter().filter(|share| share.weight > 0).filter_map(|share| share.pool.as_ref());
    let by_pool: BTreeMap<_, _> =
        pools.map(|pool| (pool.name(), pool.service().unwrap_or_default())).collect();
    let services: BTreeSet<_> = by_pool.values().copied().collect();
    if services.len() > 1 {
        labels["services"] = json!(by_pool);
    } else if let Some(service) = services.first() {
        labels["service"] = json!(service);
    }
    labels
}
