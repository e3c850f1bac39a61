//! Reads a document as the nodes would, without a fleet and without its plan.

use graticule_node_editing::to_toml;
use graticule_node_policy::document::check_tenant;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use serde_json::{Value, json};

use crate::model::Table;

/// Why nodes refuse a document.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(String);

pub(crate) fn read(mut document: Table) -> Result<(), Refusal> {
    document.retain(|key, _| key != "plan" && key != "within_plan");
    document.insert("residency".to_owned(), json!({"allow": ["any"]}));
    let source = Source::new("tenants/check.toml", to_toml("check", 1, &document));
    match check_tenant(&source, None).1.into_iter().find(|found| found.is_error() || found.is_hazard()) {
        Some(Diagnostic { message, help: Some(help), .. }) => Err(Refusal(format!("{message}; {help}"))),
        Some(Diagnostic { message, .. }) => Err(Refusal(message)),
        None => Ok(()),
    }
}

/// Reads a tenant with these settings of its pool, and these further keys.
pub(crate) fn read_settings(mut pool: Table, mut keys: Table) -> Result<(), Refusal> {
    pool.insert("backends".to_owned(), json!(["kubernetes:shop/web"]));
    keys.insert("match".to_owned(), json!([{"host": "shop.example"}]));
    keys.insert("pools".to_owned(), Value::from_iter([("local", pool)]));
    read(keys)
}
