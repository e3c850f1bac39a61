//! Changes the head of a request on its way to a backend: identity, credentials, header rules and path.

use graticule_node_http::headers::{Headers, KnownName};
use http::uri::{Authority, PathAndQuery};

use super::authorization::Caller;
use super::presented::API_KEY;
use crate::policy::{Gate, GateRoute, GateRule};
use crate::rules::rewrite;
use crate::rules::shared::has_name;

/// The header with the name of the authenticated consumer.
pub const CONSUMER: KnownName = KnownName::new("x-graticule-consumer: ");
/// The header with the subject of the consumer's token or certificate.
pub const SUBJECT: KnownName = KnownName::new("x-graticule-subject: ");

/// Removes the headers that only the gate may set, in every spelling, and adds those that identify the caller.
pub fn add_identity(gate: &Gate, caller: Option<&Caller>, headers: &mut Headers) {
    headers.remove_in_any_spelling(CONSUMER.name());
    headers.remove_in_any_spelling(SUBJECT.name());
    remove_reserved_headers(gate, headers);
    let Some(caller) = caller else { return };
    headers.append_known(CONSUMER, gate.consumers.all()[caller.consumer].name.as_str().as_bytes());
    if let Some(subject) = &caller.subject {
        headers.append_known(SUBJECT, subject.as_bytes());
    }
}

/// Removes the [reserved headers](Gate::reserved_headers) in every spelling.
pub fn remove_reserved_headers(gate: &Gate, headers: &mut Headers) {
    for name in &gate.reserved_headers {
        headers.remove_in_any_spelling(name);
    }
}

/// Removes API keys and verified passwords, which neither authorizers nor backends receive. Tokens stay, because backends read them.
pub fn remove_api_keys(gate: &Gate, caller: Option<&Caller>, headers: &mut Headers) {
    if has_password(gate, caller) {
        headers.remove("authorization");
    }
    if !gate.consumers.has_key_consumers() {
        return;
    }
    let is_in_authorization = has_key_in_authorization(gate, caller, headers);
    remove_keys(headers, is_in_authorization);
    gate.consumers.key_headers().for_each(|place| headers.remove_in_any_spelling(&place.name));
}

/// Returns whether [`remove_api_keys`] removes the header `name` from some requests.
pub(crate) fn may_remove_credential(gate: &Gate, name: &str) -> bool {
    let named = gate.consumers.key_headers().map(|place| &*place.name);
    gate.consumers.has_key_consumers() && has_name(named.chain([API_KEY, "authorization"]), name)
        || gate.consumers.passwords().is_some() && name == "authorization"
}

/// Returns whether a password has identified the caller.
#[inline]
pub(super) fn has_password(gate: &Gate, caller: Option<&Caller>) -> bool {
    gate.consumers.passwords().is_some()
        && caller.is_some_and(|caller| gate.consumers.all()[caller.consumer].credential.passwords().is_some())
}

/// Removes `x-api-key` in every spelling, and optionally `authorization`.
pub(super) fn remove_keys(headers: &mut Headers, is_in_authorization: bool) {
    headers.remove_in_any_spelling(API_KEY);
    if is_in_authorization {
        headers.remove("authorization");
    }
}

/// Returns whether `authorization` has an API key, with any scheme or none.
pub(super) fn has_key_in_authorization(gate: &Gate, caller: Option<&Caller>, headers: &Headers) -> bool {
    let is_key = |value: &[u8]| {
        value
            .rsplit(u8::is_ascii_whitespace)
            .next()
            .is_some_and(|last| gate.consumers.with_key(last).is_some())
    };
    match caller {
        Some(caller) if caller.is_bearer => {
            gate.consumers.all()[caller.consumer].credential.token().is_none()
        }
        _ => headers.get_all("authorization").any(is_key),
    }
}

/// Applies the header rules and the rewrite of a route.
pub fn prepare_for_backend(route: &GateRoute, target: &mut PathAndQuery, headers: &mut Headers) {
    apply_header_rules(route, headers);
    rewrite::apply(route, target, headers);
}

/// Like [`prepare_for_backend`], for a request with a content rule. The route's header rules come last, because backends
/// trust what they set. Returns whether the route's rewrite applies, and not one of the rule.
pub fn prepare_with_rule(
    route: &GateRoute,
    rule: &GateRule,
    authority: &mut Authority,
    target: &mut PathAndQuery,
    headers: &mut Headers,
) -> bool {
    apply_header_rules(&rule.tables, headers);
    apply_header_rules(route, headers);
    let keeps_path = rule.rewrite.as_ref().is_none_or(|own| !own.changes_path());
    if keeps_path {
        rewrite::apply(route, target, headers);
    }
    if let Some(own) = &rule.rewrite {
        own.apply(&rule.tables.path_prefix, authority, target, headers);
    }
    keeps_path
}

