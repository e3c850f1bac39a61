//! `networks`: allowlists and denylists of client networks.

use std::sync::Arc;

use ipnet::IpNet;

use super::reader::{GateReader, is_file};
use crate::document::diagnostics::{Diagnostics, Location, shortened};
use crate::document::table_reader::{Key, Table, keys};
use crate::document::toml_tree::Node;
use crate::document::value_readers::{list, text};
use crate::policy::{NetworkList, Networks};

pub(super) fn read(reader: &GateReader<'_>, node: &Node) -> Option<Networks> {
    let table = Table::open(reader.diagnostics, node, KEYS)?;
    let read = |key| table.optional(key, |_, node| lists(reader, node)).map(|lists| lists.value);
    let networks = Networks { allow: read("allow"), deny: read("deny").unwrap_or_default() };
    let allows_by_file = table
        .entry("allow")
        .and_then(|allow| allow.node.as_list())
        .is_some_and(|all| all.iter().any(is_file));
    if !reader.diagnostics.has_errors() && networks.denies_everything() {
        let message = "these networks deny every client";
        let help = "`deny` takes precedence over `allow`, and `allow` alone excludes all other clients";
        if !allows_by_file {
            reader.diagnostics.error_with(node.location, message, help);
        } else if reader.files.reader().is_some() {
            // An error would keep the last entry that was removed from the file in force.
            reader.diagnostics.warn(node.location, message, help);
        }
    }
    Some(networks)
}

/// One item of a list of networks.
enum Item {
    Network(IpNet),
    File(Arc<NetworkList>),
}

/// Reads a list of networks and files. Returns one list for each file, and one for the other items.
pub(super) fn lists(reader: &GateReader<'_>, node: &Node) -> Option<Vec<Arc<NetworkList>>> {
    let (mut inline, mut lists) = (Vec::new(), Vec::new());
    for item in list(ITEMS_MAX, |_, node| item(reader, node))(reader.diagnostics, node)? {
        match (item.value, item.location) {
            (Item::Network(network), Location::Text { line, .. }) => inline.push((network, line)),
            (Item::Network(network), _) => inline.push((network, 0)),
            (Item::File(list), _) => lists.push(list),
        }
    }
    if lists.len() > FILES_MAX {
        reader.diagnostics.error(node.location, format!("more than {FILES_MAX} files in one list"));
    }
    lists.extend((!inline.is_empty()).then(|| Arc::new(NetworkList::new(None, inline))));
    Some(lists)
}

fn item(reader: &GateReader<'_>, node: &Node) -> Option<Item> {
    if !is_file(node) {
        return inline_network(reader.diagnostics, node).map(Item::Network);
    }
    let named = reader.file(node)?;
    let parse = || Some(NetworkList::new(Some(&named.path), reader.parse_list(&named, network)?));
    reader.files.network_list(&named.path, &named.file, parse).map(Item::File)
}

/// Reads a network in the document, and warns if it has bits beyond its prefix length.
fn inline_network(diagnostics: &Diagnostics, node: &Node) -> Option<IpNet> {
    let report =
        |message: String| diagnostics.error_with(node.location, message, "for a file, write `file:PATH`");
    let written = text(diagnostics, node)?;
    let network = network(&written).map_err(report).ok()?;
    if written.parse::<IpNet>().is_ok_and(|exact| exact != exact.trunc()) {
        let help = format!("write `{network}`, or the address alone for one client");
        diagnostics.warn(node.location, format!("`{written}` stands for all of `{network}`"), help);
    }
    Some(network)
}

fn network(written: &str) -> Result<IpNet, String> {
    NetworkList::parse_network(written).ok_or_else(|| {
        format!("expected an address or a network such as `198.51.100.0/24`, found `{}`", shortened(written))
    })
}

const KEYS: &[Key] = &[keys("allow deny")];
const ITEMS_MAX: usize = 4_096;
/// Each file costs one search for every request.
const FILES_MAX: usize = 16;
