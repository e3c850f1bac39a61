//! `backends`: addresses, names and services, optionally with a weight.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostics, Located, shortened};
use graticule_node_reader::forms::{self, Form};
use graticule_node_reader::keys;
use graticule_node_reader::shape::Shape;
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::{Node, parse};
use graticule_node_reader::value_readers::{list as list_of, mismatch, text};

use super::url;
use crate::policy::{Backend, BackendHost, BackendPattern, HostPattern, Pool, Registry, Service};

pub(super) fn list(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<Located<Backend>>> {
    let written = list_of(Pool::BACKENDS_MAX, backend)(diagnostics, node)?;
    if written.is_empty() && node.as_list().is_some_and(|items| items.is_empty()) {
        diagnostics.error_with(node.location, "no backend", "add one, or remove the pool");
    }
    let mut seen = BTreeSet::new();
    for Located { value, location } in &written {
        if value.port == 0 && value.host.service().is_none() {
            diagnostics.error(*location, format!("`{value}` has the port 0"));
        } else if !seen.insert((identity(&value.host), value.port)) {
            diagnostics.error(*location, format!("`{value}` is written twice"));
        }
    }
    Some(written)
}

/// Describes what [`list`] reads.
pub(super) fn list_shape() -> Shape {
    forms::list(Pool::BACKENDS_MAX, forms::text().also(forms::table(BackendKeys::KEYS))).describe()
}

/// Returns what identifies a host among the backends, to which the trailing dot of a name does not belong.
fn identity(host: &BackendHost) -> BackendHost {
    match host {
        BackendHost::Name(name) => BackendHost::Name(name.strip_suffix('.').unwrap_or(name).into()),
        BackendHost::Address(_) | BackendHost::Service(_) => host.clone(),
    }
}

/// Returns the valid backends that a tenant's document names itself, whether or not its plan is known.
pub fn written_backends(source: &Source) -> Vec<Backend> {
    fn children(table: &Node) -> impl Iterator<Item = &Node> {
        table.as_table().unwrap_or_default().iter().map(|entry| &entry.node)
    }
    let diagnostics = Diagnostics::new(&source.name);
    let Some(tree) = Text::of(source, &diagnostics).and_then(|text| parse(&text, &diagnostics)) else {
        return Vec::new();
    };
    let by_region = tree.get("named_pools").into_iter().flat_map(children).chain(tree.get("pools"));
    let lists = by_region.flat_map(children).filter_map(|pool| list(&diagnostics, pool.get("backends")?));
    lists.flatten().map(|at| at.value).collect()
}

/// Reads a backend, or the beginning of the names of services followed by `*`.
pub(in crate::document) fn backend_pattern(diagnostics: &Diagnostics, node: &Node) -> Option<BackendPattern> {
    let written = text(diagnostics, node)?;
    if !written.contains('*') {
        return place(diagnostics, node).map(BackendPattern::One);
    }
    let pattern = written.strip_suffix('*').and_then(|start| {
        let example = ["x", "x/x"].into_iter().find_map(|end| Service::parse(&format!("{start}{end}")))?;
        let prefix = example.registry.normalized(start.split_once(':')?.1);
        // The beginning of a DNS name does not show who controls it.
        (example.registry != Registry::Srv && example.selector.is_none())
            .then_some(BackendPattern::Prefix(example.registry, prefix))
    });
    if pattern.is_none() {
        let message = "`*` can only end the name of a service in Kubernetes, Consul or Eureka";
        diagnostics.error_with(node.location, message, "write `kubernetes:shop/*` or `consul:shop-*`");
    }
    pattern
}

fn backend(diagnostics: &Diagnostics, node: &Node) -> Option<Backend> {
    if node.as_text().is_some() {
        return place(diagnostics, node);
    }
    if node.as_table().is_none() {
        mismatch(diagnostics, node, "an address and port, or a table with `address` and `weight`");
        return None;
    }
    let table = Table::open(diagnostics, node, BackendKeys::KEYS)?;
    let place = BackendKeys::address(&table);
    let weight = BackendKeys::weight(&table);
    Some(Backend { weight, ..place? })
}

/// Reads `ADDRESS:PORT`, `NAME:PORT`, a URL or a service.
fn place(diagnostics: &Diagnostics, node: &Node) -> Option<Backend> {
    let written = text(diagnostics, node)?;
    if let Some((registry, _)) = Registry::split(&written) {
        let Some(service) = Service::parse(&written) else {
            diagnostics.error(
                node.location,
                format!("expected {}, found `{}`", registry.syntax(), shortened(&written)),
            );
            return None;
        };
        return Some(Backend { host: BackendHost::Service(Arc::new(service)), port: 0, weight: 1 });
    }
    if written.starts_with("k8s:") && written.contains('/') {
        diagnostics.error(node.location, format!("expected {}", Registry::Kubernetes.syntax()));
        return None;
    }
    let written = url::host_and_port(diagnostics, node.location, written)?;
    if let Ok(address) = written.parse::<SocketAddr>() {
        return Some(address.into());
    }
    let named =
        written.rsplit_once(':').and_then(|(name, port)| Some((host_name(name)?, port.parse().ok()?)));
    let Some((name, port)) = named else {
        let expected =
            "an address or name and a port such as `10.0.0.7:8080`, `[fd00::7]:8080` or `api.internal:8080`";
        diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&written)));
        return None;
    };
    Some(Backend { host: BackendHost::Name(name), port, weight: 1 })
}

/// Parses a name that can be resolved by DNS. Text of only digits and dots is rejected as a mistyped
/// address.
fn host_name(text: &str) -> Option<Box<str>> {
    let is_numeric = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    HostPattern::resolvable(text).filter(|_| !is_numeric).map(String::into_boxed_str)
}

keys! {
    /// The keys of a backend that is written as a table.
    struct BackendKeys;

    /// `HOST:PORT`, a URL or a discovered service.
    fn address: Option<Backend> = string(place).required("\"10.0.0.7:8080\"");
    /// The backend's share of requests.
    fn weight: u32 = integer(1..=Backend::WEIGHT_MAX).or(1);
}
