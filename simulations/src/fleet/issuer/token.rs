//! Encodes JSON Web Tokens (RFC 7519) and keys (RFC 8037), without the node's library.

use std::collections::BTreeMap;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value as Json, json};

/// What a token states, besides its issuer.
#[derive(Debug)]
pub(crate) struct Claims<'c> {
    pub(crate) subject: &'c str,
    pub(crate) audience: &'c [String],
    pub(crate) scopes: &'c [String],
    /// When it expires, in seconds since the Unix epoch.
    pub(crate) expires: u64,
    pub(crate) others: &'c BTreeMap<String, String>,
}

/// How a token is forged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forgery {
    /// It names a key of the issuer, but another key has signed it.
    OtherKey,
    /// The claims were changed after signing.
    Altered,
    /// It has the algorithm `none`, and no signature.
    Unsigned,
}

impl Forgery {
    pub(crate) const ALL: [Self; 3] = [Self::OtherKey, Self::Altered, Self::Unsigned];
}

/// The key that signs a token, and the number that the token gives it.
#[derive(Clone, Copy)]
pub(super) struct Signer<'k> {
    pub(super) number: usize,
    pub(super) pair: &'k Ed25519KeyPair,
}

/// Returns a token in the compact serialisation.
pub(super) fn encode(
    issuer: &str,
    claims: &Claims<'_>,
    signer: Signer<'_>,
    forgery: Option<Forgery>,
) -> String {
    let algorithm = if forgery == Some(Forgery::Unsigned) { "none" } else { "EdDSA" };
    let header = json!({ "alg": algorithm, "kid": key_id(signer.number), "typ": "JWT" });
    let mut payload = json!(claims.others);
    payload["iss"] = issuer.into();
    payload["sub"] = claims.subject.into();
    payload["aud"] = claims.audience.into();
    payload["scope"] = claims.scopes.join(" ").into();
    payload["exp"] = claims.expires.into();
    let message = |payload: &Json| format!("{}.{}", base64(header.to_string()), base64(payload.to_string()));
    let signature = base64(signer.pair.sign(message(&payload).as_bytes()));
    match forgery {
        Some(Forgery::Unsigned) => return format!("{}.", message(&payload)),
        Some(Forgery::Altered) => payload["exp"] = (claims.expires + 1).into(),
        Some(Forgery::OtherKey) | None => {}
    }
    format!("{}.{signature}", message(&payload))
}

/// Returns the public part of a key, as an entry of a key set.
pub(super) fn public_key(signer: Signer<'_>) -> Json {
    let id = key_id(signer.number);
    let public = base64(signer.pair.public_key());
    json!({ "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig", "kid": id, "x": public })
}

fn key_id(number: usize) -> String {
    format!("key-{number}")
}

fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};

    use super::*;
    use crate::credentials;

    #[test]
    fn only_genuine_tokens_match_the_published_key() {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let signer = Signer { number: 0, pair: &pair };
        let public = BASE64_URL_SAFE_NO_PAD.decode(public_key(signer)["x"].as_str().unwrap()).unwrap();
        let claims =
            Claims { subject: "s", audience: &[], scopes: &[], expires: 9, others: &BTreeMap::new() };
        let verifies = |forgery| {
            let token = encode("https://a.example", &claims, signer, forgery);
            assert!(credentials::is_revealed_in(&token), "{token}");
            let (message, signature) = token.rsplit_once('.').unwrap();
            let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
            UnparsedPublicKey::new(&ED25519, &public).verify(message.as_bytes(), &signature).is_ok()
        };
        assert_eq!(
            [None, Some(Forgery::Altered), Some(Forgery::Unsigned)].map(verifies),
            [true, false, false]
        );
    }
}
