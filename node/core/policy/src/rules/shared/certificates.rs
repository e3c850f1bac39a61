//! Reads trusted certificates that a document contains in PEM.

use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostics, Location};
use x509_parser::pem::Pem;

/// Returns whether the value of `ca` is not the name of a file.
pub(crate) fn is_pem(written: &str) -> bool {
    written.contains("-----BEGIN")
}

/// Returns the certificates in DER. Errors do not quote the text, which may include a key by mistake.
pub(crate) fn read_pem(
    diagnostics: &Diagnostics,
    location: Location,
    written: &str,
) -> Option<Arc<[Vec<u8>]>> {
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
        diagnostics.error_with(location, message, "keep the line breaks, and leave private keys out");
    }
    listed.map(Arc::from)
}

const CERTIFICATES_MAX: usize = 256;
