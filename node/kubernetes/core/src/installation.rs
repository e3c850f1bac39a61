//! Applies the controller's own settings to all translated rules.
//!
//! These are the defaults of pools, the headers that ingress-nginx sets, the user agents and referrers that it blocks,
//! and the labels of requests.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::lifts::LIFTS_ANNOTATION;
use crate::model::{Action, Condition, Host, Kind, PathMatch, Rule, Stage, Table};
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
    // A CGI program would take `Proxy` for the variable `HTTP_PROXY`.
    let request = Table::from_iter([
        ("proxy".to_owned(), false.into()),
        ("x-scheme".to_owned(), json!({"template": "{scheme}"})),
    ]);
    let blocked = config.blocked_headers();
    for tenant in tenants {
        let Traffic::Http(entries) = &mut tenant.traffic else { continue };
        add_blocks(&blocked, &tenant.host, entries);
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
            if is_like_nginx {
                add_headers("response", &headers, rule);
                if matches!(rule.action, Action::Forward(_)) {
                    add_headers("request", &request, rule);
                }
            }
            let lifts: Vec<_> = resources.listed(&rule.source, LIFTS_ANNOTATION).collect();
            if !lifts.is_empty() {
                rule.policies.insert("lifts".to_owned(), json!(lifts));
            }
            // Last, because the names of pools depend on their settings.
            if settings.request_labels {
                let labels = labels(rule);
                rule.policies.insert("labels".to_owned(), labels);
            }
        }
    }
}

/// Puts the refusals first, if an Ingress serves the host.
fn add_blocks(blocked: &[(String, String)], host: &Host, entries: &mut Vec<Entry>) {
    for header in blocked {
        let mut rules = entries.iter().map(|entry| &entry.rule);
        let Some(oldest) =
            rules.find(|rule| rule.source.kind == Kind::Ingress && !rule.is_closed() && !rule.is_challenge())
        else {
            return;
        };
        let condition = Condition {
            path: PathMatch::Prefix("/".to_owned()),
            header_regexes: vec![header.clone()],
            stage: Stage::Server,
            ..Condition::default()
        };
        let rule = Rule::new(oldest.source.clone(), host.clone(), condition, Action::Close(403));
        entries.insert(0, Entry { rule, regions: BTreeMap::new() });
    }
}

/// Adds the changes of the headers that a rule does not change itself.
fn add_headers(direction: &str, changes: &Table, rule: &mut Rule) {
    for (name, change) in changes {
        let own = &mut rule.policies.entry("headers").or_insert(Value::Null)[direction][name];
        if own.is_null() {
            own.clone_from(change);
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
