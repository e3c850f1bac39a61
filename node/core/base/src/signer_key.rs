//! The public keys that sign the documents of a fleet.

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};

use crate::network_set::NetworkSet;
use crate::text::{Hex, from_hex};

/// The signer of a document in force, unless that is a root signer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedBy {
    /// The public key.
    pub key: SignerKey,
    /// The signer's last known networks. They apply while a document outlasts its signer in the fleet document.
    pub backend_networks: Option<NetworkSet>,
}

/// The public key of a signer (Ed25519), written as `ed25519:` and 64 hexadecimal digits.
#[derive(derive_more::Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
#[debug("{self}")]
pub struct SignerKey(#[cbor(n(0), with = "minicbor::bytes")] [u8; KEY_BYTES]);

/// The error for a text that is not a public key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected a public key such as `ed25519:3b6a..`: `ed25519:` and 64 hexadecimal digits")]
pub struct SignerKeyError;

impl SignerKey {
    /// Creates a key from its bytes.
    pub fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl FromStr for SignerKey {
    type Err = SignerKeyError;

    fn from_str(text: &str) -> Result<Self, SignerKeyError> {
        text.strip_prefix(PREFIX).and_then(from_hex).map(Self).ok_or(SignerKeyError)
    }
}

impl fmt::Display for SignerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        fmt::Display::fmt(&Hex(&self.0), f)
    }
}

const PREFIX: &str = "ed25519:";
const KEY_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::seeded;

    #[test]
    fn key_needs_its_prefix_and_exactly_64_digits() {
        let digits = "ab".repeat(32);
        let short = &digits[2..];
        for text in [
            format!("rsa:{digits}"),
            format!("ed25519:{short}"),
            format!("ed25519:{digits}ab"),
            format!("ed25519:{short}xy"),
            digits,
        ] {
            assert_eq!(text.parse::<SignerKey>(), Err(SignerKeyError), "{text}");
        }
    }

    /// RFC 8949, section 3.1: major type 2, with a length of one byte.
    #[test]
    fn key_is_stored_as_a_cbor_byte_string() {
        let encoded = [&[0x58, 32][..], &[7; 32]].concat();
        assert_eq!(minicbor::to_vec(SignerKey::new([7; 32])).unwrap(), encoded);
        assert!(minicbor::decode::<SignerKey>(&[&[0x58, 31][..], &[7; 31]].concat()).is_err());
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn displayed_key_is_parsed_to_the_same_bytes(bytes: [u8; 32]) {
            let parsed: SignerKey = SignerKey::new(bytes).to_string().parse().unwrap();
            prop_assert_eq!(parsed.as_bytes(), bytes);
        }
    }
}
