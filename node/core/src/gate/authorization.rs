//! Identifies the consumer of a request by its credentials, and checks the access rules.

use std::rc::Rc;

use http::Method;

use super::token::{MissingKey, TokenError, VerifiedToken};
use crate::Reason;
use crate::headers::Headers;
use crate::policy::{AccessRule, CertificateAuthorities, Consumer, Gate, Grant, MatchedRoutes};

/// Verifies the credentials with the keys and caches of a node.
pub trait Credentials {
    /// Returns the subject of the client's certificate, if it is one of this consumer's.
    fn certificate(&mut self, consumer: &Consumer, authorities: &CertificateAuthorities) -> Option<Rc<str>>;

    /// Returns the position of the consumer that has an API key.
    fn api_key(&mut self, gate: &Gate, key: &[u8]) -> Option<usize>;

    /// Verifies a token, apart from the times at which it is valid.
    fn token(&mut self, gate: &Gate, token: &[u8]) -> Result<Rc<VerifiedToken>, TokenError>;

    /// Returns the seconds since 1970.
    fn unix_time(&self) -> u64;
}

/// An authenticated client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The position of its consumer among those of the gate.
    pub consumer: usize,
    /// The subject of its token or certificate, as a header value.
    pub subject: Option<Rc<str>>,
    /// Whether `authorization` is known to contain its API key.
    pub has_bearer_key: bool,
}

