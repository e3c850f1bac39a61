//! `tls`: the name and the authorities of the certificates of backends, and the pool's own certificate.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{boolean, file_path, parsed, text};
use x509_parser::pem::Pem;

use super::client_certificate;
use crate::policy::{BackendAuthorities, BackendTls, HostPattern, TenantId};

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

/// Reads a path, or certificates in PEM. Errors do not quote those, which may include a key by mistake.
fn authorities(diagnostics: &Diagnostics, node: &Node) -> Option<BackendAuthorities> {
    let written = text(diagnostics, node)?;
    if !BackendAuthorities::is_pem(&written) {
        return file_path(diagnostics, node.location, &written).map(BackendAuthorities::File);
    }
    let unindented = written.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let blocks = Pem::iter_from_buffer(unindented.as_bytes()).take(CERTIFICATES_MAX + 1);
    let certificates = blocks.map(|block| {
        block
            .ok()
            .filter(|pem| pem.label == "CERTIFICATE" && pem.parse_x509().is_ok())
            .map(|pem| pem.contents)
    });
    let listed =
        certificates.collect::<Option<Vec<_>>>().filter(|all| (1..=CERTIFICATES_MAX).contains(&all.len()));
    if listed.is_none() {
        let message = format!("expected 1 to {CERTIFICATES_MAX} certificates in PEM, and no other blocks");
        diagnostics.error_with(node.location, message, "keep the line breaks, and leave private keys out");
    }
    Some(BackendAuthorities::Listed(listed?.into()))
}

const CERTIFICATES_MAX: usize = 256;
const KEYS: &[Key] = &[key("name", "\"backend.example\""), keys("ca verify client_certificate")];
