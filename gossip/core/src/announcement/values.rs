//! Encodes announcements as gossip values, and decodes them from untrusted values.
//!
//! Facts that change independently have separate values, so that a change resends little. Nothing that
//! changes every second is announced, so that an idle node sends nothing.
//!
//! A value consists of words separated by spaces. Nodes of different releases share a mesh, so a reader
//! ignores unknown keys, and additional words at the end of a known value. Later releases may add keys
//! and trailing words, but must not change the existing ones.

use std::net::SocketAddr;

use super::{Announcement, AnnouncementError, Generation, MeshAddress, RefusedDocuments};
use crate::NodeName;

impl Announcement {
    /// Encodes the announcement as at most [`VALUES_MAX`] values of at most [`VALUE_BYTES_MAX`] bytes
    /// each. Name and generation are not included, because they identify the owner of the values.
    ///
    /// Invalid characters are removed from software and digest, and the rest is truncated to the limits,
    /// so that other nodes can always decode the values.
    pub fn to_values(&self) -> Vec<(&'static str, String)> {
        let digest = clipped(&self.policy_digest, POLICY_DIGEST_BYTES_MAX, in_digest);
        let documents = if digest.is_empty() {
            self.fleet_version.to_string()
        } else {
            format!("{} {digest}", self.fleet_version)
        };
        let mut format = vec![self.document_format.to_string()];
        format.extend(self.orders_certificates.then(|| ACME.to_owned()));
        format.extend(self.has_tokens.then(|| TOKENS.to_owned()));
        format.extend(self.shares_buckets.then(|| BUCKETS.to_owned()));
        format.extend(self.keeps_copies.then(|| COPIES.to_owned()));
        format.extend(self.is_dial_only.then(|| DIAL_ONLY.to_owned()));
        vec![
            (REGION, self.region.to_string()),
            (MESH, format!("{} {}", self.mesh.base, self.mesh.workers)),
            (SOFTWARE, clipped(&self.software, SOFTWARE_BYTES_MAX, in_software)),
            (DOCUMENTS, documents),
            (DRAINING, if self.draining { YES } else { NO }.to_owned()),
            (REFUSED, self.refused.to_value()),
            (FORMAT, format.join(" ")),
        ]
    }

    /// Decodes the announcement of `node` in `generation`; `lookup` returns its values by key.
    ///
    /// The words of a value must be exactly as [`Announcement::to_values`] writes them; further words
    /// may follow. In the software version, characters other than visible ASCII are removed and the rest
    /// is truncated.
    pub(crate) fn from_values<'a>(
        node: NodeName,
        generation: Generation,
        lookup: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Self, AnnouncementError> {
        let value = |key| match lookup(key) {
            None => Err(AnnouncementError::Missing(key)),
            Some(value) if value.len() > VALUE_BYTES_MAX => Err(AnnouncementError::Malformed(key)),
            Some(value) => Ok(value),
        };
        let region = value(REGION)?.parse().map_err(|_| AnnouncementError::Malformed(REGION))?;
        let mesh = mesh(value(MESH)?).ok_or(AnnouncementError::Malformed(MESH))?;
        let version = value(SOFTWARE)?.split(' ').next().unwrap_or_default();
        let software = clipped(version, SOFTWARE_BYTES_MAX, in_software);
        let (fleet_version, policy_digest) =
            documents(value(DOCUMENTS)?).ok_or(AnnouncementError::Malformed(DOCUMENTS))?;
        // Any word other than `no` counts as draining, including states that a later release may add.
        let draining = match value(DRAINING)?.split(' ').next() {
            Some(NO) => false,
            Some(word) if !word.is_empty() => true,
            _ => return Err(AnnouncementError::Malformed(DRAINING)),
        };
        let refused = lookup(REFUSED).map_or_default(RefusedDocuments::from_value);
        let document_format =
            lookup(FORMAT).and_then(|value| canonical(value.split(' ').next()?)).unwrap_or_default();
        let has_word = |word| lookup(FORMAT).is_some_and(|value| value.split(' ').any(|other| other == word));
        Ok(Self {
            node,
            region,
            generation,
            mesh,
            software,
            fleet_version,
            policy_digest,
            draining,
            refused,
            document_format,
            orders_certificates: lookup(FORMAT).is_some_and(|value| value.split(' ').nth(1) == Some(ACME)),
            has_tokens: has_word(TOKENS),
            shares_buckets: has_word(BUCKETS),
            keeps_copies: has_word(COPIES),
            is_dial_only: has_word(DIAL_ONLY),
        })
    }
}

/// Parses an address with its number of workers: `203.0.113.7:4400 2`.
fn mesh(text: &str) -> Option<MeshAddress> {
    let mut words = text.split(' ');
    MeshAddress::dialable(canonical::<SocketAddr>(words.next()?)?, canonical(words.next()?)?)
}

/// Parses a version and a digest: `17 9f86d081`, or `17` if only the fleet document is active.
fn documents(text: &str) -> Option<(u64, String)> {
    let mut words = text.split(' ');
    let version = canonical(words.next()?)?;
    match words.next() {
        None => Some((version, String::new())),
        Some("") => None,
        Some(digest) => Some((version, legal(digest, POLICY_DIGEST_BYTES_MAX, in_digest)?)),
    }
}

/// Parses a value whose canonical form is `text`: without a sign, leading zeros, or another notation of
/// an address.
fn canonical<T: std::str::FromStr + ToString>(text: &str) -> Option<T> {
    text.parse().ok().filter(|value: &T| value.to_string() == text)
}

fn legal(text: &str, bytes_max: usize, may: fn(char) -> bool) -> Option<String> {
    (text.len() <= bytes_max && text.chars().all(may)).then(|| text.to_owned())
}

fn clipped(text: &str, bytes_max: usize, may: fn(char) -> bool) -> String {
    text.chars().filter(|c| may(*c)).take(bytes_max).collect()
}

fn in_software(c: char) -> bool {
    c.is_ascii_graphic()
}

fn in_digest(c: char) -> bool {
    c.is_ascii_digit() || ('a'..='f').contains(&c)
}

/// The maximum length of a value.
pub const VALUE_BYTES_MAX: usize = 8 * 1024;
/// The maximum number of values of an announcement.
pub const VALUES_MAX: usize = 8;

const SOFTWARE_BYTES_MAX: usize = 32;
const POLICY_DIGEST_BYTES_MAX: usize = 64;

const REGION: &str = "region";
const MESH: &str = "mesh";
const SOFTWARE: &str = "software";
const DOCUMENTS: &str = "documents";
const DRAINING: &str = "draining";
const REFUSED: &str = "refused";
const FORMAT: &str = "format";
/// The second word of `format`.
const ACME: &str = "acme";
/// A further word of `format`, after `acme`.
const TOKENS: &str = "tokens";
const BUCKETS: &str = "buckets";
const COPIES: &str = "copies";
const DIAL_ONLY: &str = "dial-only";
const YES: &str = "yes";
const NO: &str = "no";

#[cfg(test)]
mod tests;
