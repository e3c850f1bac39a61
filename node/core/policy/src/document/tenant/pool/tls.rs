//! `tls`: the name and the authorities of the certificates of backends, and the pool's own certificate.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{file_path, parsed, text};

use super::client_certificate;
use crate::policy::{BackendTls, HostPattern, TenantId};

/// Reads the table of a pool of `tenant`.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node, tenant: Option<&TenantId>) -> Option<BackendTls> {
    let table = Table::open(diagnostics, node, KEYS)?;
    let name = table.required("name", name);
    let authorities = table.optional("ca", file).map(|at| at.value);
    let read = |diagnostics: &Diagnostics, node: &Node| client_certificate::read(diagnostics, node, tenant);
    let client_certificate = table.optional("client_certificate", read).map(|at| at.value);
    Some(BackendTls { name: name?.value, authorities, client_certificate })
}

fn name(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    match parsed(diagnostics, node)? {
        HostPattern::Exact(name) => Some(name.into()),
        HostPattern::Wildcard(_) => {
            diagnostics.error(node.location, "expected one name, found a wildcard");
            None
        }
    }
}

fn file(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    file_path(diagnostics, node.location, &text(diagnostics, node)?)
}

const KEYS: &[Key] = &[key("name", "\"backend.example\""), keys("ca client_certificate")];
