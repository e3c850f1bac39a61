//! Changes the head of a request on its way to a backend: identity, credentials, header rules and path.

use graticule_node_http::headers::{Headers, KnownName};
use graticule_node_http::path_prefix::PathPrefix;
use http::uri::PathAndQuery;

use super::authorization::Caller;
use super::presented::API_KEY;
use crate::policy::{Gate, GateRoute};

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
    gate.reserved_headers.iter().for_each(|name| headers.remove_in_any_spelling(name));
}

/// Removes API keys, which neither authorizers nor backends receive. Tokens stay, because backends read them.
pub fn remove_api_keys(gate: &Gate, caller: Option<&Caller>, headers: &mut Headers) {
    if !gate.consumers.has_key_consumers() {
        return;
    }
    let is_in_authorization = has_key_in_authorization(gate, caller, headers);
    remove_keys(headers, is_in_authorization);
    gate.consumers.key_headers().for_each(|place| headers.remove_in_any_spelling(&place.name));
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
    if let Some(rules) = &route.request_headers {
        rules.table.apply_to_request(headers);
    }
    if let (Some(rewrite), Some(rewritten)) = (&route.rewrite, rewritten_target(route, target)) {
        *target = rewritten;
        extend_forwarded_prefix(&rewrite.path_prefix, headers);
    }
}

/// Appends `prefix` to those that proxies in front have removed. The edge keeps the header only from trusted ones.
fn extend_forwarded_prefix(prefix: &PathPrefix, headers: &mut Headers) {
    let mut extended = Vec::new();
    for mut outer in headers.elements(FORWARDED_PREFIX) {
        while let Some(shorter) = outer.strip_suffix(b"/") {
            outer = shorter;
        }
        // Backends begin links with the value, so it must not name a host.
        if matches!(outer, [b'/', second, ..] if !b"/\\".contains(second))
            && outer.iter().all(u8::is_ascii_graphic)
        {
            extended.extend_from_slice(outer);
        }
    }
    headers.remove_in_any_spelling(FORWARDED_PREFIX);
    if extended.is_empty() {
        headers.append(FORWARDED_PREFIX, prefix.as_path());
    } else {
        extended.extend_from_slice(prefix.as_str().as_bytes());
        headers.append(FORWARDED_PREFIX, extended);
    }
}

/// Returns the target that backends receive, if the route rewrites it.
pub fn rewritten_target(route: &GateRoute, target: &PathAndQuery) -> Option<PathAndQuery> {
    let rewrite = route.rewrite.as_ref().filter(|_| target.as_str() != "*")?;
    replace_prefix(target, &rewrite.path_prefix, &rewrite.table).try_into().ok()
}

/// Replaces the prefix in a target whose normalized path has it. The separator after the prefix becomes `/`,
/// so that the rest cannot extend the last segment or the host of `replacement`. All later bytes are kept.
pub(super) fn replace_prefix(target: &PathAndQuery, prefix: &PathPrefix, replacement: &str) -> String {
    let mut rest = if target.as_str() == "*" { "" } else { target.path() };
    for _ in prefix.as_str().matches('/') {
        rest = skip_separators(rest);
        let end = (0..rest.len()).find(|at| separator_bytes(&rest.as_bytes()[*at..]) > 0);
        rest = &rest[end.unwrap_or(rest.len())..];
    }
    let mut replaced = replacement.to_owned();
    if !rest.is_empty() || replaced.is_empty() {
        replaced.truncate(replacement.trim_end_matches('/').len());
        replaced.extend(["/", &rest[separator_bytes(rest.as_bytes())..]]);
    }
    replaced.extend(target.query().into_iter().flat_map(|query| ["?", query]));
    replaced
}

fn skip_separators(mut path: &str) -> &str {
    while let bytes @ 1.. = separator_bytes(path.as_bytes()) {
        path = &path[bytes..];
    }
    path
}

/// Returns the length of the separator of segments that `path` begins with, or 0.
fn separator_bytes(path: &[u8]) -> usize {
    match path {
        [b'/', ..] => 1,
        [b'%', b'2', b'f' | b'F', ..] => 3,
        _ => 0,
    }
}

const FORWARDED_PREFIX: &str = "x-forwarded-prefix";

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;
    use crate::document::testing::{gate, lines};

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
            let mut headers: Headers = outer.iter().map(|value| (FORWARDED_PREFIX, *value)).collect();
            headers.append("x_forwarded_prefix", "/other");
            let route = gate.route(gate.match_routes(path).exact);
            prepare_for_backend(route, &mut PathAndQuery::from_static(path), &mut headers);
            assert_eq!(headers, lines(&[(FORWARDED_PREFIX, expected)]), "{outer:?}");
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
