//! Signed documents.

use std::collections::BTreeMap;
use std::str::FromStr;

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use bytes::Bytes;
use ed25519_dalek::VerifyingKey;
use graticule_gossip_core::MeshName;
use graticule_node_base::signer_key::SignerKey;
use graticule_node_base::text::{Hex, from_hex};
use graticule_node_policy::document::{Canonical, check_fleet};
use graticule_node_policy::policy::{Digest, Fleet};
use graticule_node_reader::source::Source;
use minicbor::{Decode, Encode};

use super::contents::Contents;
use super::document_path::DocumentPath;
use crate::codec;

/// A signature (Ed25519).
#[derive(derive_more::Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, derive_more::Display)]
#[cbor(transparent)]
#[display("{}", Hex(&self.0))]
#[debug("{self}")]
pub struct Signature(#[cbor(n(0), with = "minicbor::bytes")] [u8; SIGNATURE_BYTES]);

/// One version of a document, with the signature of its author.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SignedDocument {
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

impl SignedDocument {
    /// Returns what a signer signs: a digest of the mesh, the path, the version and the contents.
    pub fn signed_bytes(
        mesh: &MeshName,
        path: &DocumentPath,
        version: u64,
        contents: Option<&[u8]>,
    ) -> [u8; 32] {
        let contents = contents.map(|contents| Canonical::default().bytes(&Digest::of(contents).0));
        let whole = Canonical::of("graticule/document/1")
            .text(mesh.as_str())
            .text(path.as_str())
            .number(version)
            .maybe(contents);
        whole.digest().0
    }

    /// Returns whether the holder of the key has signed this document for `mesh`.
    pub fn is_authentic(&self, mesh: &MeshName) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, self.key.as_bytes());
        key.verify(&self.message(mesh), &self.signature.0).is_ok()
    }

    fn message(&self, mesh: &MeshName) -> [u8; 32] {
        Self::signed_bytes(mesh, &self.path, self.version, self.contents.as_deref())
    }

    /// Returns the document as a source for parsers, unless it is a removal.
    pub fn source(&self) -> Option<Source> {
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

    /// Returns the size of the contents.
    pub fn bytes(&self) -> usize {
        self.contents.as_deref().map_or(0, <[u8]>::len)
    }

    /// Returns the digest of the contents.
    pub fn digest(&self) -> Option<Digest> {
        self.contents.as_ref().map(|contents| Digest::of(&**contents))
    }
}

/// Returns whether all documents are [authentic](SignedDocument::is_authentic). For hundreds, this takes half the time.
///
/// The holder of a key can craft a signature that passes only here. So this is for stored documents, each of which was
/// checked by itself when it was published.
pub(super) fn are_authentic<'a>(
    documents: impl Iterator<Item = &'a SignedDocument>,
    mesh: &MeshName,
) -> bool {
    let mut parsed_keys = BTreeMap::new();
    let (mut messages, mut signatures, mut keys) = (Vec::new(), Vec::new(), Vec::new());
    for document in documents {
        let parse = || VerifyingKey::try_from(document.key.as_bytes()).ok();
        let Some(key) = *parsed_keys.entry(document.key).or_insert_with(parse) else { return false };
        messages.push(document.message(mesh));
        signatures.push(ed25519_dalek::Signature::from_bytes(&document.signature.0));
        keys.push(key);
    }
    let messages: Vec<&[u8]> = messages.iter().map(<[u8; 32]>::as_slice).collect();
    ed25519_dalek::verify_batch(&messages, &signatures, &keys).is_ok()
}

impl Signature {
    /// Creates a signature from its bytes.
    pub fn new(bytes: [u8; SIGNATURE_BYTES]) -> Self {
        Self(bytes)
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl FromStr for Signature {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        from_hex(text).map(Self).ok_or("expected a signature of 128 hexadecimal digits")
    }
}

const SIGNATURE_BYTES: usize = 64;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::history::testing::{Author, mesh};

    fn signed() -> SignedDocument {
        Author::new(1).sign("acme/ca.pem", 4, Some("PEM".to_owned()))
    }

    #[test]
    fn signature_covers_mesh_path_version_contents_and_key() {
        assert!(signed().is_authentic(&mesh()));
        assert!(!signed().is_authentic(&"other".parse().unwrap()));
        for changed in [
            SignedDocument { path: "beta/ca.pem".parse().unwrap(), ..signed() },
            SignedDocument { version: 5, ..signed() },
            SignedDocument { contents: Some(Contents(Bytes::from_static(b"PEM\n"))), ..signed() },
            SignedDocument { contents: None, ..signed() },
            SignedDocument { key: Author::new(2).key(), ..signed() },
        ] {
            assert!(!changed.is_authentic(&mesh()), "{changed:?}");
            assert!(!are_authentic([&signed(), &changed].into_iter(), &mesh()), "{changed:?}");
        }
    }

    #[test]
    fn batch_uses_the_key_and_the_signature_of_each_document() {
        let by_other = Author::new(2).sign("list.txt", 1, None);
        let passes = |documents: &[SignedDocument]| are_authentic(documents.iter(), &mesh());
        assert!(passes(&[signed(), by_other.clone(), signed()]));
        assert!(!are_authentic([&signed()].into_iter(), &"other".parse().unwrap()));
        let swapped = [
            SignedDocument { signature: by_other.signature, ..signed() },
            SignedDocument { signature: signed().signature, ..by_other },
        ];
        assert!(!passes(&swapped));
    }

    #[test]
    fn empty_file_cannot_be_turned_into_a_removal() {
        let empty = Author::new(1).sign("list.txt", 1, Some(String::new()));
        assert!(!SignedDocument { contents: None, ..empty }.is_authentic(&mesh()));
    }

    #[test]
    fn characters_cannot_move_between_mesh_and_path() {
        let bytes = |mesh: &str, path: &str| {
            SignedDocument::signed_bytes(&mesh.parse().unwrap(), &path.parse().unwrap(), 1, None)
        };
        assert_ne!(bytes("ab", "c.pem"), bytes("a", "bc.pem"));
    }

    #[test]
    fn digest_is_sha_256_of_the_contents() {
        // The first example of FIPS 180-2.
        let expected =
            from_hex("ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad").map(Digest);
        let digest =
            |text: Option<&str>| Author::new(1).sign("list.txt", 1, text.map(str::to_owned)).digest();
        assert_eq!((digest(Some("abc")), digest(None)), (expected, None));
    }

    #[test]
    fn text_of_a_signature_has_exactly_128_hexadecimal_digits() {
        assert_eq!("0f".repeat(64).parse(), Ok(Signature::new([15; 64])));
        for text in [
            String::new(),
            "0".repeat(127),
            "0".repeat(129),
            "0".repeat(130),
            "0g".repeat(64),
            "ä".repeat(64),
        ] {
            assert!(text.parse::<Signature>().is_err(), "{text}");
        }
    }

    #[test]
    fn signature_is_stored_as_a_byte_string_of_64_bytes() {
        let stored = |length: u8| [vec![0x58, length], vec![7; length.into()]].concat();
        assert_eq!(codec::encode(&Signature::new([7; 64])), stored(64));
        assert!(codec::decode::<Signature>(&stored(63)).is_err());
        assert!(codec::decode::<Signature>(&stored(65)).is_err());
    }

    proptest! {
        #[test]
        fn signature_survives_its_text_form(bytes in prop::collection::vec(any::<u8>(), SIGNATURE_BYTES)) {
            let signature = Signature::new(bytes.try_into().unwrap());
            prop_assert_eq!(signature.to_string().parse(), Ok(signature));
        }
    }
}
