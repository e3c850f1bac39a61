//! `tls`: the name and the authorities of the certificates of backends, and the pool's own certificate.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{file_path, parsed, text};

use super::client_certificate;
use crate::policy::{BackendAuthorities, BackendTls, HostPattern, TenantId};
use crate::rules::shared::{is_pem, read_pem};

/// Reads the table of a pool of `tenant`.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node, tenant: Option<&TenantId>) -> Option<BackendTls> {
    let table = Table::open(diagnostics, node, TlsKeys::KEYS)?;
    let name = TlsKeys::name(&table);
    let mut authorities = TlsKeys::ca(&table);
    if !TlsKeys::verify(&table) {
        if let Some(entry) = table.entry("ca") {
            diagnostics.error_with(entry.location, "`ca` with `verify = false`", "leave one of them out");
        }
        authorities = BackendAuthorities::Unverified;
    }
    let read = |diagnostics: &Diagnostics, node: &Node| client_certificate::read(diagnostics, node, tenant);
    let client_certificate = table.optional("client_certificate", read).map(|at| at.value);
    Some(BackendTls { name: name?, authorities, client_certificate })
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

keys! {
    /// The keys of `tls`.
    pub(super) struct TlsKeys;

    /// The exact name in the backends' certificates.
    fn name: Option<Box<str>> = string(name).required("\"backend.example\"");
    /// The trusted certificates, as a file or inline PEM.
    fn ca: BackendAuthorities = string(authorities).or(BackendAuthorities::Public).otherwise("public CAs");
    /// `false` accepts any certificate, including an attacker's.
    fn verify: bool = boolean().or(true);
    /// The name of a certificate on the region's nodes, for mutual TLS.
    key client_certificate = text();
}
