//! The annotations that limit who may send requests, how many, and how large.

use std::collections::BTreeMap;
use std::net::IpAddr;

use graticule_node_policy::policy::{PasswordUser, Passwords};
use ipnet::IpNet;
use serde_json::{Value, json};

use super::annotations::{Annotations, items};
use super::served::{Cluster, Served};
use super::{cors, modsecurity};
use crate::model::{Name, Table};

/// What all rules of an Ingress have.
#[derive(Default)]
pub(super) struct Policies {
    /// Keys of `[[content]]`.
    pub(super) rule: Table,
    /// The tables of the tenant that they refer to.
    pub(super) tenant: Table,
}

impl Policies {
    pub(super) fn read(
        cluster: &Cluster<'_>,
        ingress: &Served<'_>,
        annotations: &mut Annotations<'_>,
    ) -> Self {
        let mut policies = Self::default();
        let label = ingress.source.label();
        policies.set("networks", networks(annotations));
        policies.set("waf", modsecurity::read(annotations));
        policies.set("cors", cors::read(annotations));
        let bytes =
            annotations.parsed("proxy-body-size", "a size such as `8m`", size).filter(|bytes| *bytes > 0);
        policies.set("limits", bytes.map(|bytes| json!({ "body_bytes_max": bytes })));
        if let Some(consumer) = consumer(cluster, ingress, annotations) {
            policies.set("access", Some(json!({ "consumers": [&label] })));
            policies.tenant.insert("consumers".to_owned(), json!({ &label: consumer }));
        }
        let budgets = budgets(annotations, &label);
        if !budgets.is_empty() {
            policies.set("name", Some(label.into()));
            policies.tenant.insert("budgets".to_owned(), budgets.into());
        }
        policies
    }

    /// Returns only the networks, which also apply where nobody signs in.
    pub(super) fn networks(&self) -> Table {
        self.rule
            .get("networks")
            .map(|networks| ("networks".to_owned(), networks.clone()))
            .into_iter()
            .collect()
    }

    fn set(&mut self, key: &str, value: Option<Value>) {
        self.rule.extend(value.map(|value| (key.to_owned(), value)));
    }
}

fn networks(annotations: &mut Annotations<'_>) -> Option<Value> {
    let mut read = |name: &str| {
        let list = network_list(annotations.raw(name)?);
        if list.is_none() {
            annotations.close(name, "expected addresses or networks with commas between them");
        }
        list
    };
    let lists = [
        ("allow", read("allowlist-source-range").or(read("whitelist-source-range"))),
        ("deny", read("denylist-source-range")),
    ];
    let table: Table =
        lists.into_iter().filter_map(|(key, list)| Some((key.to_owned(), list?.into()))).collect();
    (!table.is_empty()).then(|| table.into())
}

fn network_list(text: &str) -> Option<Vec<String>> {
    let network =
        |item: &str| item.parse::<IpNet>().ok().or_else(|| item.parse::<IpAddr>().ok().map(IpNet::from));
    let mut list: Vec<_> =
        items(text).map(|item| Some(network(item)?.trunc().to_string())).collect::<Option<_>>()?;
    list.sort();
    list.dedup();
    (!list.is_empty()).then_some(list)
}

fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let shift = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        _ => return None,
    };
    Some(digits.parse::<u64>().ok()?.saturating_mul(1 << shift).min(BODY_BYTES_MAX))
}

fn budgets(annotations: &mut Annotations<'_>, label: &str) -> Table {
    let multiplier = annotations.number("limit-burst-multiplier").filter(|factor| *factor > 0).unwrap_or(5);
    let [exempt, alias] =
        ["limit-allowlist", "limit-whitelist"].map(|name| annotations.parsed(name, "networks", network_list));
    let exempt = exempt.or(alias);
    let mut budgets = Table::new();
    for (name, unit) in [("rps", "s"), ("rpm", "m")] {
        let Some(rate) = annotations.number(&format!("limit-{name}")).filter(|rate| *rate > 0) else {
            continue;
        };
        // nginx admits one request in addition to its burst.
        let burst = rate.saturating_mul(multiplier).min(REQUESTS_MAX - 1) + 1;
        let rate = format!("{}/{unit}", rate.min(REQUESTS_MAX));
        let mut budget = json!({ "rate": rate, "burst": burst, "per": "address", "rule": label });
        if let Some(networks) = &exempt {
            budget["except"] = json!({ "networks": networks });
        }
        budgets.insert(format!("{label}-{name}"), budget);
    }
    budgets
}

