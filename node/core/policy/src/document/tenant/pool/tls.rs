//! `tls`: the name and the authorities of the certificates of backends, and the pool's own certificate.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{boolean, file_path, parsed, text};

use super::client_certificate;
use crate::policy::{BackendAuthorities, BackendTls, HostPattern, TenantId};
use crate::rules::shared::{is_pem, read_pem};

/// Reads the table of a pool of `tenant`.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node, tenant: Option<&TenantId>) -> Option<BackendTls> {
    let table = Table::open(diagnostics, node, KEYS)?;
    let name = table.required("name", name);
    let mut authorities = table.or("ca", BackendAuthorities::Public, authorities);
    if !table.or("verify", true, boolean) {
        if let Some(entry) = table.entry("ca") {
            diagnostics.error_with(entry.location, "`ca` with `verify = false`", "leave one of them out");
        }
        authorities = BackendAuthorities::Unverified;
    }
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

/// Reads a path, or certificates in PEM.
fn authorities(diagnostics: &Diagnostics, node: &Node) -> Option<BackendAuthorities> {
    let written = text(diagnostics, node)?;
    if !is_pem(&written) {
        return file_path(diagnostics, node.location, &written).map(BackendAuthorities::File);
    }
    read_pem(diagnostics, node.location, &written).map(BackendAuthorities::Listed)
}

const KEYS: &[Key] = &[key("name", "\"backend.example\""), keys("ca verify client_certificate")];
