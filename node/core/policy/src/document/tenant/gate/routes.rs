//! Reads the gate's tables of a tenant and its routes, and lets each route inherit those that it lacks.

use std::sync::Arc;

use graticule_node_http::path;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{boolean, text};

use super::reader::GateReader;
use super::{RouteTable, access, ask, compression, cors, headers, is_in_route, networks, pages};
use crate::policy::{Consumers, Depths, GateRoute, Inherited, RequestLimits, Written};

/// Reads the tables of a tenant whose consumers are known.
pub(super) struct RouteReader<'r> {
    pub(super) reader: &'r GateReader<'r>,
    pub(super) consumers: &'r Consumers,
}

impl RouteReader<'_> {
    /// Returns the tenant's own tables, and the routes with tables of the gate, longest prefix first.
    pub(super) fn read(&self, tenant: &Table<'_>, written: &[RouteTable<'_>]) -> (GateRoute, Vec<GateRoute>) {
        let mut general = GateRoute::default();
        self.read_shared(Section { prefix: &PathPrefix::default(), table: tenant }, &mut general);
        let mut sorted: Vec<_> = written.iter().filter(|route| is_in_route(&route.table)).collect();
        sorted.sort_by_key(|route| (route.prefix.as_str().len(), &route.prefix));
        let mut routes: Vec<GateRoute> = Vec::new();
        for RouteTable { prefix, table } in sorted {
            let parent = routes.iter().rfind(|route| route.path_prefix.matches(prefix.as_str()));
            routes.push(self.route(Section { prefix, table }, parent.unwrap_or(&general)));
        }
        routes.reverse();
        (general, routes)
    }

    fn route(&self, section: Section<'_>, parent: &GateRoute) -> GateRoute {
        let diagnostics = self.reader.diagnostics;
        let mut route = GateRoute { path_prefix: section.prefix.clone(), ..parent.clone() };
        self.read_shared(section, &mut route);
        section.replace(&mut route.limits, "limits", |node| RequestLimits::read(diagnostics, node));
        section.replace(&mut route.rewrite, "rewrite", |node| rewrite(diagnostics, node));
        if let Some(written) = section.table.optional("rewrite_responses", boolean) {
            route.rewrites_responses = written.value;
            let has_rewrite = match section.table.entry("rewrite") {
                Some(entry) => entry.node.as_boolean() != Some(false),
                None => parent.rewrite.is_some(),
            };
            if written.value && !has_rewrite {
                let help = "add `rewrite` to this route, or remove `rewrite_responses`";
                diagnostics.error_with(written.location, "there is no `rewrite` to reverse", help);
            }
        }
        route
    }

    /// Replaces the inherited tables of `route` by those of `section` that both tenants and routes can have.
    fn read_shared(&self, section: Section<'_>, route: &mut GateRoute) {
        let reader = self.reader;
        let diagnostics = self.reader.diagnostics;
        let access =
            section.table.optional("access", |_, node| access::read(diagnostics, node, self.consumers));
        route.access = access.map(|access| section.written(access.value)).or(route.access.take());
        let networks = section.table.optional("networks", |_, node| networks::read(reader, node));
        route.networks.extend(networks.map(|networks| section.written(networks.value)));
        section.replace_headers(route);
        section.replace(&mut route.cors, "cors", |node| cors::read(diagnostics, node));
        section.replace(&mut route.respond, "respond", |node| pages::respond(reader, node));
        section.replace(&mut route.ask, "ask", |node| ask::read(reader, node));
        section.replace(&mut route.error_pages, "error_pages", |node| pages::error_pages(reader, node));
        section.replace(&mut route.compression, "compression", |node| compression::read(diagnostics, node));
        section.update_depths(&mut route.depths);
    }
}

/// A table of the document, with the paths that its keys apply to.
#[derive(Clone, Copy)]
struct Section<'s> {
    prefix: &'s PathPrefix,
    table: &'s Table<'s>,
}

impl Section<'_> {
    /// Replaces an inherited table by the value of `key`, if there is one. `false` removes it.
    fn replace<T>(
        self,
        inherited: &mut Option<Inherited<T>>,
        key: &str,
        read: impl FnOnce(&Node) -> Option<T>,
    ) {
        if let Some(entry) = self.table.entry(key) {
            let node = Some(&entry.node).filter(|node| node.as_boolean() != Some(false));
            *inherited = node.and_then(read).map(|table| self.written(table));
        }
    }

    /// Replaces the header rules of each direction separately. `headers = false` removes both.
    fn replace_headers(self, route: &mut GateRoute) {
        if self.table.entry("headers").is_some_and(|entry| entry.node.as_boolean() == Some(false)) {
            (route.request_headers, route.response_headers) = (None, None);
        } else if let Some(both) = self.table.optional("headers", headers::open) {
            let both = Section { prefix: self.prefix, table: &both.value };
            let read = |node: &Node| headers::read(self.table.diagnostics(), node);
            both.replace(&mut route.request_headers, "request", read);
            both.replace(&mut route.response_headers, "response", read);
        }
    }

    /// Records the restrictions that the table sets or turns off.
    fn update_depths(self, depths: &mut Depths) {
        let Depths { access, ask, respond } = depths;
        for (key, depth) in [("access", access), ("ask", ask), ("respond", respond)] {
            if self.table.entry(key).is_some() {
                *depth = self.prefix.as_str().len();
            }
        }
    }

    fn written<T>(self, table: T) -> Inherited<T> {
        Arc::new(Written { path_prefix: self.prefix.clone(), table })
    }
}

