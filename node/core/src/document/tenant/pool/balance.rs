//! `balance` and `hash`: the load balancing algorithm and its key.

use http::HeaderName;

use crate::document::diagnostics::{Diagnostics, Located, shortened};
use crate::document::table_reader::Table;
use crate::document::toml_tree::Node;
use crate::document::value_readers::{one_of, text};
use crate::policy::{Backend, Balance, HashKey};

/// Reads both settings.
pub(super) fn read(diagnostics: &Diagnostics, table: &Table<'_>, backends: &[Located<Backend>]) -> Balance {
    let written = table.optional("balance", one_of(Balance::METHODS));
    let key = table.optional("hash", hash);
    // An invalid `balance` does not show which algorithm was meant.
    let known = written.is_some() || table.entry("balance").is_none();
    let location = written.as_ref().map_or(table.location, |at| at.location);
    let balance = written.map_or(Balance::PeakEwma, |at| at.value);
    match (balance.hash_key(), table.entry("hash").filter(|_| known)) {
        (Some(_), None) => diagnostics.error_with(
            location,
            "`maglev` without a key",
            "add `hash = \"address\"`, `\"header:NAME\"` or `\"cookie:NAME\"`",
        ),
        (None, Some(entry)) => diagnostics.error_with(
            entry.location,
            "`hash` without `balance = \"maglev\"`",
            "add it, or leave `hash` out",
        ),
        _ => {}
    }
    let weighted = backends.iter().find(|backend| backend.value.weight != 1);
    if let Some(Located { location, .. }) = weighted.filter(|_| balance == Balance::RoundRobin) {
        diagnostics.error_with(
            *location,
            "a weight in a round robin",
            "use `balance = \"weighted\"`, or leave the weight out",
        );
    }
    match (balance, key) {
        (Balance::Maglev(_), Some(key)) => Balance::Maglev(key.value),
        (balance, _) => balance,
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
