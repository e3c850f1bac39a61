//! `deprecated`: announces the end of a route (RFC 9745, RFC 8594), and refuses its requests afterwards.

use std::time::{Duration, UNIX_EPOCH};

use graticule_node_http::headers::Headers;
use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::shape::Key;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{mismatch, text, unix_time};
use graticule_node_reader::{key, keys};

use super::GateRoute;
use super::explanation::{Explanation, Phase};
use super::route_policy::{Comparison, Protection, RoutePolicy, Scope, Section};
use crate::effect::Effect;

/// The announcement that a route is going away.
#[derive(Debug, Clone)]
pub struct Deprecation {
    /// The second since 1970 from which requests are refused, if that is planned.
    pub sunset: Option<u64>,
    /// The URL of a page about it, or its path on the host of the route.
    pub link: Option<Box<str>>,
    /// The headers of responses.
    lines: Headers,
}

impl RoutePolicy for Deprecation {
    const DECLARED: Key =
        key!("deprecated", "Announces the end of an API.", table(DeprecationKeys::KEYS).or_false());
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.deprecated, Self::KEY, |node| read(section.diagnostics(), node));
    }

    fn effect(change: Comparison<'_>) -> Effect {
        let end = |route: &GateRoute| route.sunset().unwrap_or(u64::MAX);
        match end(change.new).cmp(&end(change.old)) {
            std::cmp::Ordering::Less => Effect::Narrows,
            std::cmp::Ordering::Equal => Effect::Neutral,
            std::cmp::Ordering::Greater => Effect::Widens,
        }
    }

    fn protection() -> Protection {
        // A newer route is often rewritten to the backend paths of the one that it replaces.
        Protection::None
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let deprecated = explanation.route().deprecated.as_ref();
        explanation.applies(Phase::Screen, Self::KEY, deprecated, |deprecation| match deprecation.sunset {
            Some(sunset) => format!("requests get 410 from {} on", http_date(sunset)),
            None => "responses announce it; there is no sunset".to_owned(),
        });
    }
}

impl GateRoute {
    /// Returns the second since 1970 from which its requests are refused.
    #[inline]
    pub fn sunset(&self) -> Option<u64> {
        self.deprecated.as_ref()?.table.sunset
    }
}

impl Deprecation {
    /// Adds the announcement to the headers of a response, in place of the backend's.
    pub fn announce(&self, response: &mut Headers) {
        response.remove("deprecation");
        if self.sunset.is_some() {
            response.remove("sunset");
        }
        response.append_all(&self.lines);
    }
}

fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Deprecation> {
    let table = Table::open(diagnostics, node, DeprecationKeys::KEYS)?;
    let sunset = DeprecationKeys::sunset(&table);
    let link = DeprecationKeys::link(&table);
    let since = DeprecationKeys::since(&table)?;
    let mut lines = Headers::new();
    lines.append("deprecation", format!("@{since}"));
    if let Some(sunset) = &sunset {
        if sunset.value < since {
            diagnostics.error_with(
                sunset.location,
                "the sunset is before `since`",
                "announce the end before it comes",
            );
        }
        lines.append("sunset", http_date(sunset.value));
    }
    if let Some(link) = &link {
        lines.append("link", format!("<{link}>; rel=\"deprecation\""));
    }
    Some(Deprecation { sunset: sunset.map(|at| at.value), link: link.map(Into::into), lines })
}

fn link(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let written = text(diagnostics, node)?;
    let is_url = ["https://", "http://", "/"].iter().any(|start| written.starts_with(start))
        && written.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>\"".contains(&byte));
    if !is_url {
        mismatch(diagnostics, node, "a URL or a path, percent-encoded");
    }
    is_url.then_some(written)
}

fn http_date(unix_time: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(unix_time))
}

keys! {
    /// The keys of `deprecated`.
    struct DeprecationKeys;

    /// The date or time of the deprecation, in quotes.
    fn since: Option<u64> = string(unix_time).required("\"2027-01-31\"");
    /// The date or time at which the API ends, in quotes.
    fn sunset: Option<Located<u64>> = string(unix_time).located();
    /// The URL or path of an explanation.
    fn link: Option<String> = string(link).optional();
}
