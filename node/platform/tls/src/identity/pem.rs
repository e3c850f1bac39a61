//! Reads certificates and private keys from PEM and DER files. Errors never contain the contents of a
//! file.
//!
//! PEM that was damaged by editors, shells or web forms is accepted. For other formats, the error names
//! the command that converts them.

use std::fmt;
use std::path::Path;

use graticule_node_runtime::world::Disk;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{IdentityError, certificate};

mod blocks;
mod format;
#[cfg(test)]
mod tests;
mod trusted;

pub(super) use blocks::text;
use blocks::{Block, Parsed};
use format::{Format, Kind};

/// Why a file cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unusable {
    problem: String,
    /// Advice on how to fix this problem, if there is any beyond replacing the file.
    remedy: Option<&'static str>,
}

/// Returns the certificates in the contents of a file in their order: at least one, and at most `max`.
pub(crate) fn certificates(contents: &[u8], max: usize) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    let text = text(contents);
    let parsed = parse(&text)?;
    let mut found = Vec::new();
    for block in parsed.blocks.iter().filter(|block| Format::of_block(block).is_certificate()) {
        found.extend(certificate_in(block, der(block)?));
    }
    match found.len() {
        0 if certificate::parse(contents).is_ok() => Ok(vec![contents.to_vec().into()]),
        0 => Err(Unusable::unexpected(Format::of(contents, &text, &parsed.blocks), Kind::Certificate)),
        count if count > max => Err(Unusable::because(format!("holds more than {max} certificates"))),
        _ => Ok(found),
    }
}

/// Returns the first unencrypted private key in the contents of a file.
pub(super) fn key(contents: &[u8]) -> Result<PrivateKeyDer<'static>, Unusable> {
    let text = text(contents);
    let parsed = parse(&text)?;
    let key = match parsed.blocks.iter().find(|block| Format::of_block(block) == Format::Key) {
        Some(block) => der(block)?,
        None => match Format::of(contents, &text, &parsed.blocks) {
            Format::Key => contents.to_vec(),
            format => return Err(Unusable::unexpected(format, Kind::Key)),
        },
    };
    PrivateKeyDer::try_from(key).map_err(|_| Unusable::because("holds a private key that cannot be read"))
}

/// Describes the first data in the contents of a file that contains certificates but is not among
/// [`certificates`].
pub(super) fn ignored_certificates(contents: &[u8]) -> Option<String> {
    let text = text(contents);
    let parsed = blocks::parse(&text).ok()?;
    let is_ignored = |block: &&Block<'_>| match Format::of_block(block) {
        Format::Pkcs7 => true,
        Format::TrustedCertificate => block.der().is_some_and(|der| certificate_in(block, der).is_none()),
        _ => false,
    };
    let whole = parsed.blocks.iter().find(is_ignored);
    let whole = whole.map(|block| (block.line, Format::of_block(block).name()));
    let truncated = parsed.stray_end.map(|line| (line, "the end of a block whose beginning is missing"));
    whole.or(truncated).map(|(line, what)| format!("is used only in part: line {line} has {what}"))
}

/// Reads a certificate or key file.
pub(super) fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, IdentityError> {
    disk.read(path, PEM_BYTES_MAX)
        .map_err(|error| IdentityError::file(path, format_args!("cannot be read: {error}"), CHECK_PATH))
}

fn parse(text: &str) -> Result<Parsed<'_>, Unusable> {
    let is_blank = |letter: char| letter.is_whitespace() || letter == BYTE_ORDER_MARK;
    if text.chars().all(is_blank) {
        return Err(Unusable::because("is empty"));
    }
    blocks::parse(text).map_err(|unterminated| {
        Unusable::because(format!(
            "is not well-formed PEM: the block that begins in line {} has no end",
            unterminated.0
        ))
    })
}

fn der(block: &Block<'_>) -> Result<Vec<u8>, Unusable> {
    let problem =
        || format!("is not well-formed PEM: the block that begins in line {} is not base64", block.line);
    block.der().ok_or_else(|| Unusable::because(problem()))
}

/// Returns the certificate of a block, unless its OpenSSL trust settings reject it for TLS servers.
fn certificate_in(block: &Block<'_>, der: Vec<u8>) -> Option<CertificateDer<'static>> {
    match Format::of_block(block) {
        Format::TrustedCertificate => trusted::certificate(&der).map(|der| der.to_vec().into()),
        _ => Some(der.into()),
    }
}

impl Unusable {
    fn because(problem: impl Into<String>) -> Self {
        Self { problem: problem.into(), remedy: None }
    }

    fn unexpected(found: Format, expected: Kind) -> Self {
        let problem = format!("holds no {} in PEM form, only {}", expected.name(), found.name());
        Self { problem, remedy: found.remedy(expected) }
    }

    /// Returns the error for the file at `path`. `remedy` is the advice if there is none for this
    /// particular problem.
    pub(crate) fn at(self, path: &Path, remedy: &'static str) -> IdentityError {
        IdentityError::file(path, self.problem, self.remedy.unwrap_or(remedy))
    }
}

/// The text is meant to follow the file's name.
impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        self.remedy.iter().try_for_each(|remedy| write!(f, "; {remedy}"))
    }
}

const BYTE_ORDER_MARK: char = '\u{feff}';
/// The largest PEM file that is read, in bytes. Dozens of certificates fit.
pub(super) const PEM_BYTES_MAX: usize = 256 * 1024;
/// The advice for a file that cannot be read.
pub(super) const CHECK_PATH: &str = "check the path and that the node's user may read it";
