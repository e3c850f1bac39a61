//! `balance` and `hash`: the load balancing algorithm and its key.

use graticule_node_reader::diagnostics::{Diagnostics, Located, shortened};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;

use super::PoolKeys;
use crate::policy::{Backend, Balance, HashKey, RequestValue};

/// Reads both settings.
pub(super) fn read(table: &Table<'_>, backends: &[Located<Backend>]) -> Balance {
    let written = PoolKeys::balance(table);
    let key = PoolKeys::hash(table);
    // An invalid `balance` does not show which algorithm was meant.
    let is_known = written.is_some() || table.entry("balance").is_none();
    let balance = written.unwrap_or(Located { value: Balance::PeakEwma, location: table.location });
    if is_known {
        check_key(table, &balance);
    }
    if balance.value == Balance::RoundRobin {
        check_unweighted(table.diagnostics(), backends);
    }
    match (balance.value, key) {
        (Balance::Maglev(_), Some(key)) => Balance::Maglev(key),
        (balance, _) => balance,
    }
}

/// Reports `hash` if the algorithm has no key, and its absence if the algorithm has one.
fn check_key(table: &Table<'_>, balance: &Located<Balance>) {
    match (balance.value.hash_key(), table.entry("hash")) {
        (Some(_), None) => {
            let help = "add `hash = \"address\"`, `\"header:NAME\"` or `\"cookie:NAME\"`";
            table.diagnostics().error_with(balance.location, "`maglev` without a key", help);
        }
        (None, Some(entry)) => {
            let help = "add it, or leave `hash` out";
            table.diagnostics().error_with(entry.location, "`hash` without `balance = \"maglev\"`", help);
        }
        _ => {}
    }
}

fn check_unweighted(diagnostics: &Diagnostics, backends: &[Located<Backend>]) {
    if let Some(weighted) = backends.iter().find(|backend| backend.value.weight != 1) {
        let help = "use `balance = \"weighted\"`, or leave the weight out";
        diagnostics.error_with(weighted.location, "a weight in a round robin", help);
    }
}

pub(super) fn hash(diagnostics: &Diagnostics, node: &Node) -> Option<HashKey> {
    let written = text(diagnostics, node)?;
    let key = match RequestValue::parse(&written) {
        Some(RequestValue::Header(name)) => Some(HashKey::Header(name)),
        Some(RequestValue::Cookie(name)) => Some(HashKey::Cookie(name)),
        Some(RequestValue::Query(_)) | None => (written == "address").then_some(HashKey::Address),
    };
    if key.is_none() {
        let expected = "`address`, `header:NAME` or `cookie:NAME`";
        diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&written)));
    }
    key
}
