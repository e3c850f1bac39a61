//! Reads the gate's tables of a tenant and its routes, and lets each route inherit those that it lacks.

use std::sync::Arc;

use super::reader::GateReader;
use super::{access, ask, compression, cors, headers, is_in_route, networks, pages};
use crate::document::diagnostics::{Diagnostics, shortened};
use crate::document::table_reader::Table;
use crate::document::toml_tree::Node;
use crate::document::value_readers::text;
use crate::path;
use crate::policy::{Consumers, Depths, GateRoute, Inherited, PathPrefix, RequestLimits, Written};

/// Returns the tenant's own tables, and the routes with tables of the gate, longest prefix first.
pub(super) fn read(
    reader: &GateReader<'_>,
    consumers: &Consumers,
    tenant: &Table<'_>,
    written: &[(PathPrefix, Table<'_>)],
) -> (GateRoute, Vec<GateRoute>) {
    let general = shared_tables(reader, consumers, tenant, GateRoute::default());
    let mut sorted: Vec<_> = written.iter().filter(|(_, table)| is_in_route(table)).collect();
    sorted.sort_by_key(|(prefix, _)| (prefix.as_str().len(), prefix));
    let mut routes: Vec<GateRoute> = Vec::new();
    for (prefix, table) in sorted {
        let parent =
            routes.iter().rfind(|route| route.path_prefix.matches(prefix.as_str())).unwrap_or(&general);
        let mut route = shared_tables(
            reader,
            consumers,
            table,
            GateRoute { path_prefix: prefix.clone(), ..parent.clone() },
        );
        replace(&mut route.limits, prefix, table, "limits", |node| {
            RequestLimits::read(reader.diagnostics, node)
        });
        replace(&mut route.rewrite, prefix, table, "rewrite", |node| rewrite(reader.diagnostics, node));
        routes.push(route);
    }
    routes.reverse();
    (general, routes)
}

/// Replaces the inherited tables of `route` by those that are written in `table`.
fn shared_tables(
    reader: &GateReader<'_>,
    consumers: &Consumers,
    table: &Table<'_>,
    mut route: GateRoute,
) -> GateRoute {
    let (diagnostics, prefix) = (reader.diagnostics, &route.path_prefix);
    if let Some(access) = table.optional("access", |_, node| access::read(diagnostics, node, consumers)) {
        route.access = Some(written(prefix, access.value));
    }
    let networks = table.optional("networks", |_, node| networks::read(reader, node));
    route.networks.extend(networks.map(|networks| written(prefix, networks.value)));
    if table.entry("headers").is_some_and(|entry| entry.node.as_boolean() == Some(false)) {
        (route.request_headers, route.response_headers) = (None, None);
    } else if let Some(both) = table.optional("headers", headers::open) {
        replace(&mut route.request_headers, prefix, &both.value, "request", |node| {
            headers::read(diagnostics, node)
        });
        replace(&mut route.response_headers, prefix, &both.value, "response", |node| {
            headers::read(diagnostics, node)
        });
    }
    replace(&mut route.cors, prefix, table, "cors", |node| cors::read(diagnostics, node));
    replace(&mut route.respond, prefix, table, "respond", |node| pages::respond(reader, node));
    replace(&mut route.ask, prefix, table, "ask", |node| ask::read(reader, node));
    replace(&mut route.error_pages, prefix, table, "error_pages", |node| pages::error_pages(reader, node));
    replace(&mut route.compression, prefix, table, "compression", |node| {
        compression::read(diagnostics, node)
    });
    let Depths { access, ask, respond } = &mut route.depths;
    for (key, depth) in [("access", access), ("ask", ask), ("respond", respond)] {
        if table.entry(key).is_some() {
            *depth = prefix.as_str().len();
        }
    }
    route
}

/// Replaces an inherited table by the value of `key`, if there is one. `false` removes it.
fn replace<T>(
    inherited: &mut Option<Inherited<T>>,
    prefix: &PathPrefix,
    table: &Table<'_>,
    key: &str,
    read: impl FnOnce(&Node) -> Option<T>,
) {
    if let Some(entry) = table.entry(key) {
        let node = Some(&entry.node).filter(|node| node.as_boolean() != Some(false));
        *inherited = node.and_then(read).map(|table| written(prefix, table));
    }
}

fn written<T>(prefix: &PathPrefix, table: T) -> Inherited<T> {
    Arc::new(Written { path_prefix: prefix.clone(), table })
}

fn rewrite(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"?#\"<>\\^`{|}*$".contains(&byte);
    if written.bytes().all(is_plain) && !written.contains("//") && path::read(&written).is_ok() {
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