fn rewrite(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"?#\"<>\\^`{|}*$".contains(&byte);
    let is_path = path::read(&written).is_ok_and(|read| !path::has_dot_segments(&read.alternatives));
    if written.bytes().all(is_plain) && !written.contains("//") && is_path {
        return Some(written.trim_end_matches('/').into());
    }
    let message = format!("expected a path such as `/v2/orders` or `/`, found `{}`", shortened(&written));
    diagnostics.error_with(
        node.location,
        message,
        "it replaces the route's prefix; there are no patterns or queries",
    );
    None
}

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use crate::document::testing::{assert_rejected, gate};
    use crate::policy::{Gate, GateRoute};

    fn at<'g>(gate: &'g Gate, path: &str) -> &'g GateRoute {
        gate.route(gate.match_routes(path).exact)
    }

    #[test]
    fn directions_of_headers_are_inherited_separately() {
        let gate = gate(
            "headers = { request.a = '1', response.b = '1' }
            route = [{ path_prefix = '/own', headers.request.c = '2' },
                     { path_prefix = '/half', headers.response = false },
                     { path_prefix = '/none', headers = false }]",
        );
        let names = |path| {
            let route = at(&gate, path);
            [&route.request_headers, &route.response_headers]
                .map(|rules| Some(rules.as_ref()?.table.names.join(" ")))
        };
        assert_eq!(names("/own"), [Some("c".into()), Some("b".into())]);
        assert_eq!(names("/half"), [Some("a".into()), None]);
        assert_eq!(names("/none"), [None, None]);
    }

    #[test]
    fn table_of_a_route_replaces_the_inherited_one_completely() {
        let gate = gate(
            "cors = { origins = ['https://a.example'], credentials = true, expose = ['etag'] }
            route = [{ path_prefix = '/a', cors.origins = ['https://b.example'] }]",
        );
        let cors = &at(&gate, "/a").cors.as_ref().unwrap().table;
        assert_eq!((cors.origins.len(), cors.credentials, cors.expose.contains("etag")), (1, false, false));
    }

    #[test]
    fn networks_cannot_be_turned_off() {
        assert_rejected("route = [{ path_prefix = '/a', networks = false }]", "expected a table");
    }

    #[test]
    fn route_with_only_residency_is_not_part_of_the_gate() {
        let gate = gate(
            "route = [{ path_prefix = '/a', limits.body_bytes_max = 7 },
                      { path_prefix = '/a/eu', residency.allow = ['set:EU'] }]",
        );
        assert_eq!(gate.routes.len(), 1);
        assert_eq!(at(&gate, "/a/eu").limits.as_ref().unwrap().table.body_bytes_max, Some(7));
    }

    #[test]
    fn only_a_route_with_a_rewrite_can_rewrite_responses() {
        let routes = |keys: &str| {
            format!(
                "route = [{{ path_prefix = '/a', rewrite = '/' }}, {{ rewrite_responses = true, {keys} }}]"
            )
        };
        assert!(at(&gate(&routes("path_prefix = '/a/b'")), "/a/b").rewrites_responses);
        for keys in ["path_prefix = '/b'", "path_prefix = '/a/b', rewrite = false"] {
            assert_rejected(&routes(keys), "no `rewrite` to reverse");
        }
    }

    #[test]
    fn rewrite_is_a_plain_absolute_path() {
        for target in ["v2", "/a//b", "/a?b", "/a#b", "/a/*", "/a b", "/%zz", "https://b.example/"] {
            assert_rejected(
                &format!("route = [{{ path_prefix = '/a', rewrite = '{target}' }}]"),
                "expected a path",
            );
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        /// A route sets `cors` (`Some(true)`), turns it off (`Some(false)`), or has only another table.
        #[test]
        fn longest_route_with_a_table_decides_in_any_order(
            routes in prop::collection::btree_map("(/[ab]){1,3}", any::<Option<bool>>(), 0..7)
                .prop_flat_map(|routes| Just(Vec::from_iter(routes)).prop_shuffle()),
            path in "(/[ab]){1,4}",
        ) {
            let written = routes.iter().map(|(prefix, cors)| match cors {
                Some(true) => format!("{{ path_prefix = '{prefix}', cors.origins = ['*'] }}"),
                Some(false) => format!("{{ path_prefix = '{prefix}', cors = false }}"),
                None => format!("{{ path_prefix = '{prefix}', compression = true }}"),
            });
            let gate = gate(&format!("cors.origins = ['*']\nroute = [{}]", written.collect::<Vec<_>>().join(",")));
            let deciding = routes.iter().filter(|(prefix, cors)| cors.is_some() && path.starts_with(prefix));
            let expected = match deciding.max_by_key(|(prefix, _)| prefix.len()) {
                Some((prefix, cors)) => (*cors == Some(true)).then_some(prefix.as_str()),
                None => Some(""),
            };
            prop_assert_eq!(at(&gate, &path).cors.as_ref().map(|cors| cors.path_prefix.as_str()), expected);
        }
    }
}
