//! Recognises tokens that issuers sign for other purposes than access by their bearer (RFC 8725, section 2.8).

use serde_json::{Map, Value};

use crate::policy::TokenKind;

/// Returns the special kinds that a token is of. `media_type` is `typ` of its header.
pub(super) fn kinds_of(
    media_type: Option<&str>,
    claims: &Map<String, Value>,
) -> impl Iterator<Item = TokenKind> + use<> {
    let media_type = media_type.unwrap_or_default().to_ascii_lowercase();
    // RFC 7515, section 4.1.9.
    let media_type =
        media_type.split(';').next().unwrap_or_default().trim().trim_start_matches("application/");
    let events = claims.get("events").and_then(Value::as_object);
    let is_logout =
        media_type == "logout+jwt" || events.is_some_and(|events| events.contains_key(LOGOUT_EVENT));
    let is_event = !is_logout && (media_type == "secevent+jwt" || events.is_some());
    let is_bound =
        claims.get("cnf").is_some_and(|key| !key.is_null() && key.as_object() != Some(&Map::new()));
    let kinds =
        [(is_logout, TokenKind::Logout), (is_event, TokenKind::SecurityEvent), (is_bound, TokenKind::Bound)];
    kinds.into_iter().filter_map(|(is_of_kind, kind)| is_of_kind.then_some(kind))
}

/// OIDC Back-Channel Logout, section 2.4.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
