//! `backends`: addresses and names, optionally with a weight.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use graticule_node_reader::diagnostics::{Diagnostics, Located, shortened};
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, list as list_of, mismatch, text};

use super::url;
use crate::policy::{Backend, BackendHost, HostPattern, Pool};

pub(super) fn list(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<Located<Backend>>> {
    let written = list_of(Pool::BACKENDS_MAX, backend)(diagnostics, node)?;
    if written.is_empty() && node.as_list().is_some_and(|items| items.is_empty()) {
        diagnostics.error_with(node.location, "no backend", "add one, or remove the pool");
    }
    let mut seen = BTreeSet::new();
    for Located { value, location } in &written {
        if value.port == 0 {
            diagnostics.error(*location, format!("`{value}` has the port 0"));
        } else if !seen.insert((identity(&value.host), value.port)) {
            diagnostics.error(*location, format!("`{value}` is written twice"));
        }
    }
    Some(written)
}

/// Returns what identifies a host among the backends: its address, or its name without a trailing dot.
fn identity(host: &BackendHost) -> (Option<IpAddr>, &str) {
    match host {
        BackendHost::Address(address) => (Some(*address), ""),
        BackendHost::Name(name) => (None, name.strip_suffix('.').unwrap_or(name)),
    }
}

fn backend(diagnostics: &Diagnostics, node: &Node) -> Option<Backend> {
    if node.as_text().is_some() {
        return place(diagnostics, node);
    }
    if node.as_table().is_none() {
        mismatch(diagnostics, node, "an address and port, or a table with `address` and `weight`");
        return None;
    }
    let table = Table::open(diagnostics, node, KEYS)?;
    let place = table.required("address", place);
    let weight = table.or("weight", 1, count(1..=Backend::WEIGHT_MAX));
    Some(Backend { weight, ..place?.value })
}

/// Reads `ADDRESS:PORT`, `NAME:PORT` or a URL.
fn place(diagnostics: &Diagnostics, node: &Node) -> Option<Backend> {
    let written = url::host_and_port(diagnostics, node.location, text(diagnostics, node)?)?;
    if let Ok(address) = written.parse::<SocketAddr>() {
        return Some(address.into());
    }
    let named =
        written.rsplit_once(':').and_then(|(name, port)| Some((host_name(name)?, port.parse().ok()?)));
    let Some((name, port)) = named else {
        let expected =
            "an address or name and a port such as `10.0.0.7:8080`, `[fd00::7]:8080` or `api.internal:8080`";
        diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&written)));
        return None;
    };
    Some(Backend { host: BackendHost::Name(name), port, weight: 1 })
}

/// Parses a name that can be resolved by DNS. Text of only digits and dots is rejected as a mistyped
/// address.
fn host_name(text: &str) -> Option<Box<str>> {
    let is_numeric = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    HostPattern::resolvable(text).filter(|_| !is_numeric).map(String::into_boxed_str)
}

const KEYS: &[Key] = &[key("address", "\"10.0.0.7:8080\""), keys("weight")];
