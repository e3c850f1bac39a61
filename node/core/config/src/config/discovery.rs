//! `[discovery]`: the registries of the node's region.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use graticule_node_http::url::BaseUrl;
use graticule_node_policy::policy::Registry;
use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::{Node, Value};
use graticule_node_reader::value_readers::{non_empty, text, values};

use super::path;

keys! {
    /// The registries that the node may query.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct DiscoveryConfig {
        /// Enables `kubernetes:` backends. In a pod, an empty table is enough.
        pub kubernetes: Option<RegistryConfig> =
            custom(kubernetes, || table(KubernetesKeys::KEYS)).optional().public();
        /// Enables `consul:` backends.
        pub consul: Option<RegistryConfig> = custom(consul, || table(ConsulKeys::KEYS)).optional().public();
        /// Enables `eureka:` backends.
        pub eureka: Option<RegistryConfig> = custom(eureka, || table(EurekaKeys::KEYS)).optional().public();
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
    let table = Table::open(diagnostics, node, KubernetesKeys::KEYS)?;
    let mut config = common(&table, KubernetesKeys::url(&table), KubernetesKeys::interval);
    config.all_namespaces = KubernetesKeys::all_namespaces(&table);
    // The pod's token is not sent to another server unless the operator names it.
    if config.url.is_none() {
        config.ca.get_or_insert_with(|| PathBuf::from(SERVICE_ACCOUNT).join("ca.crt"));
        config.token_file.get_or_insert_with(|| PathBuf::from(SERVICE_ACCOUNT).join("token"));
    }
    Some(config)
}

fn consul(diagnostics: &Diagnostics, node: &Node) -> Option<RegistryConfig> {
    let table = Table::open(diagnostics, node, ConsulKeys::KEYS)?;
    let config = common(&table, Some(ConsulKeys::url(&table)?), ConsulKeys::interval);
    Some(RegistryConfig { watches_max: ConsulKeys::watches_max(&table), ..config })
}

fn eureka(diagnostics: &Diagnostics, node: &Node) -> Option<RegistryConfig> {
    let table = Table::open(diagnostics, node, EurekaKeys::KEYS)?;
    let urls = EurekaKeys::url(&table)?;
    if urls.value.iter().any(|url| url.prefix().is_empty()) {
        let help = "add `/eureka`; under a wrong path, all applications appear to have no instances";
        diagnostics.warn(urls.location, "the URL of Eureka has no path", help);
    }
    let mut urls = urls.value.into_iter();
    let config = common(&table, Some(urls.next()?), EurekaKeys::interval);
    Some(RegistryConfig { other_urls: urls.collect(), ..config })
}

fn common(table: &Table<'_>, url: Option<BaseUrl>, interval: fn(&Table<'_>) -> Duration) -> RegistryConfig {
    let ca = KubernetesKeys::ca(table);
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
        token_file: KubernetesKeys::token_file(table),
        interval: interval(table),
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

keys! {
    /// `[discovery.kubernetes]`.
    struct KubernetesKeys;

    /// The API server.
    fn url: Option<BaseUrl> = string(url).otherwise("from `KUBERNETES_SERVICE_HOST`");
    /// The file of CA certificates for HTTPS to the registry.
    fn ca: Option<Located<PathBuf>> = string(path).located();
    /// The file with the credentials for the registry.
    fn token_file: Option<PathBuf> = string(path).optional();
    /// The duration of each watch.
    fn interval: Duration = duration(INTERVALS).or(seconds(30)).public();
    /// Watches the whole cluster, which needs a ClusterRole.
    fn all_namespaces: bool = boolean().or(false).public();
}

keys! {
    /// `[discovery.consul]`.
    struct ConsulKeys;

    /// The URL of a Consul agent.
    fn url: Option<BaseUrl> = string(url).required("\"http://127.0.0.1:8500\"");
    use KubernetesKeys::{ca, token_file};
    /// The duration of a blocking query, and the time between polls.
    fn interval: Duration = duration(INTERVALS).or(seconds(30)).public();
    /// Services with a blocking query; the rest are polled.
    fn watches_max: u32 = integer(0..=20_000).or(100).public();
}

keys! {
    /// `[discovery.eureka]`.
    struct EurekaKeys;

    /// The URLs of the servers.
    fn url: Option<Located<Vec<BaseUrl>>> = custom(urls, || text().also(strings(EUREKA_SERVERS_MAX)))
        .located()
        .required("\"http://127.0.0.1:8761/eureka\"");
    use KubernetesKeys::{ca, token_file};
    /// The time between polls.
    fn interval: Duration = duration(INTERVALS).or(seconds(10)).public();
}

const EUREKA_SERVERS_MAX: usize = 8;
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_mins(10);
