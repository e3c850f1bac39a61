//! Signed documents.

use std::fmt;
use std::ops::Deref;
use std::str::FromStr;

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use bytes::Bytes;
use graticule_gossip_core::MeshName;
use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::encode::{Encoder, Error as EncodeError, Write};
use minicbor::{Decode, Encode};
use sha2::{Digest as _, Sha256};

use super::document_path::DocumentPath;
use crate::codec;
use crate::document::{Canonical, Source, check_fleet};
use crate::policy::{Digest, Fleet, SignerKey};
use crate::text::{from_hex, write_hex};

/// A signature (Ed25519).
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Signature(#[cbor(n(0), with = "minicbor::bytes")] [u8; SIGNATURE_BYTES]);

/// One version of a document, with the signature of its author.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SignedDocument {
    /// The path.
    #[cbor(n(0), with = "codec::text")]
    pub path: DocumentPath,
    /// The version, which is also in the text of TOML documents.
    #[n(1)]
    pub version: u64,
    /// The contents; `None` if this version removes the document.
    #[n(2)]
    pub contents: Option<Contents>,
    /// The public key of the signer.
    #[n(3)]
    pub key: SignerKey,
    /// The signature of [`SignedDocument::signed_bytes`].
    #[n(4)]
    pub signature: Signature,
}

/// The contents of a document. Clones share them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents(pub Bytes);

impl Deref for Contents {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl<C> Encode<C> for Contents {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        codec::bytes::encode(&self.0, encoder, context)
    }
}

impl<C> Decode<'_, C> for Contents {
    fn decode(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Self, DecodeError> {
        codec::bytes::decode(decoder, context).map(Self)
    }
}

impl SignedDocument {
    /// Returns what a signer signs: a digest of the mesh, the path, the version and the contents.
    pub fn signed_bytes(
        mesh: &MeshName,
        path: &DocumentPath,
        version: u64,
        contents: Option<&[u8]>,
    ) -> [u8; 32] {
        let contents = contents.map(|contents| Canonical::default().bytes(&Sha256::digest(contents)));
        let whole = Canonical::of("graticule/document/1")
            .text(mesh.as_str())
            .text(path.as_str())
            .number(version)
            .maybe(contents);
        whole.digest().0
    }

    /// Returns whether the holder of the key has signed this document for `mesh`.
    pub fn is_authentic(&self, mesh: &MeshName) -> bool {
        let signed = Self::signed_bytes(mesh, &self.path, self.version, self.contents.as_deref());
        UnparsedPublicKey::new(&ED25519, self.key.as_bytes()).verify(&signed, &self.signature.0).is_ok()
    }

    /// Returns the document as a source for parsers, unless it is a removal.
    pub(super) fn source(&self) -> Option<Source> {
        Some(Source::new(self.path.as_str(), self.contents.as_ref()?.to_vec()))
    }

    /// Returns path and contents for documents that name this one as a file, unless it is a removal.
    pub(super) fn file(&self) -> Option<(String, Bytes)> {
        Some((self.path.to_string(), self.contents.clone()?.0))
    }

    /// Returns the fleet that the document describes, if it is a valid fleet document.
    pub(super) fn fleet(&self) -> Option<Fleet> {
        let (document, _) = check_fleet(&self.source()?);
        document.map(|document| document.fleet().clone())
    }

    /// Returns the digest of the contents.
    pub fn digest(&self) -> Option<Digest> {
        self.contents.as_ref().map(|contents| Digest(Sha256::digest(&**contents).into()))
    }
}

impl Signature {
    /// Creates a signature from its bytes.
    pub fn new(bytes: [u8; SIGNATURE_BYTES]) -> Self {
        Self(bytes)
    }
}

impl FromStr for Signature {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        from_hex(text).map(Self).ok_or("expected a signature of 128 hexadecimal digits")
    }
}

impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

const SIGNATURE_BYTES: usize = 64;
