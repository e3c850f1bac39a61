//! Finds the server name in a `ClientHello` that the TLS library rejects, and that a backend may still accept.
//!
//! It checks only the framing that all versions share (RFC 8446, sections 4.1.2 and 5.1; RFC 6066, section 3). A message
//! in which two implementations could find different names has none.

use rustls::pki_types::ServerName;

/// Joins the records of a `ClientHello`. Its memory and time are linear in the input, which the caller limits.
#[derive(Debug, Default)]
pub struct ServerNameReader {
    /// The length of the records that have been read.
    consumed_bytes: usize,
    /// Their contents.
    message: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    Incomplete,
    /// A valid DNS name, as the client has written it.
    Named(String),
    /// The input is no `ClientHello`, or does not have exactly one valid name.
    Nameless,
}

impl ServerNameReader {
    /// Continues with `input`, which is everything that the client has sent so far.
    pub fn read(&mut self, input: &[u8]) -> Progress {
        loop {
            let mut message = Fields(&self.message);
            if message.number(1).is_some_and(|kind| kind != CLIENT_HELLO) {
                return Progress::Nameless;
            }
            if let Some(hello) = message.vector(3) {
                return server_name(hello).map_or(Progress::Nameless, Progress::Named);
            }
            let mut record = Fields(input.get(self.consumed_bytes..).unwrap_or_default());
            let Some(&[kind, major, _, high, low]) = record.bytes(RECORD_HEADER_BYTES) else {
                return Progress::Incomplete;
            };
            let length = usize::from(u16::from_be_bytes([high, low]));
            if kind != HANDSHAKE || major != MAJOR_VERSION || !(1..=FRAGMENT_BYTES_MAX).contains(&length) {
                return Progress::Nameless;
            }
            let Some(fragment) = record.bytes(length) else { return Progress::Incomplete };
            self.message.extend_from_slice(fragment);
            self.consumed_bytes += RECORD_HEADER_BYTES + length;
        }
    }
}

fn server_name(mut hello: Fields<'_>) -> Option<String> {
    let _version_and_random = hello.bytes(34)?;
    let _session_id = hello.vector(1)?;
    let _cipher_suites = hello.vector(2)?;
    let _compression_methods = hello.vector(1)?;
    let mut extensions = hello.last_vector()?;
    let mut found = None;
    while !extensions.0.is_empty() {
        let kind = extensions.number(2)?;
        let data = extensions.vector(2)?;
        if kind == SERVER_NAME && found.replace(data).is_some() {
            return None;
        }
    }
    let mut names = found?.last_vector()?;
    if names.number(1)? != HOST_NAME {
        return None;
    }
    match ServerName::try_from(names.last_vector()?.0).ok()? {
        ServerName::DnsName(name) => Some(name.as_ref().to_owned()),
        _ => None,
    }
}

/// The unread part of a structure. Its methods return `None` if it is too short.
struct Fields<'b>(&'b [u8]);

impl<'b> Fields<'b> {
    fn bytes(&mut self, length: usize) -> Option<&'b [u8]> {
        self.0.split_off(..length)
    }

    fn number(&mut self, width_bytes: usize) -> Option<usize> {
        Some(self.bytes(width_bytes)?.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
    }

    /// Reads a length, and that many bytes.
    fn vector(&mut self, width_bytes: usize) -> Option<Self> {
        let length = self.number(width_bytes)?;
        self.bytes(length).map(Self)
    }

    /// Reads a vector with a length of two bytes, which nothing may follow.
    fn last_vector(mut self) -> Option<Self> {
        let vector = self.vector(2)?;
        self.0.is_empty().then_some(vector)
    }
}

const RECORD_HEADER_BYTES: usize = 5;
const FRAGMENT_BYTES_MAX: usize = 1 << 14;
const HANDSHAKE: u8 = 22;
/// The same from SSL 3.0 to TLS 1.3.
const MAJOR_VERSION: u8 = 3;
const CLIENT_HELLO: usize = 1;
const SERVER_NAME: usize = 0;
const HOST_NAME: usize = 0;

#[cfg(test)]
mod tests;
