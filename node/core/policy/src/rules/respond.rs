//! `respond`: a redirect or a fixed response in place of a backend's.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::shape::Key;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, mismatch};
use graticule_node_reader::{key, keys};
use http::StatusCode;

use super::explanation::{Explanation, Hypothesis, Phase, verdict};
use super::route_policy::{Comparison, Loss, Protection, RoutePolicy, Scope, Section};
use super::shared::{
    GateReader, NetworkList, OwnResponse, PLAIN_TEXT, Page, RequestUrl, read_page, read_redirect,
    redirect_target,
};
use super::url_rewrite::{Relocation, RelocationKeys, read_relocation};
use super::{Gate, GateRoute, GateRouteIndex, GateRule, MatchedRoutes, RuleIndex, Written, networks};
use crate::effect::Effect;

/// A response in place of a backend's.
#[derive(Debug, Clone)]
pub struct Respond {
    pub status: StatusCode,
    pub response: FixedResponse,
    /// The value of `retry-after`.
    pub retry_after: Option<Duration>,
    /// The clients whose requests are forwarded nevertheless.
    pub except: Vec<Arc<NetworkList>>,
}

/// The contents of a response in place of a backend's.
#[derive(Debug, Clone)]
pub enum FixedResponse {
    /// A redirect to a path or URL, which replaces the route's prefix.
    Redirect(Box<str>),
    /// A redirect to the requested URL with some other parts.
    Relocate(Relocation),
    Page(Page),
    Empty,
}

impl RoutePolicy for Respond {
    const DECLARED: Key =
        key!("respond", "A redirect or a fixed response.", table(RespondKeys::KEYS).or_false());
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.respond, Self::KEY, |node| read(section.reader, node));
        section.update_depth(Self::KEY, &mut route.depths.respond);
    }

    fn effect(change: Comparison<'_>) -> Effect {
        let restricts =
            |route: &GateRoute| route.respond.as_ref().is_some_and(|respond| respond.table.is_restriction());
        if restricts(change.old) {
            Effect::Widens
        } else if restricts(change.new) {
            Effect::Narrows
        } else {
            Effect::Neutral
        }
    }

    fn protection() -> Protection {
        Protection::Similar(losses, |depths| depths.respond)
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let routes = explanation.routes;
        for (index, route) in explanation.gate.applying(routes, |depths| depths.respond) {
            if let Some(respond) = &route.respond
                && (index == routes.exact || respond.table.is_restriction())
            {
                let (result, detail) = describe(respond, explanation.request);
                explanation.add(Phase::Answer, Self::KEY, respond.route(), result, detail);
            }
        }
    }
}

fn losses(protected: &GateRoute, other: &GateRoute) -> Vec<Loss> {
    let [required, actual] =
        [protected, other].map(|route| route.respond.as_ref().map(|respond| &respond.table));
    match (required.filter(|respond| respond.is_restriction()), actual) {
        (Some(required), None) => vec![Loss::with_detail("respond", required.status.as_u16())],
        (Some(required), Some(actual)) if !networks::plainly_covers(&required.except, &actual.except) => {
            vec![Loss::of("respond.except")]
        }
        _ => Vec::new(),
    }
}

impl Respond {
    /// Returns whether a client gets this response.
    pub fn applies_to(&self, client: Option<IpAddr>) -> bool {
        !client.is_some_and(|client| self.except.iter().any(|list| list.contains(client)))
    }

    /// Returns whether the response keeps clients out, so that other spellings of a path get it too.
    pub fn is_restriction(&self) -> bool {
        self.status.as_u16() >= 400
    }
}

/// Returns the route whose `respond` a client gets, if any.
pub(crate) fn responding_route(
    gate: &Gate,
    routes: &MatchedRoutes,
    client: Option<IpAddr>,
) -> Option<GateRouteIndex> {
    if gate.all_pass(routes, |depths| depths.respond, |route| route.respond.is_none()) {
        return None;
    }
    gate.applying(routes, |depths| depths.respond).find_map(|(index, route)| {
        let respond = &route.respond.as_ref()?.table;
        ((index == routes.exact || respond.is_restriction()) && respond.applies_to(client)).then_some(index)
    })
}

