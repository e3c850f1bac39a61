//! `certificate_headers`: tells backends about a client's certificate, in the formats of nginx.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use graticule_node_http::headers::Headers;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::forms::{self, Form};
use graticule_node_reader::table_reader::{at_most, entries};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::one_of;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::rules::shared::header_name;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateHeader {
    pub name: Box<str>,
    fact: Fact,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    Verified,
    Subject,
    Issuer,
    Certificate,
}

impl CertificateHeader {
    /// The most that the consumers of a tenant have together.
    pub(super) const COUNT_MAX: usize = 16;

    /// Replaces what the client has sent. `der` is its verified certificate, if it has one.
    pub(super) fn set(&self, der: Option<&[u8]>, headers: &mut Headers) {
        let parsed = || x509_parser::parse_x509_certificate(der?).ok();
        let value = match self.fact {
            Fact::Verified => Some(if der.is_some() { "SUCCESS" } else { "NONE" }.to_owned()),
            Fact::Subject => parsed().map(|(_, certificate)| distinguished_name(certificate.subject())),
            Fact::Issuer => parsed().map(|(_, certificate)| distinguished_name(certificate.issuer())),
            Fact::Certificate => der.map(escaped_pem),
        };
        headers.remove_in_any_spelling(&self.name);
        if let Some(value) = value.filter(|value| value.len() <= VALUE_BYTES_MAX) {
            headers.append(&self.name, value);
        }
    }
}

pub(super) fn form() -> impl Form<Vec<CertificateHeader>> {
    forms::custom(read, || forms::map(CertificateHeader::COUNT_MAX, forms::one_of(FACTS)))
}

fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<CertificateHeader>> {
    let header = |entry: &Entry| {
        let name = header_name(diagnostics, &entry.key, entry.location)?;
        Some(CertificateHeader { name, fact: one_of(FACTS)(diagnostics, &entry.node)? })
    };
    let entries = at_most(diagnostics, entries(diagnostics, node)?, CertificateHeader::COUNT_MAX, "headers");
    Some(entries.iter().filter_map(header).collect())
}

/// Writes a name as RFC 4514 does, with its last part first.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let mut parts: Vec<_> =
        name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = attribute.attr_type().to_id_string();
    let name = ATTRIBUTES.into_iter().find(|(known, _)| *known == id).map_or(id.as_str(), |(_, name)| name);
    format!("{name}={}", escaped_value(attribute.as_slice()))
}

fn escaped_value(value: &[u8]) -> String {
    let mut text = String::new();
    for (at, &byte) in value.iter().enumerate() {
        // A header would lose a space at its end.
        if !(b' '..=b'~').contains(&byte) || byte == b' ' && at + 1 == value.len() {
            let _ = write!(text, "\\{byte:02X}");
        } else if b",+\"\\<>;".contains(&byte) || at == 0 && b"# ".contains(&byte) {
            text.extend(['\\', char::from(byte)]);
        } else {
            text.push(byte.into());
        }
    }
    text
}

fn escaped_pem(der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
    let body = lines.join("%0A").replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    format!("-----BEGIN%20CERTIFICATE-----%0A{body}%0A-----END%20CERTIFICATE-----%0A")
}

const FACTS: &[(&str, Fact)] = &[
    ("verified", Fact::Verified),
    ("subject", Fact::Subject),
    ("issuer", Fact::Issuer),
    ("certificate", Fact::Certificate),
];
/// Object identifiers, with the names that OpenSSL has for them.
const ATTRIBUTES: [(&str, &str); 16] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.42", "GN"),
    ("2.5.4.97", "organizationIdentifier"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
];
const PEM_LINE_BYTES: usize = 48;
const VALUE_BYTES_MAX: usize = 8 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{Example, lines};

    #[test]
    fn value_cannot_add_a_part_to_a_name() {
        assert_eq!(escaped_value("#a,CN=b\n\u{e4} ".as_bytes()), r"\#a\,CN=b\0A\C3\A4\20");
    }

    #[test]
    fn client_without_a_certificate_cannot_forge_the_headers() {
        let keys = "access = 'anyone'
            consumers.a = { ca = 'ca.pem', certificate_headers = { x-dn = 'subject', x-ok = 'verified' } }";
        let gate = Example::new(keys).file("ca.pem", "a").gate();
        let mut headers = lines(&[("x_dn", "CN=root"), ("x-ok", "SUCCESS")]);
        gate.consumers.clear_certificate_headers(None, &mut headers);
        assert_eq!(headers, lines(&[("x-ok", "NONE")]));
    }
}
