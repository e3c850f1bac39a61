//! Writes request policies to tenant documents. They are copied from the scenario, not from the model, so
//! that node and model each interpret the same text. Only the names of keys and issuers are replaced.

use std::collections::BTreeMap;
use std::fmt::Write;

use graticule_node_reader::table_reader::entries;
use graticule_node_reader::toml_tree::{Node, Value};
use serde_json::json;
use toml::Value as Toml;

use crate::scenario::context::{Context, entry};
use crate::scenario::form::Form;
use crate::scenario::table::Table;
use crate::{credentials, plan};

/// The values of the request policies in a document, by key.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct GateText(BTreeMap<&'static str, Toml>);

impl GateText {
    /// Copies the keys from the table of a tenant or fault.
    pub(super) fn visit(table: &mut Table<'_>) -> Option<Self> {
        unmodelled(table)?;
        let (_, node) = table.source?;
        let values = KEYS.iter().filter_map(|key| Some((*key, copy(&entry(node, key)?.node))));
        let mut values: BTreeMap<_, _> = values.collect();
        for (name, consumer) in values.get_mut("consumers").and_then(Toml::as_table_mut).into_iter().flatten()
        {
            replace_names(name, consumer);
        }
        Some(Self(values))
    }

    /// Returns these values, with those of `base` for every absent key.
    pub(super) fn or(self, mut base: Self) -> Self {
        base.0.extend(self.0);
        base
    }

    /// Returns one line for each key.
    pub(super) fn lines(&self) -> String {
        self.0.iter().fold(String::new(), |mut lines, (key, value)| {
            // Writing to a string cannot fail.
            let _ = writeln!(lines, "{key} = {value}");
            lines
        })
    }
}

/// Visits the keys that only the node interprets.
pub(super) fn unmodelled(table: &mut Table<'_>) -> Option<()> {
    let any_table = || {
        Form::new(
            || json!({ "type": "object" }),
            |context, node| entries(context.diagnostics, node).map(drop),
        )
    };
    let cors = any_table().optional::<()>().visit(table, "cors", "CORS, as in a tenant's document.");
    let headers = any_table().then(|context, node, ()| check_headers(context, node));
    let headers =
        headers.optional::<()>().visit(table, "headers", "Header rules, as in a tenant's document.");
    cors.and(headers).map(drop)
}

/// Reports a rule for a header that the invariants depend on.
fn check_headers(context: &Context<'_>, headers: &Node) -> Option<()> {
    let mut rules = headers.as_table()?.iter().filter_map(|direction| direction.node.as_table()).flatten();
    let Some(rule) = rules.find(|rule| OBSERVED_HEADERS.contains(&&*rule.key.to_ascii_lowercase())) else {
        return Some(());
    };
    let message = format!("the simulator needs the header `{}` to check requests", rule.key);
    context.diagnostics.error_with(rule.location, message, "remove this rule");
    None
}

/// Replaces the names of a consumer's keys with their digests, and the name of its issuer with the URL.
fn replace_names(name: &str, consumer: &mut Toml) {
    let Some(consumer) = consumer.as_table_mut() else { return };
    for key in consumer.get_mut("keys").and_then(Toml::as_array_mut).into_iter().flatten() {
        *key = credentials::digest(&credentials::api_key(name, key.as_str().unwrap_or_default())).into();
    }
    if let Some(issuer) = consumer.get("issuer").and_then(Toml::as_str).map(str::to_owned) {
        consumer.insert("issuer".to_owned(), plan::issuer_url(&issuer).into());
        consumer.insert("issuer_ca".to_owned(), plan::issuer_ca_path(&issuer).into());
    }
}

fn copy(node: &Node) -> Toml {
    match &node.value {
        Value::Text(text) | Value::Loose(text) => text.clone().into(),
        Value::Integer(number) => number.unwrap_or(i64::MAX).into(),
        Value::Float { value: number, .. } => (*number).into(),
        Value::Boolean(value) => (*value).into(),
        // No policy accepts a date or a fraction, so the node reports it.
        Value::Date => f64::NAN.into(),
        Value::List(items) => Toml::Array(items.iter().map(copy).collect()),
        Value::Table(entries) => {
            Toml::Table(entries.iter().map(|entry| (entry.key.clone(), copy(&entry.node))).collect())
        }
    }
}

const KEYS: [&str; 6] = ["access", "consumers", "networks", "route", "cors", "headers"];
const OBSERVED_HEADERS: [&str; 4] = ["authorization", "proxy-status", "traceparent", "x-graticule-region"];
