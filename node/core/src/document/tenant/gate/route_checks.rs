//! Finds mistakes between routes: rewrites that bypass another route's rules, and redirects that never end.

use crate::document::table_reader::Table;
use crate::document::toml_tree::Node;
use crate::path;
use crate::policy::{Claim, FixedResponse, Gate, PathPrefix};

/// Checks the tables of the tenant and its routes, from which `gate` was read.
pub(super) fn check<'c>(
    gate: &Gate,
    tenant: &Table<'_>,
    routes: &[(PathPrefix, Table<'_>)],
    claims: impl Iterator<Item = &'c Claim>,
) {
    let hosts: Vec<_> = claims.filter_map(|claim| Some(claim.host.as_ref()?.to_string())).collect();
    check_redirect(gate, tenant, &hosts);
    for (prefix, table) in routes {
        check_redirect(gate, table, &hosts);
        check_rewrite(prefix, table, routes);
    }
}

/// Follows a redirect within the tenant's `hosts`, and reports it if that does not end.
fn check_redirect(gate: &Gate, table: &Table<'_>, hosts: &[String]) {
    let Some(node) = table.entry("respond").and_then(|respond| respond.node.get("redirect")) else { return };
    let own_path = |target: &str| {
        let uri = target.parse::<http::Uri>().ok().filter(|uri| uri.port().is_none())?;
        uri.host().is_none_or(|host| hosts.iter().any(|own| own.eq_ignore_ascii_case(host))).then_some(())?;
        Some(path::read(uri.path()).ok()?.path.into_owned())
    };
    let next = |path: &String| {
        let respond = gate.route(gate.match_routes(path).exact).respond.as_ref()?;
        let FixedResponse::Redirect(target) = &respond.table.response else { return None };
        let rest = path.strip_prefix(respond.path_prefix.as_str()).filter(|_| !target.contains(['?', '#']));
        match rest.unwrap_or_default() {
            "" => own_path(target),
            rest => own_path(&format!("{}{rest}", target.trim_end_matches('/'))),
        }
    };
    if std::iter::successors(node.as_text().and_then(own_path), next).nth(REDIRECTS_MAX).is_some() {
        let help =
            "redirect to a path outside this prefix, or give the target a route with `respond = false`";
        table.diagnostics().error_with(node.location, "this target is redirected again, without end", help);
    }
}

/// Reports a rewrite that has no effect, or that leads to paths for which another route has restrictions.
fn check_rewrite(prefix: &PathPrefix, table: &Table<'_>, all: &[(PathPrefix, Table<'_>)]) {
    let Some(entry) = table.entry("rewrite").filter(|entry| entry.node.as_text().is_some()) else { return };
    if table
        .entry("respond")
        .is_some_and(|respond| respond.node.as_table().is_some() && respond.node.get("except").is_none())
    {
        let help = "requests that get `respond` reach no backend; remove one of the two";
        table.diagnostics().error_with(entry.location, "`respond` and `rewrite` in one route", help);
    }
    let target = backend_prefix(prefix, table);
    let is_bypassed = |(other, rules): &&(PathPrefix, Table<'_>)| {
        let (reached, is_inherited) = (backend_prefix(other, rules), other.matches(prefix.as_str()));
        let overlaps = target.matches(reached.as_str()) || !is_inherited && reached.matches(target.as_str());
        // A route keeps the networks above it, and the other restrictions unless it replaces them.
        let is_lost = |key| !is_inherited || key != "networks" && table.entry(key).is_some();
        let restricts = |key| rules.entry(key).is_some_and(|entry| is_restriction(key, &entry.node));
        other != prefix && overlaps && RESTRICTIONS.into_iter().any(|key| restricts(key) && is_lost(key))
    };
    if let Some((bypassed, _)) = all.iter().find(is_bypassed) {
        let message =
            format!("this rewrite leads to `{}` without the rules of that route", bypassed.as_str());
        let help = "rules match the path that the client sends; repeat them for the paths under this route";
        table.diagnostics().warn(entry.node.location, message, help);
    }
}

/// Returns the prefix under which backends receive the requests of a route, in lower case.
fn backend_prefix(prefix: &PathPrefix, table: &Table<'_>) -> PathPrefix {
    let rewritten = table.entry("rewrite").and_then(|entry| entry.node.as_text());
    PathPrefix::new(&rewritten.unwrap_or(prefix.as_str()).to_ascii_lowercase()).unwrap_or_default()
}

fn is_restriction(key: &str, node: &Node) -> bool {
    match key {
        "respond" => node.get("status").and_then(Node::as_integer).is_some_and(|status| status >= 400),
        _ => node.as_text() != Some("anyone") && node.as_boolean().is_none(),
    }
}

const RESTRICTIONS: [&str; 5] = ["access", "networks", "ask", "respond", "residency"];
/// Browsers give up after this many redirects.
const REDIRECTS_MAX: usize = 20;
