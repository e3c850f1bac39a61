//! Verifies JSON Web Tokens (RFC 7519) for the consumers of a tenant.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::fingerprint::Fingerprint;
use super::subject::encode_subject;
use crate::policy::{Consumer, Gate, KeyId, KeySet, KeySource, SignatureFault, TokenIssuer, TokenKeys};

/// A token whose signature and claims are valid. It is meaningful only with the gate that it was verified for.
#[derive(Debug, PartialEq, Eq)]
pub struct VerifiedToken {
    /// The positions of the consumers that it belongs to, with its scopes for each; at least one.
    pub consumers: Vec<(usize, Vec<Box<str>>)>,
    /// The claims that access rules depend on.
    pub claims: Vec<(Box<str>, Value)>,
    /// Its subject, as a header value.
    pub subject: Option<Rc<str>>,
    /// The seconds since 1970 in which it is accepted, including the allowance for clock skew.
    pub valid: Range<u64>,
}

/// Why a token is not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenError {
    /// It is invalid. The label says why: `malformed`, `issuer`, `audience`, `claims`, `signature` or `unknown-key`.
    Invalid(&'static str),
    /// It may be valid, but its key has not been fetched.
    MissingKey(MissingKey),
}

/// A key that a token needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingKey {
    /// Where it would be fetched.
    pub source: Arc<KeySource>,
    /// Its id; `None` if there are no keys from the source at all.
    pub id: Option<KeyId>,
}

/// The parts of a token, none of which is verified.
struct Unverified<'t> {
    header: Header,
    claims: Map<String, Value>,
    signed: &'t str,
    signature: &'t str,
}

/// The header of a token. Keys and URLs of keys in it are ignored.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that must be understood. None is.
    crit: Option<Value>,
}

/// Verifies a token for all consumers of `gate`. `keys` returns the fetched keys of a source. The signature is not
/// checked again for consumers whose keys have the fingerprint `attested`, because the edge has done that.
pub fn verify_token(
    gate: &Gate,
    token: &[u8],
    attested: Option<Fingerprint>,
    mut keys: impl FnMut(&Arc<KeySource>) -> Option<Arc<KeySet>>,
) -> Result<VerifiedToken, TokenError> {
    let token = Unverified::parse(token).ok_or(MALFORMED)?;
    let valid = token.validity().ok_or(MALFORMED)?;
    let mut error = TokenError::Invalid("issuer");
    // Consumers often share their keys, and a signature is checked only once with them.
    let mut signatures: Vec<_> = attested.map(|fingerprint| (fingerprint, Ok(()))).into_iter().collect();
    let mut check_signature = |consumer: &Consumer, issuer: &TokenIssuer| {
        let fingerprint = Fingerprint::of(consumer.verifier);
        let known =
            signatures.iter().find(|(known, _)| *known == fingerprint).map(|(_, result)| result.clone());
        known.unwrap_or_else(|| {
            let result = token.check_signature(&issuer.keys, &mut keys);
            signatures.push((fingerprint, result.clone()));
            result
        })
    };
    let mut consumers = Vec::new();
    for (at, issuer) in
        gate.consumers.with_tokens().filter(|(_, issuer)| token.text("iss") == Some(&issuer.issuer))
    {
        match token.check_claims(issuer).and_then(|()| check_signature(&gate.consumers.all()[at], issuer)) {
            Ok(()) => consumers.push((at, token.scopes(issuer))),
            Err(_) if matches!(error, TokenError::MissingKey(_)) => {}
            Err(other) => error = other,
        }
    }
    if consumers.is_empty() {
        return Err(error);
    }
    let claims =
        gate.rule_claims.iter().filter_map(|name| Some((name.clone(), token.claim(name)?.clone()))).collect();
    Ok(VerifiedToken { consumers, claims, subject: token.text("sub").map(encode_subject), valid })
}

