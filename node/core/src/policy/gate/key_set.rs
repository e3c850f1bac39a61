//! JSON Web Key Sets (RFC 7517), and the verification of signatures with their keys.

use std::num::NonZeroU64;

use jsonwebtoken::{Algorithm, DecodingKey, crypto};
use serde::Deserialize;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use crate::policy::Digest;

/// The usable public keys of an issuer; at least one.
#[derive(Debug)]
pub struct KeySet {
    keys: Vec<PublicKey>,
    digest: Digest,
}

#[derive(Debug)]
struct PublicKey {
    id: Option<KeyId>,
    /// The algorithms that fit the key. A token cannot select any other.
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

/// A hash of a key's `kid`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub NonZeroU64);

/// The error for a text that is not a usable key set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    /// It exceeds [`KeySet::BYTES_MAX`].
    #[error("the key set has more than {} bytes", KeySet::BYTES_MAX)]
    TooLarge,
    /// It is not JSON of the expected form. Only the position is reported, because the text can be a secret.
    #[error("expected a JSON Web Key Set such as {{\"keys\": [..]}}")]
    Malformed {
        /// The line of the error.
        line: usize,
        /// The column of the error.
        column: usize,
    },
    /// None of its keys can verify signatures.
    #[error("the key set has no public signing key for RSA (2048 bits or more), P-256, P-384 or Ed25519")]
    NoUsableKey,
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
    #[serde(borrow)]
    keys: Vec<&'t RawValue>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WrittenKey {
    kty: String,
    crv: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    key_ops: Option<Vec<String>>,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl KeySet {
    /// The maximum size of a key set, and of a discovery document.
    pub const BYTES_MAX: usize = 256 * 1024;

    /// Parses a key set. Keys that cannot verify signatures are ignored, as RFC 7517 demands.
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        if json.len() > Self::BYTES_MAX {
            return Err(KeySetError::TooLarge);
        }
        let written: WrittenSet<'_> = serde_json::from_slice(json)
            .map_err(|error| KeySetError::Malformed { line: error.line(), column: error.column() })?;
        let key = |raw: &&RawValue| serde_json::from_str::<WrittenKey>(raw.get()).ok()?.public_key();
        let keys: Vec<_> = written.keys.iter().filter_map(key).collect();
        if keys.is_empty() {
            return Err(KeySetError::NoUsableKey);
        }
        Ok(Self { keys, digest: Digest(Sha256::digest(json).into()) })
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
        let algorithm = accepted_algorithm(algorithm).ok_or(SignatureFault::Invalid)?;
        let key_id = key_id.map(KeyId::of);
        let has_id = |key: &&PublicKey| key_id.is_none() || key.id.is_none() || key.id == key_id;
        let fitting = self.keys.iter().filter(has_id).filter(|key| key.algorithms.contains(&algorithm));
        let is_signer =
            |key: &PublicKey| crypto::verify(signature, message, &key.key, algorithm).unwrap_or(false);
        if fitting.take(KEYS_TRIED_MAX).any(is_signer) {
            return Ok(());
        }
        let is_known = key_id.is_none_or(|id| self.has_key(id));
        Err(if is_known { SignatureFault::Invalid } else { SignatureFault::UnknownKey })
    }
}

impl KeyId {
    /// Returns the hash of a `kid`.
    pub fn of(kid: &str) -> Self {
        let start = Sha256::digest(kid).first_chunk().copied().map_or(0, u64::from_be_bytes);
        Self(NonZeroU64::new(start).unwrap_or(NonZeroU64::MIN))
    }
}

impl WrittenKey {
    fn public_key(self) -> Option<PublicKey> {
        let is_for_signatures = self.r#use.as_deref().is_none_or(|purpose| purpose == "sig")
            && self.key_ops.as_ref().is_none_or(|operations| operations.iter().any(|one| one == "verify"));
        // Some issuers pad their numbers, although RFC 7518 forbids it.
        let [n, e, x, y] = [&self.n, &self.e, &self.x, &self.y].map(|number| number.trim_end_matches('='));
        let (key, fitting): (_, &[Algorithm]) = match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) if n.len() >= RSA_MODULUS_DIGITS_MIN => (DecodingKey::from_rsa_components(n, e), &RSA),
            ("EC", "P-256") => (DecodingKey::from_ec_components(x, y), &[Algorithm::ES256]),
            ("EC", "P-384") => (DecodingKey::from_ec_components(x, y), &[Algorithm::ES384]),
            ("OKP", "Ed25519") => (DecodingKey::from_ed_components(x), &[Algorithm::EdDSA]),
            _ => return None,
        };
        let is_named =
            |one: &Algorithm| self.alg.as_deref().is_none_or(|name| accepted_algorithm(name) == Some(*one));
        let algorithms: Vec<_> = fitting.iter().copied().filter(is_named).collect();
        let key = key.ok().filter(|_| is_for_signatures && !algorithms.is_empty())?;
        Some(PublicKey { id: self.kid.as_deref().map(KeyId::of), algorithms, key })
    }
}

/// Returns the algorithm with this name, unless it is `none` or uses a shared secret.
fn accepted_algorithm(name: &str) -> Option<Algorithm> {
    let algorithm = if name == "Ed25519" { Algorithm::EdDSA } else { name.parse().ok()? };
    let is_curve = matches!(algorithm, Algorithm::ES256 | Algorithm::ES384 | Algorithm::EdDSA);
    (is_curve || RSA.contains(&algorithm)).then_some(algorithm)
}

const RSA: [Algorithm; 6] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];
/// The length of 2048 bits in base64.
const RSA_MODULUS_DIGITS_MIN: usize = 342;
/// The maximum number of keys that one signature is checked with, if key ids are missing or ambiguous.
const KEYS_TRIED_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::{Value, json};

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
    fn set_without_a_key_for_a_documented_algorithm_is_unusable() {
        assert_eq!(set(&[]).err(), Some(KeySetError::NoUsableKey));
        for (member, value) in
            [("crv", "X25519"), ("crv", "Ed448"), ("kty", "oct"), ("alg", "ES256"), ("x", "!")]
        {
            let mut key = jwk(1, None);
            key[member] = value.into();
            assert_eq!(set(&[key]).err(), Some(KeySetError::NoUsableKey), "{member}: {value}");
        }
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
