//! Bytes that JSON has as hexadecimal digits, and the digests of values.

use std::fmt;

use aws_lc_rs::digest::{Algorithm, Context, SHA256};
use graticule_node_base::text::{Hex, decode_hex, to_hex};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A fixed number of bytes.
#[derive(derive_more::Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{}", Hex(&self.0))]
#[debug("{self}")]
pub(crate) struct Bytes<const N: usize>(pub(crate) [u8; N]);

/// A result of SHA-256.
pub(crate) type Digest = Bytes<32>;

/// A certificate or a signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Blob(pub(crate) Vec<u8>);

/// Returns the JSON of a value, which is canonical if its structs declare their fields in alphabetical order.
pub(crate) fn canonical(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys of maps are strings")
}

/// Returns the digest of a value's canonical JSON.
pub(crate) fn digest(value: &impl Serialize) -> Digest {
    sha256(&[&canonical(value)])
}

/// Reads an optional member. It must not be null, because that would be hashed as if it were absent.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

pub(crate) fn sha256(parts: &[&[u8]]) -> Digest {
    Bytes(hash(&SHA256, parts))
}

/// Returns the first `N` bytes of the hash of all parts.
pub(crate) fn hash<const N: usize>(algorithm: &'static Algorithm, parts: &[&[u8]]) -> [u8; N] {
    let mut context = Context::new(algorithm);
    for part in parts {
        context.update(part);
    }
    first(context.finish().as_ref())
}

/// Returns the first `N` bytes of at least as many.
pub(crate) fn first<const N: usize>(bytes: &[u8]) -> [u8; N] {
    *bytes.first_chunk().expect("the length is a constant of the caller")
}

impl<const N: usize> Serialize for Bytes<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&to_hex(&self.0))
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&to_hex(&self.0))
    }
}

impl<'de, const N: usize> Deserialize<'de> for Bytes<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = deserializer.deserialize_str(HexVisitor)?;
        let wrong_length =
            |bytes: Vec<u8>| de::Error::custom(format!("expected {N} bytes, found {}", bytes.len()));
        bytes.try_into().map(Self).map_err(wrong_length)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(HexVisitor).map(Self)
    }
}

struct HexVisitor;

impl Visitor<'_> for HexVisitor {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("pairs of hexadecimal digits in lower case")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Vec<u8>, E> {
        // Each value has one spelling, so that all verifiers hash the same text.
        let is_lower_case = !text.bytes().any(|digit| digit.is_ascii_uppercase());
        let bytes = if is_lower_case { decode_hex(text) } else { None };
        bytes.ok_or_else(|| E::invalid_value(de::Unexpected::Other("other text"), &self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lower_case_digits_of_the_right_number_are_read() {
        let read = |json: &str| serde_json::from_str::<Bytes<2>>(json).ok();
        assert_eq!(read("\"0aff\""), Some(Bytes([10, 255])));
        assert_eq!(canonical(&Bytes([10, 255])), b"\"0aff\"");
        for json in ["\"0AFF\"", "\"0af\"", "\"0a\"", "\"0aff00\"", "\"0ag0\"", "\"0aé\"", "[10,255]"] {
            assert_eq!(read(json), None, "{json}");
        }
    }
}