impl<'t> Unverified<'t> {
    fn parse(token: &'t [u8]) -> Option<Self> {
        let token = str::from_utf8(token).ok().filter(|token| token.len() <= TOKEN_BYTES_MAX)?;
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let header = decode::<Header>(header).filter(|header| header.crit.is_none())?;
        Some(Self { header, claims: decode(claims)?, signed, signature })
    }

    /// Returns a claim by its name, or else by a path such as `realm_access.roles`.
    fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name).or_else(|| {
            let (outer, rest) = name.split_once('.')?;
            rest.split('.').try_fold(self.claims.get(outer)?, |value, part| value.get(part))
        })
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.claims.get(name)?.as_str()
    }

    #[expect(clippy::cast_sign_loss, reason = "the conversion saturates, so times before 1970 become 0")]
    fn validity(&self) -> Option<Range<u64>> {
        let seconds = |value: &Value| value.as_f64().map(|seconds| seconds as u64);
        let not_before = self.claims.get("nbf").map_or(Some(0), seconds)?;
        let expires = seconds(self.claims.get("exp")?)?;
        Some(not_before.saturating_sub(CLOCK_SKEW_S)..expires.saturating_add(CLOCK_SKEW_S))
    }

    fn check_claims(&self, issuer: &TokenIssuer) -> Result<(), TokenError> {
        // The access tokens of Amazon Cognito have no `aud`.
        let audience = self.claims.get("aud").or_else(|| self.claims.get("client_id"));
        if !audience
            .into_iter()
            .flat_map(texts)
            .any(|named| issuer.audience.iter().any(|own| **own == *named))
        {
            return Err(TokenError::Invalid("audience"));
        }
        let has_all = issuer
            .claims
            .iter()
            .all(|wanted| self.claim(&wanted.name).is_some_and(|value| wanted.is_met_by(value)));
        has_all.then_some(()).ok_or(TokenError::Invalid("claims"))
    }

    fn check_signature(
        &self,
        keys: &TokenKeys,
        fetched: impl FnOnce(&Arc<KeySource>) -> Option<Arc<KeySet>>,
    ) -> Result<(), TokenError> {
        let Header { alg, kid, .. } = &self.header;
        if !KeySet::accepts_algorithm(alg) {
            return Err(TokenError::Invalid("signature"));
        }
        let missing = |source: &Arc<KeySource>, id| {
            TokenError::MissingKey(MissingKey { source: Arc::clone(source), id })
        };
        let set = match keys {
            TokenKeys::Fixed(set) => Arc::clone(set),
            TokenKeys::Fetched(source) => fetched(source).ok_or_else(|| missing(source, None))?,
        };
        set.verify(alg, kid.as_deref(), self.signed.as_bytes(), self.signature).map_err(|fault| {
            match (fault, keys) {
                (SignatureFault::Invalid, _) => TokenError::Invalid("signature"),
                (SignatureFault::UnknownKey, TokenKeys::Fixed(_)) => TokenError::Invalid("unknown-key"),
                (SignatureFault::UnknownKey, TokenKeys::Fetched(source)) => {
                    missing(source, kid.as_deref().map(KeyId::of))
                }
            }
        })
    }

    /// Returns the scopes: the items of a list, or the words of a string.
    fn scopes(&self, issuer: &TokenIssuer) -> Vec<Box<str>> {
        let claim = match &issuer.scopes_claim {
            Some(name) => self.claim(name),
            None => self.claims.get("scope").or_else(|| self.claims.get("scp")),
        };
        match claim {
            Some(Value::String(words)) => {
                words.split(' ').filter(|word| !word.is_empty()).map(Into::into).collect()
            }
            other => other.into_iter().flat_map(texts).map(Into::into).collect(),
        }
    }
}

/// Returns a string, or the strings of a list.
fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

const MALFORMED: TokenError = TokenError::Invalid("malformed");
const TOKEN_BYTES_MAX: usize = 8 * 1024;
const CLOCK_SKEW_S: u64 = 60;