/// Returns the content rule whose `respond` a client gets, if any.
pub(crate) fn responding_rule(
    gate: &Gate,
    routes: &MatchedRoutes,
    client: Option<IpAddr>,
) -> Option<RuleIndex> {
    let closing =
        routes.similar_rules.iter().map(|index| (*index, gate.rule_at(*index).and_then(GateRule::refusal)));
    let own = routes.rule.map(|index| {
        (index, gate.rule_at(index).and_then(|rule| Some(&rule.tables.respond.as_ref()?.table)))
    });
    closing.chain(own).find_map(|(index, respond)| respond?.applies_to(client).then_some(index))
}

pub(crate) fn response(written: &Written<Respond>, url: RequestUrl<'_>) -> OwnResponse {
    let respond = &written.table;
    let mut response = OwnResponse { status: respond.status, ..OwnResponse::default() };
    match &respond.response {
        FixedResponse::Redirect(to) => {
            response.headers.append("location", url.redirected(&written.path_prefix, to));
        }
        FixedResponse::Relocate(relocation) => {
            response.headers.append("location", relocation.location(&written.path_prefix, url));
        }
        FixedResponse::Page(page) => {
            response.headers.append("content-type", page.content_type);
            response.body = page.body.clone();
        }
        FixedResponse::Empty => {}
    }
    if let Some(wait) = respond.retry_after {
        response.headers.append("retry-after", wait.as_secs().to_string());
    }
    if respond.status.is_server_error() || !respond.except.is_empty() {
        response.headers.append("cache-control", "no-store");
    }
    response
}

fn describe(written: &Written<Respond>, request: &Hypothesis<'_>) -> (&'static str, String) {
    let respond = &written.table;
    let status = respond.status.as_u16();
    match &respond.response {
        _ if !respond.applies_to(request.client) => (verdict(true), "the client is in `except`".to_owned()),
        FixedResponse::Redirect(to) => {
            let target = redirect_target(request.target, &written.path_prefix, to);
            ("responds", format!("status {status}, to {target}"))
        }
        FixedResponse::Relocate(target) => ("responds", format!("status {status}, to {target}")),
        FixedResponse::Page(_) | FixedResponse::Empty => ("responds", format!("status {status}")),
    }
}

fn read(reader: &GateReader<'_>, node: &Node) -> Option<Respond> {
    let diagnostics = reader.diagnostics;
    let table = Table::open(diagnostics, node, RespondKeys::KEYS)?;
    if let Some(second) = ["redirect", "file", "body"].into_iter().filter_map(|key| table.entry(key)).nth(1) {
        diagnostics.error(second.location, "expected only one of `redirect`, `file` and `body`");
    }
    let retry_after = RespondKeys::retry_after(&table);
    let except = table.or("except", Vec::new(), |_, node| networks::lists(reader, node));
    let is_redirect = table.entry("redirect").is_some();
    let (status, response) =
        if is_redirect { redirect_response(reader, &table)? } else { page_response(reader, &table)? };
    Some(Respond { status, response, retry_after, except })
}

fn redirect_response(reader: &GateReader<'_>, table: &Table<'_>) -> Option<(StatusCode, FixedResponse)> {
    let target = table.optional("redirect", |diagnostics, node| match node.as_table() {
        Some(_) => read_relocation(diagnostics, node).map(FixedResponse::Relocate),
        None => read_redirect(reader, node).map(FixedResponse::Redirect),
    });
    let status = table.or("status", StatusCode::TEMPORARY_REDIRECT, redirect_status);
    Some((status, target?.value))
}

/// Reads a response with `file`, with `body`, or without a body.
fn page_response(reader: &GateReader<'_>, table: &Table<'_>) -> Option<(StatusCode, FixedResponse)> {
    let inline = RespondKeys::body(table).map(|body| Page { content_type: PLAIN_TEXT, body: body.into() });
    let page = table.optional("file", |_, node| read_page(reader, node)).map(|page| page.value).or(inline);
    let status = table.required("status", |diagnostics, node| page_status(diagnostics, node, page.is_some()));
    Some((status?.value, page.map_or(FixedResponse::Empty, FixedResponse::Page)))
}