/// Returns the consumer with the users of `auth-secret`.
fn consumer(cluster: &Cluster<'_>, ingress: &Served<'_>, annotations: &mut Annotations<'_>) -> Option<Value> {
    let reference = annotations.text("auth-secret");
    let format = annotations.text("auth-secret-type").unwrap_or("auth-file");
    let realm = annotations.parsed("auth-realm", "a short text without quotes", |text| {
        Passwords::is_realm(text).then_some(text)
    });
    let lines = match (annotations.raw("auth-type"), reference) {
        (None, None) => return None,
        (None, Some(_)) => {
            annotations.ignore("auth-secret", "there is no `auth-type`, so nobody is asked for a password");
            return None;
        }
        (Some("basic"), Some(reference)) => cluster
            .secret(ingress, reference)
            .and_then(|secret| secret.map(|secret| secret_lines(cluster, &secret, format)).transpose()),
        (Some("basic"), None) => Err("it needs `auth-secret`".to_owned()),
        (Some(_), _) => Err("only `basic` is supported".to_owned()),
    };
    let users = lines.and_then(|lines| lines.map_or(Ok(Vec::new()), |lines| users(&lines, annotations)));
    let users = users.map_err(|why| annotations.close("auth-type", &why)).ok()?;
    Some(json!({ "users": users, "realm": realm.unwrap_or("Restricted") }))
}

fn secret_lines(cluster: &Cluster<'_>, secret: &Name, format: &str) -> Result<Vec<String>, String> {
    let resources = cluster.resources;
    match format {
        "auth-file" => {
            let file = resources
                .secret_text(secret, "auth")
                .ok_or(format!("the Secret {secret} has no text in `auth`"))?;
            Ok(file
                .lines()
                .map(str::trim)
                .filter(|line| !line.is_empty() && !line.starts_with('#'))
                .map(str::to_owned)
                .collect())
        }
        "auth-map" => {
            let names = resources
                .secrets
                .get(secret)
                .and_then(|secret| secret.data.as_ref())
                .into_iter()
                .flat_map(BTreeMap::keys);
            Ok(names
                .map(|name| {
                    format!("{name}:{}", resources.secret_text(secret, name).unwrap_or_default().trim())
                })
                .collect())
        }
        _ => Err("`auth-secret-type` must be `auth-file` or `auth-map`".to_owned()),
    }
}

/// Returns the entries that nodes accept. Of those with one name, the first counts.
fn users(lines: &[String], annotations: &mut Annotations<'_>) -> Result<Vec<String>, String> {
    let mut by_name = BTreeMap::new();
    for line in lines {
        let name = line.split(':').next().unwrap_or_default();
        by_name.entry(name).or_insert_with(|| {
            line.parse::<PasswordUser>().map(|user| format!("{name}:{}", user.hash.as_str()))
        });
    }
    let count = by_name.len();
    let error = by_name.values().find_map(|entry| entry.as_ref().err().copied());
    let users: Vec<_> = by_name.into_values().flatten().collect();
    match error {
        Some(error) if users.is_empty() => return Err(format!("no user of the Secret can sign in: {error}")),
        Some(error) => annotations.differ(format!(
            "`auth-secret`: {} of {count} users cannot sign in: {error}",
            count - users.len()
        )),
        None => {}
    }
    if (1..=Passwords::LISTED_MAX).contains(&users.len()) {
        Ok(users)
    } else {
        Err(format!("the Secret must have 1 to {} users", Passwords::LISTED_MAX))
    }
}

const BODY_BYTES_MAX: u64 = 1 << 40;
const REQUESTS_MAX: u32 = 100_000_000;
