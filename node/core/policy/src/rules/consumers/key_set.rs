//! JSON Web Key Sets (RFC 7517), and the verification of signatures with their keys.

use std::borrow::Cow;
use std::fmt;
use std::num::NonZeroU64;

use jsonwebtoken::crypto;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::effort::Effort;
use crate::digest::Digest;

mod jwk;

pub use jwk::KeyFault;
use jwk::{Jwk, accepted_algorithm};

/// The usable public keys of an issuer. There may be none: an issuer can withdraw its last key.
#[derive(Debug)]
pub struct KeySet {
    keys: Vec<PublicKey>,
    skipped: Vec<SkippedKey>,
    digest: Digest,
}

#[derive(Debug, Clone)]
struct PublicKey {
    id: Option<KeyId>,
    jwk: Jwk,
}

/// A key of a set that cannot verify signatures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedKey {
    /// Its position in the set, from 1.
    pub number: usize,
    /// The beginning of its `kid`.
    pub id: Option<String>,
    pub fault: KeyFault,
}

/// A hash of a key's `kid`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub NonZeroU64);

/// The error for a text that is not a key set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    /// It exceeds [`KeySet::BYTES_MAX`].
    #[error("the key set has more than {} bytes", KeySet::BYTES_MAX)]
    TooLarge,
    /// It is not JSON of the expected form. Only the position is reported, because the text can be a secret.
    #[error("expected a JSON Web Key Set such as {{\"keys\": [..]}}")]
    Malformed { line: usize, column: usize },
}

/// Why a signature is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureFault {
    /// The set has no key that could have made it.
    UnknownKey,
    /// It is wrong, or its algorithm is not accepted or does not fit the key.
    Invalid,
}

#[derive(Deserialize)]
struct WrittenSet<'t> {
    /// It is required, so that no error message in JSON withdraws keys. Go writes `null` for an empty list.
    #[serde(borrow, deserialize_with = "Option::deserialize")]
    keys: Option<Vec<&'t RawValue>>,
}

impl KeySet {
    /// The maximum size of a key set, and of a discovery document.
    pub const BYTES_MAX: usize = 256 * 1024;

    /// Parses a key set. Keys that cannot verify signatures are [skipped](Self::skipped), as RFC 7517 demands.
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        if json.len() > Self::BYTES_MAX {
            return Err(KeySetError::TooLarge);
        }
        let text = json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json);
        // The library would also read a list as the members of the set, in their order.
        if text.trim_ascii_start().starts_with(b"[") {
            return Err(KeySetError::Malformed { line: 1, column: 1 });
        }
        let written: WrittenSet<'_> = serde_json::from_slice(text)
            .map_err(|error| KeySetError::Malformed { line: error.line(), column: error.column() })?;
        let mut set = Self { keys: Vec::new(), skipped: Vec::new(), digest: Digest::of(json) };
        for (number, key) in (1..).zip(written.keys.iter().flatten()) {
            let key: Value = serde_json::from_str(key.get()).unwrap_or_default();
            let id = key.get("kid").and_then(KeyId::text);
            match Jwk::read(&key) {
                Ok(jwk) => set.keys.push(PublicKey { id: id.as_deref().map(KeyId::of), jwk }),
                Err(fault) if set.skipped.len() < SKIPPED_KEYS_MAX => {
                    let id = id.map(|id| id.chars().take(SHOWN_ID_CHARS_MAX).collect());
                    set.skipped.push(SkippedKey { number, id, fault });
                }
                Err(_) => {}
            }
        }
        Ok(set)
    }

    /// Returns a set that verifies no signature.
    pub(crate) fn empty() -> Self {
        Self { keys: Vec::new(), skipped: Vec::new(), digest: Digest::of(b"") }
    }

    /// Returns the same set with only some of its [public keys](Self::public_keys).
    pub(crate) fn filtered(&self, keeps: impl Fn(&[u8]) -> bool) -> Self {
        let keys = self.keys.iter().filter(|key| keeps(key.jwk.public_key())).cloned().collect();
        Self { keys, skipped: self.skipped.clone(), digest: self.digest }
    }

    /// Returns the point or modulus of each usable key, which is the same in every spelling and under every id.
    pub(crate) fn public_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(|key| key.jwk.public_key())
    }

    /// Returns whether it has no usable key.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the first 100 keys that cannot verify signatures.
    pub fn skipped(&self) -> &[SkippedKey] {
        &self.skipped
    }

    /// Returns the digest of the text that the set was parsed from.
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the ids of its keys.
    pub fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys.iter().filter_map(|key| key.id)
    }

    /// Returns whether it has a key with this id.
    pub fn has_key(&self, id: KeyId) -> bool {
        self.ids().any(|known| known == id)
    }

    /// Returns whether any key could verify signatures of the algorithm with this name.
    pub fn accepts_algorithm(name: &str) -> bool {
        accepted_algorithm(name).is_some()
    }

    /// Verifies `signature`, in base64url, of `message`. `algorithm` and `key_id` are those of the token.
    pub fn verify(
        &self,
        algorithm: &str,
        key_id: Option<&str>,
        message: &[u8],
        signature: &str,
    ) -> Result<(), SignatureFault> {
        self.verify_for_issuer(algorithm, key_id, message, signature, |_| true, &mut Effort::default())
    }

    /// Like [`verify`](Self::verify), but a key that names an issuer counts only if `is_issuer` holds for that.
    pub(crate) fn verify_for_issuer(
        &self,
        algorithm: &str,
        key_id: Option<&str>,
        message: &[u8],
        signature: &str,
        is_issuer: impl Fn(&str) -> bool,
        effort: &mut Effort,
    ) -> Result<(), SignatureFault> {
        let algorithm = accepted_algorithm(algorithm).ok_or(SignatureFault::Invalid)?;
        let key_id = key_id.map(KeyId::of);
        let has_id = |key: &&PublicKey| key_id.is_none() || key.id.is_none() || key.id == key_id;
        let fitting = self.keys.iter().filter(has_id).map(|key| &key.jwk).filter(|key| {
            key.algorithms.contains(&algorithm) && key.issuer.as_deref().is_none_or(&is_issuer)
        });
        let is_signer = |key: &Jwk| crypto::verify(signature, message, &key.key, algorithm).unwrap_or(false);
        if fitting.take(KEYS_TRIED_MAX).take_while(|_| effort.spend_signature()).any(is_signer) {
            return Ok(());
        }
        let is_known = key_id.is_none_or(|id| self.has_key(id));
        Err(if is_known { SignatureFault::Invalid } else { SignatureFault::UnknownKey })
    }
}