fn redirect_status(diagnostics: &Diagnostics, node: &Node) -> Option<StatusCode> {
    let Some(status @ (301 | 302 | 303 | 307 | 308)) = node.as_integer() else {
        mismatch(diagnostics, node, "the status of a redirect: 301, 302, 303, 307 or 308");
        return None;
    };
    StatusCode::from_u16(u16::try_from(status).ok()?).ok()
}

fn page_status(diagnostics: &Diagnostics, node: &Node, has_body: bool) -> Option<StatusCode> {
    match count(STATUSES)(diagnostics, node)? {
        300..=399 => {
            diagnostics.error_with(node.location, "a redirect needs a target", "add `redirect = \"/new\"`");
        }
        204 | 205 if has_body => diagnostics.error(node.location, "a response with this status has no body"),
        status => return StatusCode::from_u16(status).ok(),
    }
    None
}

keys! {
    /// The keys of `respond`.
    pub(crate) struct RespondKeys;

    /// The status. Required without `redirect`.
    key status = integer(STATUSES).otherwise("307").example("503");
    /// A path or URL that replaces the prefix, or new parts of the URL.
    key redirect = text().also(table(RelocationKeys::KEYS));
    /// An HTML, text, JSON or XML file of up to 64 KiB instead.
    key file = text();
    /// Plain text instead.
    fn body: Option<String> = text().optional();
    /// The value of `Retry-After`.
    fn retry_after: Option<Duration> = duration(seconds(1)..=days(7)).optional();
    /// The networks whose clients are served as usual.
    key except = strings(networks::ITEMS_MAX);
}

const STATUSES: RangeInclusive<u16> = 200..=599;

#[cfg(test)]
mod tests {
    use crate::document::testing::{assert_accepted, assert_rejected, load_models, shown};

    #[test]
    fn tenant_that_responds_to_all_clients_needs_no_pools() {
        let load = |keys: &str| load_models("", &format!("residency.allow = ['any']\n{keys}"));
        let loaded = load("respond.redirect = 'https://b.example'").unwrap();
        assert_eq!(shown(&loaded.warnings), "");
        assert_eq!(loaded.policy.tenants[0].served_in().iter().count(), 5);
        for keys in ["respond = false", "respond = { status = 503, except = ['10.0.0.0/8'] }"] {
            assert!(shown(&load(keys).unwrap_err()).contains("missing key `pools`"), "{keys}");
        }
    }

    #[test]
    fn redirect_has_one_of_five_statuses() {
        let redirect = |status| format!("respond = {{ redirect = 'https://b.example', status = {status} }}");
        for status in [301, 302, 303, 307, 308] {
            assert_accepted(&redirect(status));
        }
        for status in [200, 300, 304, 305, 306, 309, 404] {
            assert_rejected(&redirect(status), "the status of a redirect");
        }
    }

    #[test]
    fn other_responses_are_final_and_no_redirects() {
        for status in [200, 299, 400, 599] {
            assert_accepted(&format!("respond.status = {status}"));
        }
        for (status, expected) in
            [(199, "from 200"), (600, "to 599"), (300, "needs a target"), (399, "needs a target")]
        {
            assert_rejected(&format!("respond.status = {status}"), expected);
        }
    }

    /// RFC 9110, sections 15.3.5 and 15.3.6.
    #[test]
    fn statuses_without_content_have_no_body() {
        for status in [204, 205] {
            assert_accepted(&format!("respond.status = {status}"));
            assert_rejected(&format!("respond = {{ status = {status}, body = 'a' }}"), "has no body");
        }
    }

    #[test]
    fn response_has_one_kind_of_contents() {
        for keys in
            ["redirect = '/a', body = 'a'", "redirect = '/a', file = 'a.txt'", "file = 'a.txt', body = 'a'"]
        {
            assert_rejected(&format!("respond = {{ {keys} }}"), "expected only one of");
        }
    }

    #[test]
    fn target_of_a_redirect_is_an_absolute_path_or_a_web_url() {
        for target in ["", "new", "b.example/new", "ftp://b.example/", "javascript:a", "/\\b.example", "/a b"]
        {
            let route = format!("route = [{{ path_prefix = '/old', respond.redirect = '{target}' }}]");
            assert_rejected(&route, "expected a path such as");
        }
    }
}
