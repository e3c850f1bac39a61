//! Finds the keys and tokens that a request presents.

use graticule_node_http::headers::Headers;

use crate::policy::{Consumer, CredentialPlace, FieldKind, Gate, PlaceKind, Repeated, WafField};

/// Something that is sent as a credential.
#[derive(Debug, Clone, Copy)]
pub(super) struct Presented<'r> {
    pub(super) origin: Origin<'r>,
    pub(super) value: Result<&'r [u8], Repeated>,
}

/// Where a credential is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin<'r> {
    /// In `x-api-key`.
    ApiKey,
    /// In `authorization`, with the scheme `Bearer`.
    Bearer,
    /// In a place that consumers name.
    Named(&'r CredentialPlace),
}

/// Returns the credentials that count: those in named headers, or else that in a standard header, or else those in
/// cookies. `has_keys` says whether the tenant has consumers with API keys.
#[inline]
pub(super) fn presented<'r>(
    places: &'r [CredentialPlace],
    has_keys: bool,
    headers: &'r Headers,
) -> impl Iterator<Item = Presented<'r>> {
    let (own_headers, cookies) = headers_and_cookies(places);
    let has_own = own_headers.iter().any(|place| place.find(headers) != Ok(None));
    let standard = if has_own { None } else { standard(has_keys, headers) };
    let places = match standard {
        Some(_) => &[],
        None if has_own => own_headers,
        None => cookies,
    };
    standard.into_iter().chain(places.iter().filter_map(|place| {
        let value = place.find(headers).transpose()?.map(|value| without_scheme(place, value));
        Some(Presented { origin: Origin::Named(place), value })
    }))
}

/// Like [`presented`], with all tokens in cookies: also beside another credential, and if a cookie is repeated.
pub(super) fn presented_with_all_cookies<'r>(
    places: &'r [CredentialPlace],
    has_keys: bool,
    headers: &'r Headers,
) -> impl Iterator<Item = Presented<'r>> {
    let (own_headers, cookies) = headers_and_cookies(places);
    presented(own_headers, has_keys, headers).chain(cookies.iter().flat_map(|place| {
        let tokens = place.values(headers).take(REPEATED_COOKIES_MAX);
        tokens
            .map(|value| Presented { origin: Origin::Named(place), value: Ok(without_scheme(place, value)) })
    }))
}

#[inline]
fn without_scheme<'v>(place: &CredentialPlace, value: &'v [u8]) -> &'v [u8] {
    // Applications encode the space when they write a cookie.
    let encoded = || without_start(value, b"bearer%20").filter(|_| place.kind == PlaceKind::TokenCookie);
    bearer(value).or_else(encoded).unwrap_or(value)
}

/// Returns the field with the token that has identified `consumer`, in a request whose API keys are removed. Returns
/// `None` if there is any doubt, because the firewall skips this field.
pub fn verified_token_field(gate: &Gate, consumer: &Consumer, headers: &Headers) -> Option<WafField> {
    consumer.credential.token()?;
    let mut candidates = presented(gate.consumers.places(), false, headers);
    let only = candidates.next().filter(|first| first.value.is_ok() && candidates.next().is_none())?;
    let (kind, name) = match only.origin {
        Origin::Bearer => (FieldKind::Header, "authorization"),
        Origin::Named(CredentialPlace { kind: PlaceKind::TokenHeader, name, .. }) => {
            (FieldKind::Header, &**name)
        }
        Origin::Named(CredentialPlace { kind: PlaceKind::TokenCookie, name, .. }) => {
            (FieldKind::Cookie, &**name)
        }
        Origin::ApiKey | Origin::Named(_) => return None,
    };
    WafField::new(kind, name).ok()
}

#[inline]
fn standard(has_keys: bool, headers: &Headers) -> Option<Presented<'_>> {
    if has_keys && let Some(value) = only(headers, API_KEY) {
        return Some(Presented { origin: Origin::ApiKey, value });
    }
    let value = only(headers, "authorization")?.map(bearer).transpose()?;
    Some(Presented { origin: Origin::Bearer, value })
}

/// Returns the value of a header that must not be repeated.
#[inline]
fn only<'h>(headers: &'h Headers, name: &str) -> Option<Result<&'h [u8], Repeated>> {
    headers.get_only(name).map(Ok).or_else(|| headers.contains(name).then_some(Err(Repeated)))
}

fn headers_and_cookies(places: &[CredentialPlace]) -> (&[CredentialPlace], &[CredentialPlace]) {
    places.split_at(places.partition_point(|place| place.kind != PlaceKind::TokenCookie))
}

/// Returns the credential in a value with the scheme `Bearer`.
fn bearer(value: &[u8]) -> Option<&[u8]> {
    without_start(value, b"bearer ")
}

#[inline]
pub(super) fn without_start<'v>(value: &'v [u8], start: &[u8]) -> Option<&'v [u8]> {
    let (found, rest) = value.split_at_checked(start.len())?;
    found.eq_ignore_ascii_case(start).then(|| rest.trim_ascii())
}

impl Origin<'_> {
    /// Returns whether only API keys are sent there.
    pub(super) fn is_for_keys(self) -> bool {
        match self {
            Self::ApiKey => true,
            Self::Bearer => false,
            Self::Named(place) => place.kind == PlaceKind::KeyHeader,
        }
    }
}

/// The standard header for API keys.
pub(super) const API_KEY: &str = "x-api-key";
/// Each may cost the check of a signature.
const REPEATED_COOKIES_MAX: usize = 4;
