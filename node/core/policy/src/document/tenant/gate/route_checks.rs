//! Finds mistakes between routes: rewrites without effect, and redirects that never end.

use graticule_node_http::path;
use graticule_node_reader::table_reader::Table;

use super::RouteTable;
use crate::policy::{FixedResponse, Gate, HostPattern};

/// Checks the tables of the tenant and its routes, from which `gate` was read.
pub(super) fn check(gate: &Gate, tenant: &Table<'_>, routes: &[RouteTable<'_>], hosts: &[&HostPattern]) {
    let hosts = hosts.iter().map(ToString::to_string).collect();
    let redirects = Redirects { gate, hosts };
    redirects.check(tenant);
    for route in routes {
        redirects.check(&route.table);
        route.check_rewrite(gate);
    }
}

/// Follows redirects within the hosts of a tenant.
struct Redirects<'g> {
    gate: &'g Gate,
    hosts: Vec<String>,
}

impl Redirects<'_> {
    fn check(&self, table: &Table<'_>) {
        self.check_respond(table);
        self.check_sign_in(table);
    }

    /// Warns about a `sign_in` that only those can reach who have signed in. Another tenant may claim the path.
    fn check_sign_in(&self, table: &Table<'_>) {
        let Some(node) = table.entry("ask").and_then(|ask| ask.node.get("sign_in")) else { return };
        let Some(path) = node.as_text().and_then(|target| self.own_path(target)) else { return };
        let routes = self.gate.match_routes(&path);
        let is_answered = self.gate.route(routes.exact).respond.is_some();
        if !is_answered && self.gate.ask(&routes).is_some_and(|ask| ask.sign_in.is_some()) {
            let help = "give this path a route with `ask = false`";
            table.diagnostics().warn(node.location, "browsers need a session to reach this path", help);
        }
    }

    /// Reports the redirect of a table if it does not end.
    fn check_respond(&self, table: &Table<'_>) {
        let Some(node) = table.entry("respond").and_then(|respond| respond.node.get("redirect")) else {
            return;
        };
        let first = node.as_text().and_then(|target| self.own_path(target));
        if std::iter::successors(first, |path| self.follow(path)).nth(REDIRECTS_MAX).is_some() {
            let help =
                "redirect to a path outside this prefix, or give the target a route with `respond = false`";
            table.diagnostics().error_with(
                node.location,
                "this target is redirected again, without end",
                help,
            );
        }
    }

    /// Returns the path of the tenant that a request for `path` is redirected to, if any.
    fn follow(&self, path: &str) -> Option<String> {
        let respond = self.gate.route(self.gate.match_routes(path).exact).respond.as_ref()?;
        let FixedResponse::Redirect(target) = &respond.table.response else { return None };
        let rest = path.strip_prefix(respond.path_prefix.as_str()).filter(|_| !target.contains(['?', '#']));
        match rest.unwrap_or_default() {
            "" => self.own_path(target),
            rest => self.own_path(&format!("{}{rest}", target.trim_end_matches('/'))),
        }
    }

    /// Returns the normalized path of a target, unless it has a port or another tenant's host.
    fn own_path(&self, target: &str) -> Option<String> {
        let is_own = |host: &str| self.hosts.iter().any(|own| own.eq_ignore_ascii_case(host));
        let uri = target.parse::<http::Uri>().ok();
        let uri = uri.filter(|uri| uri.port().is_none() && uri.host().is_none_or(is_own))?;
        Some(path::read(uri.path()).ok()?.path.into_owned())
    }
}

impl RouteTable<'_> {
    /// Reports a rewrite that has no effect.
    fn check_rewrite(&self, gate: &Gate) {
        let diagnostics = self.table.diagnostics();
        let Some(entry) = self.table.entry("rewrite").filter(|entry| entry.node.as_text().is_some()) else {
            return;
        };
        if self.responds_to_all_clients() {
            let help = "requests that get `respond` reach no backend; remove one of the two";
            diagnostics.error_with(entry.location, "`respond` and `rewrite` in one route", help);
        } else if let Some(respond) = &gate.route(gate.match_routes(self.prefix.as_path()).exact).respond
            && respond.table.status.as_u16() == 404
            && respond.table.except.is_empty()
        {
            let message = format!(
                "`{}` inherits the 404 of `{}`, so nothing is rewritten",
                self.prefix.as_path(),
                respond.path_prefix.as_path()
            );
            diagnostics.warn(entry.location, message, "add `respond = false` to open this route");
        }
    }

    fn responds_to_all_clients(&self) -> bool {
        let respond = self.table.entry("respond").map(|entry| &entry.node);
        respond.is_some_and(|respond| respond.as_table().is_some() && respond.get("except").is_none())
    }
}

/// Browsers give up after this many redirects.
const REDIRECTS_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use crate::document::testing::{AUTHORIZER, Example, assert_accepted, assert_rejected};

    const ENDLESS: &str = "redirected again, without end";

    fn redirect(prefix: &str, target: &str) -> String {
        format!("{{ path_prefix = '{prefix}', respond.redirect = '{target}' }}")
    }

    #[test]
    fn redirect_to_another_host_or_port_ends() {
        for target in ["https://b.example/a", "https://a.example:8443/a", "/ab"] {
            assert_accepted(&format!("route = [{}]", redirect("/a", target)));
        }
    }

    #[test]
    fn loop_is_found_in_other_spellings_of_host_and_path() {
        for target in ["https://A.Example/a", "/%61", "/a?again", "/a/"] {
            assert_rejected(&format!("route = [{}]", redirect("/a", target)), ENDLESS);
        }
    }

    #[test]
    fn loop_is_found_through_the_rest_of_a_path() {
        let routes = [redirect("/a", "/b/x"), redirect("/b", "/c"), redirect("/c/x", "/a")];
        assert_rejected(&format!("route = [{}]", routes.join(",")), ENDLESS);
        // Nothing is appended to a target with a query.
        let routes = [redirect("/a", "/b/x"), redirect("/b", "/c?b"), redirect("/c/x", "/a")];
        assert_accepted(&format!("route = [{}]", routes.join(",")));
    }

    #[test]
    fn chain_has_at_most_as_many_redirects_as_browsers_follow() {
        let chain = |length: usize| {
            let routes: Vec<_> =
                (0..length).map(|at| redirect(&format!("/{at}"), &format!("/{}", at + 1))).collect();
            format!("route = [{}]", routes.join(","))
        };
        assert_accepted(&chain(20));
        assert_rejected(&chain(21), ENDLESS);
    }

    #[test]
    fn sign_in_behind_its_own_authorizer_is_a_warning() {
        let keys = |url: &str| {
            let open = "route = [{ path_prefix = '/open', ask = false }]";
            format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/', sign_in = '{url}' }}\n{open}")
        };
        for url in ["/start?rd=", "https://a.example/start"] {
            assert_eq!(Example::new(&keys(url)).messages(), "browsers need a session to reach this path");
        }
        for url in ["/open/start?rd=", "https://login.example/start?rd="] {
            assert_accepted(&keys(url));
        }
    }

    #[test]
    fn rewrite_is_permitted_if_some_clients_pass_the_response() {
        assert_accepted(
            "route = [{ path_prefix = '/a', rewrite = '/b', respond = { status = 503, except = ['::1'] } },
                      { path_prefix = '/b', respond.status = 404 }]",
        );
        assert_accepted("route = [{ path_prefix = '/a', rewrite = '/b', respond = false }]");
    }
}
