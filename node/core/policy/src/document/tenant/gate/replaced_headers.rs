//! Finds the request headers that are lost where a table replaces that of a plan, a tenant or a route.

use graticule_node_reader::diagnostics::listed;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;

use crate::document::tenant::plan::PlanHeaders;
use crate::rules::GateRoute;
use crate::rules::shared::has_name;

/// Follows the tables of one document.
pub(super) struct ReplacedHeaders<'p> {
    plan: &'p [PlanHeaders],
    warnings: usize,
}

impl<'p> ReplacedHeaders<'p> {
    pub(super) fn new(plan: &'p [PlanHeaders]) -> Self {
        Self { plan, warnings: 0 }
    }

    /// Sets the withheld headers of `route`, which is read from `table`. `parent` is `None` for the tenant's own tables.
    pub(super) fn withhold(&mut self, table: &Table<'_>, parent: Option<&GateRoute>, route: &mut GateRoute) {
        let Some(entry) = table.entry("headers") else { return };
        let path = parent.and_then(|_| table.entry("path_prefix")).map(|entry| &entry.node);
        let path = path.and_then(Node::as_text);
        let of_plan = self.plan.iter().filter(|headers| headers.is_for(path)).flat_map(PlanHeaders::names);

        let mut withheld = std::mem::take(&mut route.withheld_headers);
        withheld.retain(|name| !has_name(route.named_request_headers(), name));
        let inherited = withheld.len();
        for name in parent.into_iter().flat_map(GateRoute::set_request_headers).chain(of_plan) {
            if !has_name(route.named_request_headers().chain(withheld.iter().map(AsRef::as_ref)), name) {
                withheld.push(name.into());
            }
        }
        if withheld.len() > inherited && self.warnings < WARNINGS_MAX {
            self.warnings += 1;
            let names = listed(withheld[inherited..].iter().map(AsRef::as_ref));
            table.diagnostics().warn(
                entry.location,
                format!("these `headers` replace a table that sets {names} in requests"),
                "backends get no such header here, not even the client's; repeat it in `headers.request`, \
                 or set it to `false` there",
            );
        }
        route.withheld_headers = withheld;
    }
}

/// One mistake can repeat in every route.
const WARNINGS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use http::uri::PathAndQuery;

    use crate::document::testing::{Example, assert_accepted, gate, lines};
    use crate::gate::prepare_for_backend;

    const SET: &str = "headers.request = { x-org = 'a', cookie = false }";

    #[test]
    fn header_of_a_replaced_table_never_comes_from_the_client() {
        let gate = gate(&format!(
            "{SET}\nroute = [{{ path_prefix = '/own', headers.request.x-v = '2' }},
                {{ path_prefix = '/own/below', compression = true }},
                {{ path_prefix = '/own/again', headers.request.x_org = 'b' }},
                {{ path_prefix = '/off', headers = false }},
                {{ path_prefix = '/half', headers.request = false }},
                {{ path_prefix = '/response', headers.response.x-v = '2' }}]"
        ));
        let cookie = ("cookie", "c");
        for (path, expected) in [
            ("/own", &[cookie, ("x-v", "2")][..]),
            ("/own/below", &[cookie, ("x-v", "2")]),
            ("/own/again", &[cookie, ("x_org", "b")]),
            ("/off", &[cookie]),
            ("/half", &[cookie]),
            ("/response", &[("x-org", "a"), ("x-v", "client")]),
        ] {
            let routes = gate.match_routes(path);
            let mut headers = lines(&[("x-org", "client"), ("X_Org", "client"), cookie]);
            if path.starts_with("/own") || path == "/response" {
                headers.append("x-v", "client");
            }
            prepare_for_backend(gate.route(routes.exact), &mut PathAndQuery::from_static(path), &mut headers);
            assert_eq!(headers, lines(expected), "{path}");
            assert!(gate.controls_request_headers(&routes), "{path}");
        }
    }

    #[test]
    fn loss_is_a_warning_unless_the_table_names_the_header() {
        let with_route = |table: &str| format!("{SET}\nroute = [{{ path_prefix = '/a', {table} }}]");
        let messages = Example::new(&with_route("headers.request.x-v = '2'")).messages();
        assert!(messages.contains("replace a table that sets") && messages.contains("x-org"), "{messages}");
        for table in [
            "headers.request = { X-Org = 'b', cookie = false }",
            "headers.request = { x-org = false, cookie = false }",
            "headers.response = false",
        ] {
            assert_accepted(&with_route(table));
        }
    }

    #[test]
    fn warnings_are_limited() {
        let routes: Vec<_> =
            (0..40).map(|at| format!("{{ path_prefix = '/{at}', headers = false }}")).collect();
        let loaded = Example::new(&format!("{SET}\nroute = [{}]", routes.join(","))).loaded();
        assert_eq!(loaded.warnings.len(), super::WARNINGS_MAX);
    }
}