#[inline]
fn apply_header_rules(route: &GateRoute, headers: &mut Headers) {
    for name in &route.withheld_headers {
        headers.remove_in_any_spelling(name);
    }
    if let Some(rules) = &route.request_headers {
        rules.table.apply_to_request(headers);
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use graticule_node_http::path_prefix::PathPrefix;
    use proptest::prelude::*;

    use super::*;
    use crate::document::testing::{gate, lines};
    use crate::rules::shared::replace_prefix;

    fn prepared(route: &str, target: &'static str) -> (PathAndQuery, Headers) {
        let gate = gate(&format!("route = [{{ {route} }}]"));
        let mut target = PathAndQuery::from_static(target);
        let mut headers = Headers::new();
        prepare_for_backend(&gate.routes[0], &mut target, &mut headers);
        (target, headers)
    }

    #[test]
    fn rewrite_of_the_root_adds_a_prefix() {
        let (target, headers) = prepared("path_prefix = '/', rewrite = '/app'", "/a?b");
        assert_eq!((target.as_str(), headers), ("/app/a?b", lines(&[("x-forwarded-prefix", "/")])));
    }

    /// RFC 9112, section 3.2.4.
    #[test]
    fn request_for_the_whole_server_is_not_rewritten() {
        let (target, headers) = prepared("path_prefix = '/', rewrite = '/app'", "*");
        assert_eq!((target.as_str(), headers), ("*", Headers::new()));
    }

    #[test]
    fn prefixes_of_proxies_in_front_are_extended() {
        let gate =
            gate("route = [{ path_prefix = '/a', rewrite = '/' }, { path_prefix = '/', rewrite = '/b' }]");
        for (path, outer, expected) in [
            ("/a/1", &["/shop"][..], "/shop/a"),
            ("/a/1", &["/shop/"], "/shop/a"),
            ("/a/1", &["/"], "/a"),
            ("/a/1", &["/eu, /shop", "/v1"], "/eu/shop/v1/a"),
            ("/a/1", &["//b.example", "/\\b.example", "https://b.example", "/b c", ""], "/a"),
            ("/1", &["/shop"], "/shop"),
        ] {
            let mut headers: Headers = outer.iter().map(|value| ("x-forwarded-prefix", *value)).collect();
            headers.append("x_forwarded_prefix", "/other");
            let route = gate.route(gate.match_routes(path).exact);
            prepare_for_backend(route, &mut PathAndQuery::from_static(path), &mut headers);
            assert_eq!(headers, lines(&[("x-forwarded-prefix", expected)]), "{outer:?}");
        }
    }

    #[test]
    fn empty_query_is_kept() {
        assert_eq!(prepared("path_prefix = '/a', rewrite = '/b'", "/a?").0.as_str(), "/b?");
    }

    #[test]
    fn api_key_header_is_kept_if_no_consumer_has_keys() {
        let gate =
            gate("access = 'anyone'\nconsumers.a = { issuer = 'https://a.example', audience = ['api'] }");
        let mut headers = lines(&[("x-api-key", "for the backend")]);
        remove_api_keys(&gate, None, &mut headers);
        assert!(headers.contains("x-api-key"));
    }

    #[test]
    fn api_key_header_is_removed_even_if_all_keys_are_revoked() {
        let mut headers = lines(&[("x-api-key", "revoked")]);
        remove_api_keys(&gate("access = 'anyone'\nconsumers.a.keys = []"), None, &mut headers);
        assert!(headers.is_empty());
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn rest_is_kept_byte_for_byte_after_any_spelling_of_the_prefix(
            prefix in "/(/|%2[fF])?(a|%61)(/|%2[fF]){1,2}(b|%62)",
            separator in "/|%2[fF]",
            rest in "(/|%2[fF]|%41|;|[a-c]){0,6}",
            query in "(\\?[a/]{0,4})?",
            replacement in "(/v2){0,2}",
        ) {
            let target: PathAndQuery = format!("{prefix}{separator}{rest}{query}").parse().unwrap();
            let replaced = replace_prefix(&target, &PathPrefix::new("/a/b").unwrap(), &replacement);
            prop_assert_eq!(replaced, format!("{replacement}/{rest}{query}"));
        }
    }
}
