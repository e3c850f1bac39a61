//! `balance` and `hash`: the load balancing algorithm and its key.

use graticule_node_reader::diagnostics::{Diagnostics, Located, shortened};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{one_of, text};
use http::HeaderName;

use crate::policy::{Backend, Balance, HashKey};

/// Reads both settings.
pub(super) fn read(table: &Table<'_>, backends: &[Located<Backend>]) -> Balance {
    let written = table.optional("balance", one_of(Balance::METHODS));
    let key = table.optional("hash", hash);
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
        (Balance::Maglev(_), Some(key)) => Balance::Maglev(key.value),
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

fn hash(diagnostics: &Diagnostics, node: &Node) -> Option<HashKey> {
    let written = text(diagnostics, node)?;
    let key = match written.split_once(':') {
        None if written == "address" => Some(HashKey::Address),
        Some(("header", name)) => HeaderName::from_bytes(name.as_bytes()).ok().map(HashKey::Header),
        Some(("cookie", name)) if is_cookie_name(name) => Some(HashKey::Cookie(name.into())),
        _ => None,
    };
    if key.is_none() {
        let expected = "`address`, `header:NAME` or `cookie:NAME`";
        diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&written)));
    }
    key
}

fn is_cookie_name(name: &str) -> bool {
    let token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    (1..=COOKIE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(token)
}

const COOKIE_NAME_BYTES_MAX: usize = 128;
