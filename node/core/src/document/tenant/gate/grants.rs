//! `scopes` and `claims`, which both consumers and access rules have.

use serde_json::Value as Json;

use crate::document::diagnostics::Diagnostics;
use crate::document::table_reader::{at_most, entries};
use crate::document::toml_tree::{Node, Value};
use crate::document::value_readers::{mismatch, non_empty, values};
use crate::policy::ClaimCondition;

/// Reads a list of scopes.
pub(super) fn scopes(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<Box<str>>> {
    let scope = |diagnostics: &Diagnostics, node: &Node| {
        let scope = node.as_text().filter(|scope| !scope.is_empty() && !scope.contains(char::is_whitespace));
        if scope.is_none() {
            mismatch(diagnostics, node, "one scope without spaces, such as \"orders:read\"");
        }
        scope.map(Into::into)
    };
    values(SCOPES_MAX, scope)(diagnostics, node)
}

/// Reads a table of claims with their accepted values. Nested tables name nested claims.
pub(super) fn claims(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<ClaimCondition>> {
    let mut conditions = Vec::new();
    for entry in at_most(diagnostics, entries(diagnostics, node)?, CLAIMS_MAX, "claims") {
        let name = entry.key.as_str().into();
        match &entry.node.value {
            Value::Table(inner) if !inner.is_empty() => {
                let nested = |inner: ClaimCondition| ClaimCondition {
                    name: format!("{name}.{}", inner.name).into(),
                    ..inner
                };
                conditions.extend(claims(diagnostics, &entry.node)?.into_iter().map(nested));
            }
            Value::List(_) => {
                let values = non_empty(values(CLAIMS_MAX, claim_value))(diagnostics, &entry.node);
                conditions.extend(values.map(|values| ClaimCondition { name, values }));
            }
            _ => conditions.extend(
                claim_value(diagnostics, &entry.node).map(|one| ClaimCondition { name, values: vec![one] }),
            ),
        }
    }
    Some(conditions)
}

fn claim_value(diagnostics: &Diagnostics, node: &Node) -> Option<Json> {
    let value = node.as_text().map(Json::from).or_else(|| node.as_integer().map(Json::from));
    let value = value.or_else(|| node.as_boolean().map(Json::from));
    if value.is_none() {
        mismatch(diagnostics, node, "a string, an integer, true or false, or a list of those");
    }
    value
}

const SCOPES_MAX: usize = 64;
const CLAIMS_MAX: usize = 32;
