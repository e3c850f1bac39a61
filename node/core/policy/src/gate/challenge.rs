//! The value of `WWW-Authenticate` for a refused request (RFC 6750, section 3, and RFC 7617).

use std::borrow::Cow;
use std::collections::BTreeSet;

use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use http::Method;

use super::basic::Realms;
use super::presented::presented;
use crate::policy::{AccessRule, Gate, MatchedRoutes};

/// Returns the challenge for a refusal, if it has one. It depends only on the reason and on what the edge knows, so
/// that it is the same if the serving node has refused. `gate` is that of the edge.
pub fn challenge(
    reason: Reason,
    gate: Option<(&Gate, &MatchedRoutes)>,
    method: &Method,
    headers: &Headers,
) -> Option<Cow<'static, str>> {
    let bearer = || {
        let places = gate.map_or(&[][..], |(gate, _)| gate.consumers.places());
        let has_keys = gate.is_some_and(|(gate, _)| gate.consumers.has_key_consumers());
        presented(places, has_keys, headers).next().filter(|first| !first.origin.is_for_keys())
    };
    match reason {
        Reason::ConsumerExpired => Some(INVALID_TOKEN.into()),
        Reason::ConsumerUnknown => {
            let realm = gate.and_then(|(gate, routes)| Realms::of(gate, routes, method)?.name());
            let takes_bearer = gate.is_some_and(|(gate, _)| {
                gate.consumers.has_key_consumers() || gate.consumers.with_tokens().next().is_some()
            });
            Some(match (bearer().map(|bearer| bearer.value), realm) {
                (token, Some(realm)) if token.is_none() || !takes_bearer => {
                    format!(r#"Basic realm="{realm}", charset="UTF-8""#).into()
                }
                (None, _) => "Bearer".into(),
                (Some(Ok(_)), _) => INVALID_TOKEN.into(),
                (Some(Err(_)), _) => r#"Bearer error="invalid_request""#.into(),
            })
        }
        Reason::ConsumerNotPermitted if bearer().is_some() => {
            Some(match gate.and_then(|(gate, routes)| required_scopes(gate, routes, method)) {
                Some(scopes) => format!(r#"{INSUFFICIENT_SCOPE}, scope="{scopes}""#).into(),
                None => INSUFFICIENT_SCOPE.into(),
            })
        }
        _ => None,
    }
}

/// Returns the scopes that the rules for a request demand, if there are any and the attribute can hold them.
fn required_scopes(gate: &Gate, routes: &MatchedRoutes, method: &Method) -> Option<String> {
    let tables = gate.access_tables(routes);
    let scopes = tables.flat_map(|access| access.table.rules(method)).flat_map(|rule| match rule {
        AccessRule::Consumers { scopes, .. } => scopes.as_slice(),
        AccessRule::Anyone => &[],
    });
    let scopes = Vec::from_iter(scopes.map(|scope| &**scope).collect::<BTreeSet<_>>()).join(" ");
    let is_legal = scopes.bytes().all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\'));
    (is_legal && (1..=SCOPES_BYTES_MAX).contains(&scopes.len())).then_some(scopes)
}

const INVALID_TOKEN: &str = r#"Bearer error="invalid_token""#;
const INSUFFICIENT_SCOPE: &str = r#"Bearer error="insufficient_scope""#;
const SCOPES_BYTES_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{CONSUMERS, gate, lines};

    const TOKEN: (&str, &str) = ("authorization", "Bearer a.b.c");

    fn challenged(access: &str, reason: Reason, headers: &[(&str, &str)]) -> Option<String> {
        let web = "consumers.web = { issuer = 'https://a.example', audience = ['api'], cookie = 'id' }";
        let gate = gate(&format!("{CONSUMERS}{web}\naccess = {access}"));
        challenge(reason, Some((&gate, &gate.match_routes("/"))), &Method::GET, &lines(headers))
            .map(Into::into)
    }

    #[test]
    fn error_code_is_given_only_to_clients_that_have_sent_a_token() {
        for (headers, expected) in [
            (&[][..], "Bearer"),
            (&[("authorization", "Basic eDp5")], "Bearer"),
            (&[("x-api-key", "wrong"), TOKEN], "Bearer"),
            (&[TOKEN], INVALID_TOKEN),
            (&[("cookie", "id=a.b.c")], INVALID_TOKEN),
            (&[TOKEN, TOKEN], r#"Bearer error="invalid_request""#),
        ] {
            let found = challenged("'consumers'", Reason::ConsumerUnknown, headers);
            assert_eq!(found.as_deref(), Some(expected), "{headers:?}");
        }
        assert_eq!(
            challenged("'consumers'", Reason::ConsumerNotPermitted, &[("x-api-key", "app-key")]),
            None
        );
        assert_eq!(challenged("'consumers'", Reason::IssuerUnavailable, &[TOKEN]), None);
    }

    #[test]
    fn insufficient_token_is_told_the_scopes_for_its_method_if_they_can_be_quoted() {
        let found = |access| challenged(access, Reason::ConsumerNotPermitted, &[TOKEN]).unwrap();
        assert_eq!(
            found("{ GET.scopes = ['b', 'a'], '*'.scopes = ['c'] }"),
            r#"Bearer error="insufficient_scope", scope="a b""#
        );
        assert_eq!(found("{ scopes = ['a\"b'] }"), INSUFFICIENT_SCOPE);
        assert_eq!(found("{ consumers = ['app'] }"), INSUFFICIENT_SCOPE);
    }
}