/// Why a request is not authorized.
#[derive(Debug, Clone)]
pub enum Denial {
    /// It has no valid credentials. The label says what is wrong with them.
    Unauthenticated(&'static str),
    /// Its token is valid apart from its age.
    Expired(usize),
    /// The rules do not permit the consumer at this position.
    NotPermitted(usize),
    /// The key that its token names is not known here.
    MissingKey(MissingKey),
}

/// Returns the caller of a request, or `None` for an anonymous one that the rules permit. Where anyone has
/// access, invalid credentials are ignored, because they may be meant for the backend.
pub fn authorize(
    gate: &Gate,
    routes: &MatchedRoutes,
    method: &Method,
    headers: &Headers,
    credentials: &mut impl Credentials,
) -> Result<Option<Caller>, Denial> {
    let permits = |grant: &Grant<'_>| gate.passes_access(routes, method, |rule| rule.permits(grant));
    let by_certificate = match by_certificate(gate, credentials, permits) {
        Ok(caller) => return Ok(Some(caller)),
        Err(denial) => denial,
    };
    match by_header(gate, headers, credentials, permits) {
        Ok(caller) => Ok(Some(caller)),
        Err(_) if gate.passes_access(routes, method, AccessRule::is_anyone) => Ok(None),
        Err(Denial::Unauthenticated(MISSING)) => Err(by_certificate),
        Err(denial) => Err(denial),
    }
}

fn by_certificate(
    gate: &Gate,
    credentials: &mut impl Credentials,
    permits: impl Fn(&Grant<'_>) -> bool,
) -> Result<Caller, Denial> {
    let mut denial = Denial::Unauthenticated(MISSING);
    for (at, authorities) in gate.consumers.with_certificates() {
        let consumer = &gate.consumers.all()[at];
        let Some(subject) = credentials.certificate(consumer, authorities) else { continue };
        if permits(&Grant { consumer, scopes: &[], claims: &[] }) {
            return Ok(Caller { consumer: at, subject: Some(subject), has_bearer_key: false });
        }
        denial = Denial::NotPermitted(at);
    }
    Err(denial)
}

fn by_header(
    gate: &Gate,
    headers: &Headers,
    credentials: &mut impl Credentials,
    permits: impl Fn(&Grant<'_>) -> bool,
) -> Result<Caller, Denial> {
    let api_key = if gate.consumers.has_key_consumers() { only(headers, API_KEY)? } else { None };
    let (key, has_bearer_key) = if let Some(key) = api_key {
        (key, false)
    } else {
        let bearer =
            only(headers, "authorization")?.and_then(bearer).ok_or(Denial::Unauthenticated(MISSING))?;
        if is_token(bearer) {
            return by_token(gate, bearer, credentials, permits);
        }
        (bearer, true)
    };
    let at = credentials.api_key(gate, key).ok_or(Denial::Unauthenticated("api-key"))?;
    let grant = Grant { consumer: &gate.consumers.all()[at], scopes: &[], claims: &[] };
    permits(&grant)
        .then_some(Caller { consumer: at, subject: None, has_bearer_key })
        .ok_or(Denial::NotPermitted(at))
}

/// A token can belong to several consumers. The caller is the first one that the rules permit.
fn by_token(
    gate: &Gate,
    token: &[u8],
    credentials: &mut impl Credentials,
    permits: impl Fn(&Grant<'_>) -> bool,
) -> Result<Caller, Denial> {
    let token = credentials.token(gate, token).map_err(|error| match error {
        TokenError::Invalid(fault) => Denial::Unauthenticated(fault),
        TokenError::MissingKey(missing) => Denial::MissingKey(missing),
    })?;
    let (now, first) = (credentials.unix_time(), token.consumers.first().map_or(0, |(at, _)| *at));
    if now >= token.valid.end {
        return Err(Denial::Expired(first));
    } else if now < token.valid.start {
        return Err(Denial::Unauthenticated("early"));
    }
    let is_permitted = |(at, scopes): &&(usize, Vec<Box<str>>)| {
        permits(&Grant { consumer: &gate.consumers.all()[*at], scopes, claims: &token.claims })
    };
    let (at, _) = token.consumers.iter().find(is_permitted).ok_or(Denial::NotPermitted(first))?;
    Ok(Caller { consumer: *at, subject: token.subject.clone(), has_bearer_key: false })
}

/// Returns the value of a header that must not be repeated.
#[inline]
fn only<'h>(headers: &'h Headers, name: &str) -> Result<Option<&'h [u8]>, Denial> {
    match headers.get_only(name) {
        None if headers.contains(name) => Err(Denial::Unauthenticated(MALFORMED)),
        value => Ok(value),
    }
}

/// Returns the credential in a value of `authorization` with the scheme `Bearer`.
fn bearer(value: &[u8]) -> Option<&[u8]> {
    let (scheme, rest) = value.split_at_checked(BEARER.len())?;
    scheme.eq_ignore_ascii_case(BEARER).then(|| rest.trim_ascii())
}

/// Returns whether a bearer credential is meant as a token. Keys have no dots.
fn is_token(credential: &[u8]) -> bool {
    memchr::memchr(b'.', credential).is_some()
}

impl Denial {
    /// Returns the reason for the refusal.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Unauthenticated(_) => Reason::ConsumerUnknown,
            Self::Expired(_) => Reason::ConsumerExpired,
            Self::NotPermitted(_) => Reason::ConsumerNotPermitted,
            Self::MissingKey(_) => Reason::IssuerUnavailable,
        }
    }

    /// Returns the label of what is wrong with the credentials, for the access log.
    pub fn fault(&self) -> Option<&'static str> {
        match self {
            Self::Unauthenticated(fault) => Some(fault),
            Self::MissingKey(_) => Some("unknown-key"),
            Self::Expired(_) | Self::NotPermitted(_) => None,
        }
    }

    /// Returns whether the request has no credentials in its headers.
    pub fn lacks_credentials(&self) -> bool {
        matches!(self, Self::Unauthenticated(MISSING))
    }

    /// Returns the position of the consumer, if it is known.
    pub fn consumer(&self) -> Option<usize> {
        match self {
            Self::Expired(consumer) | Self::NotPermitted(consumer) => Some(*consumer),
            Self::Unauthenticated(_) | Self::MissingKey(_) => None,
        }
    }
}

