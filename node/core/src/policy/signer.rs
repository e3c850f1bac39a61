//! Who may sign documents of a fleet.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};

use super::TenantId;
use crate::text::{from_hex, write_hex};

/// A person or program that signs documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    /// The name, for the record of changes.
    pub name: SignerName,
    /// The public key.
    pub key: SignerKey,
    /// The tenants whose documents the signer may sign; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// Whether the signer can no longer publish documents. Existing ones stay valid.
    pub retired: bool,
}

/// The name of a signer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SignerName(Box<str>);

impl SignerName {
    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for SignerName {
    type Err = graticule_gossip_core::NameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Signers are named like nodes and regions.
        text.parse::<graticule_gossip_core::NodeName>().map(|_| Self(text.into()))
    }
}

impl fmt::Display for SignerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The public key of a signer (Ed25519), written as `ed25519:` and 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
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

    /// Returns its bytes.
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
        write_hex(&self.0, f)
    }
}

impl fmt::Debug for SignerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

const PREFIX: &str = "ed25519:";
const KEY_BYTES: usize = 32;
