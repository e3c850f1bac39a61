//! `rewrite`: the path that replaces a route's prefix on the way to a backend.

use graticule_node_http::headers::Headers;
use graticule_node_http::path;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::key;
use graticule_node_reader::shape::Key;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;
use http::uri::PathAndQuery;

use super::explanation::{Explanation, Phase};
use super::route_policy::{Comparison, Protection, RoutePolicy, Scope, Section};
use super::shared::replace_prefix;
use super::{Gate, GateRoute};
use crate::effect::Effect;

/// The policy `rewrite`. Its value is the path that replaces the prefix.
pub(super) struct Rewrite;

impl RoutePolicy for Rewrite {
    const DECLARED: Key =
        key!("rewrite", "Replaces the route's prefix in the path that backends get.", text().or_false());
    const SCOPE: Scope = Scope::Routes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.rewrite, Self::KEY, |node| read(section.diagnostics(), node));
    }

    fn effect(change: Comparison<'_>) -> Effect {
        // The new paths may be those that another route protects.
        if change.new_gate.is_some_and(Gate::has_restrictions) { Effect::Widens } else { Effect::Neutral }
    }

    fn protection() -> Protection {
        Protection::None
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let route = explanation.route();
        let Some(target) = rewritten_target(route, explanation.request.target) else { return };
        let reverse = if route.rewrites_responses { "; paths in its response are mapped back" } else { "" };
        explanation.applies(Phase::Prepare, Self::KEY, route.rewrite.as_ref(), |_| {
            format!("the backend receives {target}{reverse}")
        });
    }
}

/// Rewrites the target of a request, if the route has a `rewrite`.
#[inline]
pub(crate) fn apply(route: &GateRoute, target: &mut PathAndQuery, headers: &mut Headers) {
    if let (Some(rewrite), Some(rewritten)) = (&route.rewrite, rewritten_target(route, target)) {
        *target = rewritten;
        extend_forwarded_prefix(&rewrite.path_prefix, headers);
    }
}

/// Returns the target that backends receive, if the route rewrites it.
pub fn rewritten_target(route: &GateRoute, target: &PathAndQuery) -> Option<PathAndQuery> {
    let rewrite = route.rewrite.as_ref().filter(|_| target.as_str() != "*")?;
    replace_prefix(target, &rewrite.path_prefix, &rewrite.table).try_into().ok()
}

/// Appends `prefix` to those that proxies in front have removed. The edge keeps the header only from trusted ones.
pub(super) fn extend_forwarded_prefix(prefix: &PathPrefix, headers: &mut Headers) {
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

fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    Some(read_path(diagnostics, node)?.trim_end_matches('/').into())
}

/// Reads a path that replaces another, or its prefix.
pub(super) fn read_path(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let written = text(diagnostics, node)?;
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"?#\"<>\\^`{|}*$".contains(&byte);
    let is_path = path::read(&written).is_ok_and(|read| !path::has_dot_segments(&read.alternatives));
    if written.bytes().all(is_plain) && !written.contains("//") && is_path {
        return Some(written);
    }
    let message = format!("expected a path such as `/v2/orders` or `/`, found `{}`", shortened(&written));
    diagnostics.error_with(
        node.location,
        message,
        "it replaces the route's prefix; there are no patterns or queries",
    );
    None
}

const FORWARDED_PREFIX: &str = "x-forwarded-prefix";

#[cfg(test)]
mod tests {
    use crate::document::testing::assert_rejected;

    #[test]
    fn rewrite_is_a_plain_absolute_path() {
        for target in ["v2", "/a//b", "/a?b", "/a#b", "/a/*", "/a b", "/%zz", "https://b.example/"] {
            assert_rejected(
                &format!("route = [{{ path_prefix = '/a', rewrite = '{target}' }}]"),
                "expected a path",
            );
        }
    }
}