impl KeyId {
    /// Returns the hash of a `kid`.
    pub fn of(kid: &str) -> Self {
        let start = Digest::of(kid).prefix();
        Self(NonZeroU64::new(start).unwrap_or(NonZeroU64::MIN))
    }

    /// Returns the text of the `kid` of a key or token. Some issuers write a number, or an empty string for none.
    pub fn text(kid: &Value) -> Option<Cow<'_, str>> {
        match kid {
            Value::String(text) if !text.is_empty() => Some(text.into()),
            Value::Number(number) => Some(number.to_string().into()),
            _ => None,
        }
    }
}

impl fmt::Display for SkippedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.id {
            Some(id) => write!(f, "key `{}` is skipped: {}", id.escape_debug(), self.fault),
            None => write!(f, "key number {} is skipped: {}", self.number, self.fault),
        }
    }
}

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const SKIPPED_KEYS_MAX: usize = 100;
const SHOWN_ID_CHARS_MAX: usize = 100;
/// The maximum number of keys that one signature is checked with, if key ids are missing or ambiguous.
const KEYS_TRIED_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::json;

    use super::*;

    fn pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn jwk(seed: u8, id: Option<&str>) -> Value {
        json!({ "kty": "OKP", "crv": "Ed25519", "kid": id, "x": URL_SAFE_NO_PAD.encode(pair(seed).public_key()) })
    }

    fn set(keys: &[Value]) -> Result<KeySet, KeySetError> {
        KeySet::parse(json!({ "keys": keys }).to_string().as_bytes())
    }

    /// Verifies a signature of the key `seed` that names the key `id`.
    fn verify(keys: &[Value], seed: u8, id: Option<&str>) -> Result<(), SignatureFault> {
        set(keys).unwrap().verify(
            "EdDSA",
            id,
            b"message",
            &URL_SAFE_NO_PAD.encode(pair(seed).sign(b"message")),
        )
    }

    #[test]
    fn key_id_selects_the_only_key_that_is_tried() {
        let keys = [jwk(1, Some("a")), jwk(2, Some("b"))];
        assert_eq!(verify(&keys, 2, Some("b")), Ok(()));
        assert_eq!(verify(&keys, 2, Some("a")), Err(SignatureFault::Invalid));
        assert_eq!(verify(&keys, 2, Some("B")), Err(SignatureFault::UnknownKey), "RFC 7517, section 4.5");
    }

    #[test]
    fn key_without_an_id_is_tried_for_every_id() {
        let keys = [jwk(1, None)];
        assert_eq!(verify(&keys, 1, Some("a")), Ok(()));
        assert_eq!(verify(&keys, 2, Some("a")), Err(SignatureFault::UnknownKey));
    }

    #[test]
    fn signature_without_an_id_is_tried_with_a_limited_number_of_keys() {
        let last = KEYS_TRIED_MAX as u8;
        let keys: Vec<_> = (0..=last).map(|seed| jwk(seed, Some(&seed.to_string()))).collect();
        assert_eq!(verify(&keys, last - 1, None), Ok(()));
        assert_eq!(verify(&keys, last, None), Err(SignatureFault::Invalid));
        assert_eq!(verify(&keys, last, Some(&last.to_string())), Ok(()));
    }

    #[test]
    fn padded_key_with_further_members_is_usable() {
        let mut key = jwk(1, None);
        key["x"] = format!("{}=", key["x"].as_str().unwrap()).into();
        (key["use"], key["key_ops"], key["alg"]) =
            (json!("sig"), json!(["sign", "verify"]), json!("Ed25519"));
        key["x5c"] = json!(["ignored"]);
        assert_eq!(verify(&[key], 1, None), Ok(()));
    }

    #[test]
    fn set_without_a_usable_key_is_valid_and_says_why() {
        for (member, value, fault) in [
            ("crv", "X25519", KeyFault::Type),
            ("crv", "Ed448", KeyFault::Type),
            ("kty", "oct", KeyFault::Type),
            ("alg", "ES256", KeyFault::Algorithm),
            ("use", "enc", KeyFault::Purpose),
            ("x", "!", KeyFault::Member("x")),
            ("x", "AAAA", KeyFault::Point),
        ] {
            let mut key = jwk(1, Some("a"));
            key[member] = value.into();
            let set = set(&[key]).unwrap();
            assert!(set.is_empty(), "{member}: {value}");
            assert_eq!(set.skipped(), [SkippedKey { number: 1, id: Some("a".into()), fault }]);
        }
    }

    #[test]
    fn only_an_object_with_the_member_keys_withdraws_all_keys() {
        for text in [r#"{"keys": []}"#, r#"{"keys": null}"#, "\u{feff}{\"keys\": [7]}"] {
            assert!(KeySet::parse(text.as_bytes()).unwrap().is_empty(), "{text}");
        }
        for text in ["", "{}", "[[]]", "null", r#"{"error": "busy"}"#, r#"{"keys": {}}"#] {
            assert!(KeySet::parse(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn reports_of_skipped_keys_are_bounded_and_have_one_line() {
        let set = set(&vec![json!({ "kid": "a\n".repeat(100) }); 200]).unwrap();
        assert_eq!(set.skipped().len(), SKIPPED_KEYS_MAX);
        let text = set.skipped()[0].to_string();
        assert!(text.len() < 250 && !text.contains('\n'), "{text}");
    }

    #[test]
    fn only_the_documented_algorithms_are_accepted() {
        for name in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"] {
            assert!(KeySet::accepts_algorithm(name), "{name}");
            assert!(!KeySet::accepts_algorithm(&name.to_lowercase()), "RFC 7515, section 4.1.1");
        }
        for name in ["HS384", "HS512", "ES512", "ES256K", "RSA-OAEP"] {
            assert!(!KeySet::accepts_algorithm(name), "{name}");
        }
    }

    #[test]
    fn set_has_at_most_256_kib() {
        let mut text = json!({ "keys": [jwk(1, None)] }).to_string().into_bytes();
        text.resize(256 * 1024, b' ');
        assert!(KeySet::parse(&text).is_ok());
        text.push(b' ');
        assert_eq!(KeySet::parse(&text).err(), Some(KeySetError::TooLarge));
    }

    #[test]
    fn malformed_set_is_reported_by_its_line_without_its_text() {
        let error = KeySet::parse(b"{\n\n\"keys\": \"secret\"}").unwrap_err();
        assert!(matches!(error, KeySetError::Malformed { line: 3, .. }), "{error:?}");
        assert!(!error.to_string().contains("secret"));
    }
}
