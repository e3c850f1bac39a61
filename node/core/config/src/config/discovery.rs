//! `[discovery]`: the registries of the node's region.

use std::path::PathBuf;
use std::time::Duration;

use graticule_node_http::url::BaseUrl;
use graticule_node_policy::policy::Registry;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{optional, settings};
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::{Node, Value};
use graticule_node_reader::value_readers::{boolean, count, duration, non_empty, text, values};

use super::path;

settings! {
    /// The registries that the node may query.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct DiscoveryConfig {
        kubernetes: Option<RegistryConfig> = optional(kubernetes);
        consul: Option<RegistryConfig> = optional(consul);
        eureka: Option<RegistryConfig> = optional(eureka);
    }
}

/// The access to one registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryConfig {
    /// `None` for the API server of the pod that the node runs in.
    pub url: Option<BaseUrl>,
    /// For Eureka, the further servers.
    pub other_urls: Vec<BaseUrl>,
    /// The trusted certificates; `None` for those that browsers trust.
    pub ca: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
    /// The duration of a watch or blocking query, or the time between two polls.
    pub interval: Duration,
    /// For Kubernetes, whether one watch covers the whole cluster.
    pub all_namespaces: bool,
    /// For Consul, the maximum number of blocking queries.
    pub watches_max: u32,
}

impl DiscoveryConfig {
    /// Returns the settings of a registry, if it has any.
    pub fn of(&self, registry: Registry) -> Option<&RegistryConfig> {
        match registry {
            Registry::Kubernetes => self.kubernetes.as_ref(),
            Registry::Consul => self.consul.as_ref(),
            Registry::Eureka => self.eureka.as_ref(),
            Registry::Srv => None,
        }
    }

    /// Returns what to do if the node lacks settings that a registry needs.
    pub fn missing(&self, registry: Registry) -> Option<String> {
        let is_missing = registry != Registry::Srv && self.of(registry).is_none();
        is_missing.then(|| {
            format!(
                "this node has no such registry; add `[discovery.{}]` to its node.toml",
                registry.into_str()
            )
        })
    }

    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let registries = [&mut self.kubernetes, &mut self.consul, &mut self.eureka].into_iter().flatten();
        registries.flat_map(|registry| registry.ca.iter_mut().chain(&mut registry.token_file))
    }
}

fn kubernetes(diagnostics: &Diagnostics, node: &Node) -> Option<RegistryConfig> {
    let table = Table::open(diagnostics, node, KUBERNETES_KEYS)?;
    let mut config = common(&table, table.optional("url", url).map(|at| at.value), WATCH_INTERVAL);
    config.all_namespaces = table.or("all_namespaces", false, boolean);
    // The pod's token is not sent to another server unless the operator names it.
    if config.url.is_none() {
        config.ca.get_or_insert_with(|| PathBuf::from(SERVICE_ACCOUNT).join("ca.crt"));
        config.token_file.get_or_insert_with(|| PathBuf::from(SERVICE_ACCOUNT).join("token"));
    }
    Some(config)
}

fn consul(diagnostics: &Diagnostics, node: &Node) -> Option<RegistryConfig> {
    let table = Table::open(diagnostics, node, CONSUL_KEYS)?;
    let config = common(&table, Some(table.required("url", url)?.value), WATCH_INTERVAL);
    Some(RegistryConfig { watches_max: table.or("watches_max", 100, count(0..=20_000)), ..config })
}

fn eureka(diagnostics: &Diagnostics, node: &Node) -> Option<RegistryConfig> {
    let table = Table::open(diagnostics, node, EUREKA_KEYS)?;
    let urls = table.required("url", urls)?;
    if urls.value.iter().any(|url| url.prefix().is_empty()) {
        let help = "add `/eureka`; under a wrong path, all applications appear to have no instances";
        diagnostics.warn(urls.location, "the URL of Eureka has no path", help);
    }
    let mut urls = urls.value.into_iter();
    let config = common(&table, Some(urls.next()?), POLL_INTERVAL);
    Some(RegistryConfig { other_urls: urls.collect(), ..config })
}

fn common(table: &Table<'_>, url: Option<BaseUrl>, interval: Duration) -> RegistryConfig {
    let ca = table.optional("ca", path);
    if let Some(ca) = &ca
        && url.as_ref().is_some_and(|url| url.is_cleartext)
    {
        table.diagnostics().error_with(
            ca.location,
            "`ca` for a URL without TLS",
            "use `https://`, or leave it out",
        );
    }
    RegistryConfig {
        url,
        other_urls: Vec::new(),
        ca: ca.map(|at| at.value),
        token_file: table.optional("token_file", path).map(|at| at.value),
        interval: table.or("interval", interval, duration(Duration::from_secs(1)..=Duration::from_mins(10))),
        all_namespaces: false,
        watches_max: 0,
    }
}

/// Reads a list of URLs, or one string in which commas separate them, as in Spring's `defaultZone`.
fn urls(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<BaseUrl>> {
    let separated =
        node.as_text().map(|text| Node { location: node.location, value: Value::Loose(text.to_owned()) });
    non_empty(values(EUREKA_SERVERS_MAX, url))(diagnostics, separated.as_ref().unwrap_or(node))
}

/// Errors do not quote the URL, because it may have a password.
fn url(diagnostics: &Diagnostics, node: &Node) -> Option<BaseUrl> {
    let written = text(diagnostics, node)?;
    // A slash in a password would make the rest of it a path.
    let url = if written.contains('@') { None } else { BaseUrl::parse(&written) };
    if url.is_none() {
        let message = "expected a URL with `http://` or `https://`, and without a user or query";
        diagnostics.error_with(
            node.location,
            message,
            "write `http://HOST:PORT`; any password goes in `token_file`",
        );
    }
    url
}

const KUBERNETES_KEYS: &[Key] = &[keys("url ca token_file interval all_namespaces")];
const CONSUL_KEYS: &[Key] =
    &[key("url", "\"http://127.0.0.1:8500\""), keys("ca token_file interval watches_max")];
const EUREKA_KEYS: &[Key] = &[key("url", "\"http://127.0.0.1:8761/eureka\""), keys("ca token_file interval")];
const EUREKA_SERVERS_MAX: usize = 8;
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const WATCH_INTERVAL: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
