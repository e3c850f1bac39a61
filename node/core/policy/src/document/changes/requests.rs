//! Describes which requests belong to a tenant, and which of them go to which pool.

use graticule_node_http::path_prefix::PathPrefix;

use super::part::{Part, value};
use crate::document::tenant::{RawContentRule, UNNAMED};
use crate::policy::{
    ContentCondition, HeaderCondition, HeaderMatch, PoolName, QueryMatch, TenantMatch, ValueMatch,
};

/// Describes a claim: `host a.example/shop with x-tenant: acme`.
pub(super) fn claim(claim: &TenantMatch) -> String {
    if let Some(port) = claim.port {
        return format!("port {port}");
    }
    if let Some(host) = claim.host.as_ref().filter(|_| claim.is_portal) {
        return format!("host {host} of the portal");
    }
    let path = claim.path_prefix.as_ref().map_or("", PathPrefix::as_str);
    let requests = match (&claim.host, &claim.header) {
        (Some(host), header) => format!("host {host}{path}{}", with_header(header.as_deref())),
        (None, Some(header)) if path.is_empty() => format!("header {}", header_text(header)),
        (None, header) => format!("path {}{}", path_text(path), with_header(header.as_deref())),
    };
    claim.credential.iter().fold(requests, |requests, credential| format!("{requests} with {credential}"))
}

/// Describes the requests of a content rule: `rule for GET /api?version=2 with x-beta: 1`.
pub(super) fn rule(rule: &RawContentRule) -> String {
    let ContentCondition {
        path_prefix,
        path,
        path_regex,
        scheme,
        host_labels,
        methods,
        headers,
        queries,
        cookie,
    } = &rule.condition;
    let mut methods: Vec<&str> = methods.iter().map(http::Method::as_str).collect();
    methods.sort_unstable();
    let methods = if methods.is_empty() { String::new() } else { format!("{} ", methods.join(",")) };
    let prefix = path_prefix.as_ref().map_or("any path", |prefix| path_text(prefix.as_str()));
    let path = path.as_ref().map_or_else(|| prefix.to_owned(), |path| format!("exactly {path}"));
    let regex = path_regex.as_ref().map_or_else(String::new, |regex| format!(" matching `{regex}`"));
    let mut queries: Vec<_> = queries.iter().map(query_text).collect();
    queries.sort_unstable();
    let query = if queries.is_empty() { String::new() } else { format!("?{}", queries.join("&")) };
    let mut headers: Vec<_> = headers.iter().map(with_condition).collect();
    headers.sort_unstable();
    let scheme = scheme.map_or_else(String::new, |scheme| format!(" over {}", scheme.into_str()));
    let cookie = cookie
        .as_ref()
        .map_or_else(String::new, |cookie| format!(" with cookie {}={}", cookie.name, cookie.value));
    let hosts = host_labels.map_or_else(String::new, |labels| format!(" at hosts of {labels} labels"));
    format!("rule for {methods}{path}{regex}{query}{}{cookie}{scheme}{hosts}", headers.concat())
}

/// Describes the pools of a content rule.
pub(super) fn pools(rule: &RawContentRule) -> Part {
    let name = |name: &Option<PoolName>| name.as_ref().map_or(UNNAMED, PoolName::as_str).to_owned();
    let share = |(pool, weight): &(Option<PoolName>, u32)| format!("{} = {weight}", name(pool));
    let pools = match &rule.shares[..] {
        [(pool, 1)] => name(pool),
        shares => shares.iter().map(share).collect::<Vec<_>>().join(", "),
    };
    Part::default()
        .with("pool", (!pools.is_empty()).then(|| value(&pools)))
        .with("name", rule.name.as_deref().map(value))
        .with("primary", rule.primary.as_ref().map(value))
}

/// Returns whether the rules that both versions have are in another order.
pub(super) fn is_reordered(before: &[RawContentRule], after: &[RawContentRule]) -> bool {
    let [before, after] = [before, after].map(|rules| rules.iter().map(rule).collect::<Vec<String>>());
    let common_before = before.iter().filter(|rule| after.contains(rule));
    common_before.ne(after.iter().filter(|rule| before.contains(rule)))
}

fn query_text(QueryMatch { name, value }: &QueryMatch) -> String {
    match value {
        ValueMatch::Exact(value) => format!("{name}={value}"),
        ValueMatch::Regex(regex) => format!("{name} matching `{regex}`"),
    }
}

fn with_condition(HeaderCondition { name, value }: &HeaderCondition) -> String {
    match value {
        ValueMatch::Exact(value) => format!(" with {name}: {value}"),
        ValueMatch::Regex(regex) => format!(" with {name} matching `{regex}`"),
    }
}

fn with_header(header: Option<&HeaderMatch>) -> String {
    header.map_or_else(String::new, |header| format!(" with {}", header_text(header)))
}

fn header_text(header: &HeaderMatch) -> String {
    format!("{}: {}", header.name, header.value.to_str().unwrap_or_default())
}

fn path_text(prefix: &str) -> &str {
    if prefix.is_empty() { "/" } else { prefix }
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue, Method};

    use super::*;

    fn header() -> HeaderMatch {
        HeaderMatch { name: HeaderName::from_static("x-tenant"), value: HeaderValue::from_static("acme") }
    }

    #[test]
    fn claims_are_described_by_their_conditions() {
        let described = |host: Option<&str>, path, header: Option<HeaderMatch>| {
            let host = host.map(|host| host.parse().unwrap());
            claim(&TenantMatch {
                host,
                path_prefix: PathPrefix::new(path),
                header: header.map(Box::new),
                credential: None,
                port: None,
                is_portal: false,
                listener: None,
            })
        };
        assert_eq!(described(Some("a.example"), "/shop", None), "host a.example/shop");
        assert_eq!(
            described(Some("*.example"), "/shop", Some(header())),
            "host *.example/shop with x-tenant: acme"
        );
        assert_eq!(described(None, "/shop", Some(header())), "path /shop with x-tenant: acme");
    }

    #[test]
    fn rules_are_reordered_only_if_both_versions_have_them() {
        let rule = |path| {
            let path_prefix = PathPrefix::new(path);
            let methods = vec![Method::POST, Method::GET];
            let condition = ContentCondition { path_prefix, methods, ..ContentCondition::default() };
            RawContentRule { name: None, condition, shares: vec![(None, 1)], failing: None, primary: None }
        };
        assert_eq!(super::rule(&rule("/api")), "rule for GET,POST /api");
        let rules = |paths: &[&'static str]| paths.iter().copied().map(rule).collect::<Vec<_>>();
        let before = rules(&["/a", "/b", "/c"]);
        assert!(!is_reordered(&before, &rules(&["/new", "/a", "/c"])));
        assert!(is_reordered(&before, &rules(&["/b", "/a"])));
    }
}