/// The header for API keys.
pub(super) const API_KEY: &str = "x-api-key";
const BEARER: &[u8] = b"bearer ";
const MISSING: &str = "missing";
const MALFORMED: &str = "malformed";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{CONSUMERS, Example, lines};

    /// A client whose certificate, if it has one, is valid for all authorities, and whose tokens have expired.
    struct Client(Option<&'static str>);

    impl Credentials for Client {
        fn certificate(&mut self, _: &Consumer, authorities: &CertificateAuthorities) -> Option<Rc<str>> {
            self.0.filter(|subject| authorities.accepts(subject)).map(Rc::from)
        }

        fn api_key(&mut self, gate: &Gate, key: &[u8]) -> Option<usize> {
            gate.consumers.with_key(key)
        }

        fn token(&mut self, gate: &Gate, _: &[u8]) -> Result<Rc<VerifiedToken>, TokenError> {
            let consumers = vec![(gate.consumers.position("staff").unwrap(), Vec::new())];
            Ok(Rc::new(VerifiedToken { consumers, claims: Vec::new(), subject: None, valid: 0..100 }))
        }

        fn unix_time(&self) -> u64 {
            100
        }
    }

    const KEY: (&str, &str) = ("x-api-key", "app-key");
    const EXPIRED: (&str, &str) = ("authorization", "Bearer a.b.c");

    /// Returns the consumer of a request, or the reason of its refusal with the consumer or fault.
    fn outcome(access: &str, subject: Option<&'static str>, headers: &[(&str, &str)]) -> String {
        let certificates =
            "consumers.device.ca = 'ca.pem'\nconsumers.printer = { ca = 'ca.pem', subjects = ['p1'] }";
        let gate =
            Example::new(&format!("{CONSUMERS}{certificates}\naccess = {access}")).file("ca.pem", "a").gate();
        let name = |at: usize| gate.consumers.all()[at].name.as_str();
        match authorize(&gate, &gate.match_routes("/"), &Method::GET, &lines(headers), &mut Client(subject)) {
            Ok(caller) => caller.map_or("anonymous", |caller| name(caller.consumer)).to_owned(),
            Err(denial) => {
                format!("{}: {}", denial.reason(), denial.consumer().map(name).or(denial.fault()).unwrap())
            }
        }
    }

    #[test]
    fn certificate_belongs_to_the_most_specific_consumer_that_is_permitted() {
        assert_eq!(outcome("'consumers'", Some("p1"), &[]), "printer");
        assert_eq!(outcome("'consumers'", Some("p2"), &[]), "device");
        assert_eq!(outcome("{ consumers = ['device'] }", Some("p1"), &[]), "device");
    }

    #[test]
    fn permitted_certificate_takes_precedence_over_headers() {
        for header in [KEY, EXPIRED, ("x-api-key", "wrong")] {
            assert_eq!(outcome("'consumers'", Some("p2"), &[header]), "device", "{header:?}");
        }
    }

    #[test]
    fn headers_decide_if_the_certificate_is_not_permitted() {
        let only_app = |headers| outcome("{ consumers = ['app'] }", Some("p2"), headers);
        assert_eq!(only_app(&[KEY]), "app");
        assert_eq!(only_app(&[("x-api-key", "wrong")]), "consumer-unknown: api-key");
        assert_eq!(only_app(&[]), "consumer-not-permitted: device");
    }

    #[test]
    fn certificate_identifies_its_consumer_where_anyone_has_access() {
        assert_eq!(outcome("'anyone'", Some("p1"), &[]), "printer");
    }

    #[test]
    fn expired_token_names_its_consumer_unless_anyone_has_access() {
        assert_eq!(outcome("'consumers'", None, &[EXPIRED]), "consumer-expired: staff");
        assert_eq!(outcome("'anyone'", None, &[EXPIRED]), "anonymous");
    }

    #[test]
    fn api_key_header_counts_even_if_the_bearer_key_is_better() {
        let bearer = ("authorization", "Bearer app-key");
        assert_eq!(
            outcome("'consumers'", None, &[bearer, ("x-api-key", "wrong")]),
            "consumer-unknown: api-key"
        );
        assert_eq!(outcome("'consumers'", None, &[EXPIRED, KEY]), "app");
    }

    /// RFC 6750, section 2.1.
    #[test]
    fn bearer_scheme_is_followed_by_a_space() {
        for value in ["Bearer", "Bearerapp-key", "Bearer:app-key", "app-key"] {
            assert_eq!(
                outcome("'consumers'", None, &[("authorization", value)]),
                "consumer-unknown: missing",
                "{value}"
            );
        }
    }
}
