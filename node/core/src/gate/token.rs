//! Verifies JSON Web Tokens (RFC 7519) for the consumers of a tenant.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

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
    pub consumers: Vec<ScopedConsumer>,
    /// The claims that access rules depend on.
    pub claims: Vec<(Box<str>, Value)>,
    /// Its subject, as a header value.
    pub subject: Option<Rc<str>>,
    /// The seconds since 1970 in which it is accepted, including the allowance for clock skew.
    pub valid: Range<u64>,
}

/// The position of a consumer, with the scopes that a token has for it.
type ScopedConsumer = (usize, Vec<Box<str>>);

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
    keys: impl FnMut(&Arc<KeySource>) -> Option<Arc<KeySet>>,
) -> Result<VerifiedToken, TokenError> {
    let token = Unverified::parse(token).ok_or(MALFORMED)?;
    let valid = token.validity().ok_or(MALFORMED)?;
    let results = attested.map(|fingerprint| (fingerprint, Ok(()))).into_iter().collect();
    let consumers = Verification { token: &token, keys, results }.consumers(gate)?;
    let claims =
        gate.rule_claims.iter().filter_map(|name| Some((name.clone(), token.claim(name)?.clone()))).collect();
    Ok(VerifiedToken { consumers, claims, subject: token.text("sub").map(encode_subject), valid })
}

/// Verifies one token for several consumers.
struct Verification<'t, K> {
    token: &'t Unverified<'t>,
    /// Returns the fetched keys of a source.
    keys: K,
    /// Consumers often share their keys, and the signature is checked only once with them.
    results: Vec<(Fingerprint, Result<(), TokenError>)>,
}

impl<K: FnMut(&Arc<KeySource>) -> Option<Arc<KeySet>>> Verification<'_, K> {
    /// Returns the consumers that accept the token. If there is none, a missing key takes precedence over other
    /// errors, because the token may be valid.
    fn consumers(mut self, gate: &Gate) -> Result<Vec<ScopedConsumer>, TokenError> {
        let (token, mut consumers) = (self.token, Vec::new());
        let mut error = TokenError::Invalid("issuer");
        for (at, issuer) in gate.consumers.with_tokens().filter(|(_, issuer)| token.is_from(issuer)) {
            match token.check_claims(issuer).and_then(|()| self.signature(&gate.consumers.all()[at], issuer))
            {
                Ok(()) => consumers.push((at, token.scopes(issuer))),
                Err(_) if matches!(error, TokenError::MissingKey(_)) => {}
                Err(other) => error = other,
            }
        }
        if consumers.is_empty() { Err(error) } else { Ok(consumers) }
    }

    fn signature(&mut self, consumer: &Consumer, issuer: &TokenIssuer) -> Result<(), TokenError> {
        let fingerprint = Fingerprint::of(consumer.verifier);
        if let Some((_, result)) = self.results.iter().find(|(known, _)| *known == fingerprint) {
            return result.clone();
        }
        let result = self.token.check_signature(&issuer.keys, &mut self.keys);
        self.results.push((fingerprint, result.clone()));
        result
    }
}

impl TokenError {
    fn missing_key(source: &Arc<KeySource>, id: Option<KeyId>) -> Self {
        Self::MissingKey(MissingKey { source: Arc::clone(source), id })
    }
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

    fn is_from(&self, issuer: &TokenIssuer) -> bool {
        self.text("iss") == Some(&issuer.issuer)
    }

    fn validity(&self) -> Option<Range<u64>> {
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
        let set = match keys {
            TokenKeys::Fixed(set) => Arc::clone(set),
            TokenKeys::Fetched(source) => {
                fetched(source).ok_or_else(|| TokenError::missing_key(source, None))?
            }
        };
        let verified = set.verify(alg, kid.as_deref(), self.signed.as_bytes(), self.signature);
        verified.map_err(|fault| self.signature_error(fault, keys))
    }

    /// Returns the error for a rejected signature. An unknown key is final only if the keys are not fetched.
    fn signature_error(&self, fault: SignatureFault, keys: &TokenKeys) -> TokenError {
        match (fault, keys) {
            (SignatureFault::Invalid, _) => TokenError::Invalid("signature"),
            (SignatureFault::UnknownKey, TokenKeys::Fixed(_)) => TokenError::Invalid("unknown-key"),
            (SignatureFault::UnknownKey, TokenKeys::Fetched(source)) => {
                TokenError::missing_key(source, self.header.kid.as_deref().map(KeyId::of))
            }
        }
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

/// Returns the whole seconds of a time. Times before 1970 become 0, and those that do not fit the maximum.
fn seconds(time: &Value) -> Option<u64> {
    let since_1970 = Duration::try_from_secs_f64(time.as_f64()?.max(0.0).floor());
    Some(since_1970.map_or(u64::MAX, |time| time.as_secs()))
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
