//! The configuration of one node, from node.toml, the environment and flags.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use graticule_gossip_core::NodeName;
use graticule_node_mesh::shutdown::ShutdownSettings;
use graticule_node_policy::destination::DestinationRules;
use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics};
use graticule_node_reader::network_readers::{ListenAddress, ResolverAddress};
use graticule_node_reader::settings::{combined, default, optional, required, section, settings, within};
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::table_reader::{Key, Table, key};
use graticule_node_reader::toml_tree::{Node, parse};
use graticule_node_reader::value_readers::{count, expecting, one_of, parsed, text, values};

mod acme;
mod admin;
mod archive;
mod backends;
mod cache;
mod calls;
mod discovery;
mod drain;
mod evidence;
mod geo;
mod history;
mod http2;
mod ingress;
mod literal;
mod mesh;
mod metrics;
mod otlp;
mod overrides;
mod process_limits;
mod redacted;
mod setting_locations;
mod usage;
mod waf;
mod webhooks;

pub use acme::{AcmeAuthority, AcmeConfig, ExternalAccount};
pub use admin::{AdminConfig, AdminRole, AdminToken};
pub use archive::{ArchiveConfig, ArchiveLocation};
pub use backends::BackendsConfig;
pub use cache::CacheConfig;
pub use calls::CallsConfig;
pub use discovery::{DiscoveryConfig, RegistryConfig};
pub use evidence::EvidenceConfig;
pub use geo::GeoConfig;
pub use history::HistoryConfig;
pub use http2::Http2Limits;
pub use ingress::{IngressConfig, IngressLimits, NamedListener};
pub use literal::{PathError, check_path, without_line_ends};
pub use mesh::{HostAndPort, HostAndPortError, MeshConfig};
pub use metrics::MetricsConfig;
pub use otlp::{
    HeaderError, OtlpConfig, OtlpProtocol, OtlpTable, OtlpTarget, Signal, Temporality, parse_header_lines,
};
pub use process_limits::WorkerLimits;
pub use redacted::RedactedSettings;
pub use setting_locations::SettingLocations;
pub use usage::UsageConfig;
pub use waf::WafConfig;
pub use webhooks::{EventType, WebhookDestination, WebhooksConfig};

settings! {
    /// The configuration of one node.
    #[derive(Debug, Clone, PartialEq)]
    pub struct NodeConfig {
        /// The node's name, as in its certificate.
        name: NodeName = required("\"eu-central-1\"", parsed);
        /// The directory for persistent state.
        data: PathBuf = required("\"data\"", path);
        /// The history that the documents come from; `None` if they are files of this node only.
        history: Option<HistoryConfig> = optional(HistoryConfig::read);
        /// The directory with fleet.toml and tenants/*.toml. With a history, they are used until the fleet
        /// has one.
        documents: PathBuf = documents(data.as_ref(), history.as_ref());
        /// Number of workers, 1 to [`NodeConfig::WORKERS_MAX`]; `None` for one per core.
        workers: Option<u16> = optional(count(1..=Self::WORKERS_MAX));
        /// The listeners for clients.
        ingress: IngressConfig = section(IngressConfig::read);
        /// Automatic certificates, if they are enabled.
        acme: Option<AcmeConfig> = combined(acme::read);
        /// The connections to other nodes.
        mesh: MeshConfig = required(MESH_EXAMPLE, MeshConfig::read);
        /// The address and the access tokens of the admin API.
        admin: AdminConfig = section(admin::read);
        /// The registries in which the services of pools are looked up.
        discovery: DiscoveryConfig = section(DiscoveryConfig::read);
        /// The connections to backends.
        backends: BackendsConfig = section(BackendsConfig::read);
        /// The cache of responses.
        cache: CacheConfig = section(CacheConfig::read);
        /// The engines of the web application firewall.
        waf: WafConfig = section(waf::read);
        /// The DNS servers that resolve the names of backends; the system's own if there are none.
        dns_servers: Vec<SocketAddr> = within("servers", default(Vec::new(), values(8, resolver))) => "dns";
        /// The sources for geolocation of IP addresses.
        geo: GeoConfig = section(GeoConfig::read);
        /// Maximum number of requests in flight.
        requests_in_flight_max: u32 =
            within("requests_in_flight_max", default(10_000, count(1..=1_000_000))) => "limits";
        /// The timing of a graceful shutdown.
        drain: ShutdownSettings = section(drain::read);
        /// The minimum severity of log messages.
        log_level: LogLevel = within("level format", default(LogLevel::Info, one_of(LEVELS))) => "log";
        /// The format of log messages.
        log_format: LogFormat = combined(log_format) => "log";
        /// The file of the access log, if it is enabled; [`NodeConfig::STANDARD_OUTPUT`] stands for
        /// standard output.
        access_log: Option<PathBuf> = optional(access_log);
        /// The listener for metrics, and the limits on the number of series.
        metrics: MetricsConfig = section(MetricsConfig::read);
        /// The call log of tenants with a portal, if it is enabled.
        calls: Option<CallsConfig> = optional(CallsConfig::read);
        /// The usage records for billing, if they are enabled.
        usage: Option<UsageConfig> = optional(UsageConfig::read);
        /// The evidence of residency, if it is enabled.
        evidence: Option<EvidenceConfig> = optional(EvidenceConfig::read);
        /// The archive of the region, if it has one.
        archive: Option<Box<ArchiveConfig>> = optional(archive::read);
        /// Where events about tenants are sent.
        webhooks: WebhooksConfig = section(WebhooksConfig::read);
        /// The export to a collector, if it is enabled. [`NodeConfig::parse`] reads it, together with its variables.
        otlp: Option<OtlpConfig> = default(None, |_, _| Some(None));
        /// What follows for each worker from the limits of the process.
        worker_limits: WorkerLimits = combined(|_| WorkerLimits::default()) => "";
        /// The memory for the buckets of rate-limited clients, which is no setting.
        bucket_bytes_max: u64 = combined(|_| 256_u64 << 20) => "";
        /// Where each setting was written, for diagnostics.
        places: SettingLocations = combined(SettingLocations::of) => "";
        /// What a bug report shows of the settings.
        redacted: RedactedSettings = combined(RedactedSettings::of) => "";
    }
}

/// The minimum severity of log messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// Failures.
    Error,
    /// Conditions that are likely to cause a failure.
    Warn,
    /// Changes of state.
    Info,
    /// Individual events.
    Debug,
    Trace,
}

/// The format of log messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl NodeConfig {
    /// Maximum number of workers.
    pub const WORKERS_MAX: u16 = 64;

    /// The path that stands for standard output.
    pub const STANDARD_OUTPUT: &str = "-";

    /// The beginning of the environment variables of OpenTelemetry.
    pub const OTEL_PREFIX: &str = "OTEL_";

    /// Returns whether the node has peers, but no history to agree with them.
    pub fn shares_copied_files(&self) -> bool {
        self.history.is_none() && !self.mesh.seeds.is_empty()
    }

    /// Parses a configuration. `overrides` are settings from elsewhere with their values, later ones
    /// take precedence, named like `GRATICULE_INGRESS__HTTP` (environment) or `ingress.http` (flag).
    /// Lists are written with commas. Those that begin with [`NodeConfig::OTEL_PREFIX`] complete `[otlp]`.
    ///
    /// Returns the configuration if it has no errors, and all errors and warnings.
    pub fn parse(source: &Source, overrides: &[(String, String)]) -> (Option<Self>, Vec<Diagnostic>) {
        let names = overrides.iter().map(|(name, _)| name.clone()).collect();
        let diagnostics = Diagnostics::overridden(&source.name, names);
        let tree = Text::of(source, &diagnostics).and_then(|text| parse(&text, &diagnostics));
        let config = tree.and_then(|mut tree| {
            overrides::apply(&mut tree, overrides, &diagnostics);
            let otlp = tree.get("otlp").and_then(|table| otlp::read(&diagnostics, table, overrides));
            let config = Self { otlp, ..Self::read(&diagnostics, &tree)? };
            config.check_http3_port(&diagnostics, &tree);
            Some(config)
        });
        let config = if diagnostics.has_errors() { None } else { config };
        // A setting of `[otlp]` is read once for each signal.
        let mut distinct = Vec::new();
        for diagnostic in diagnostics.into_diagnostics() {
            if !distinct.contains(&diagnostic) {
                distinct.push(diagnostic);
            }
        }
        (config, distinct)
    }

    /// Reports HTTP/3 at a UDP port of the mesh. Without `workers`, only the first worker is certain to exist.
    fn check_http3_port(&self, diagnostics: &Diagnostics, tree: &Node) {
        let Some((https, _)) = self.ingress.https.as_ref().filter(|_| self.ingress.http3) else { return };
        let mesh = self.mesh.listen;
        let last_port = mesh.port().saturating_add(self.workers.unwrap_or(1));
        if (mesh.port()..=last_port).contains(&https.port())
            && ingress::overlap(mesh.ip(), https.ip())
            && let Some(http3) = tree.get("ingress").and_then(|ingress| ingress.get("http3"))
        {
            diagnostics.error_with(
                http3.location,
                format!(
                    "HTTP/3 needs the UDP port of `{https}`, but the mesh has {} to {last_port}",
                    mesh.port()
                ),
                "choose another port for `mesh.listen`, or set `http3 = false`",
            );
        }
    }

    /// Resolves all relative paths against `directory`, which contains node.toml.
    pub fn relative_to(mut self, directory: &Path) -> Self {
        let mesh = &mut self.mesh;
        let paths = [
            &mut self.data,
            &mut self.documents,
            &mut mesh.certificate,
            &mut mesh.key,
            &mut mesh.authorities,
        ];
        let certificates = self.ingress.https.as_mut().and_then(|(_, directory)| directory.as_mut());
        let log = self.access_log.as_mut().filter(|path| path.as_os_str() != Self::STANDARD_OUTPUT);
        paths
            .into_iter()
            .chain(certificates)
            .chain(&mut self.admin.certificates)
            .chain(&mut self.admin.signing_key)
            .chain(&mut self.backends.client_certificates)
            .chain(&mut self.backends.secrets)
            .chain(self.discovery.paths())
            .chain(log)
            .chain(self.otlp.iter_mut().flat_map(OtlpConfig::paths))
            .chain(self.acme.iter_mut().flat_map(AcmeConfig::paths))
            .chain(self.archive.iter_mut().flat_map(|archive| archive.paths()))
            .chain(self.webhooks.paths())
            .chain(&mut self.geo.databases)
            .for_each(|path| *path = directory.join(&*path));
        self
    }

    /// Returns the rules of a node that listens on its configured addresses.
    pub fn destination_rules(&self) -> DestinationRules {
        let https = self.ingress.https.as_ref().map(|(listen, _)| *listen);
        DestinationRules {
            listeners: [self.admin.listen, self.ingress.http]
                .into_iter()
                .chain(https)
                .chain(self.ingress.named_addresses())
                .chain(self.ingress.tcp.iter().copied())
                .chain(self.metrics.listen)
                .chain(self.waf.engines.iter().copied())
                .collect(),
            allow_link_local: self.backends.allow_link_local.clone(),
        }
    }
}

/// Reads the directory of documents, which may be missing if there is a history.
fn documents(
    data: Option<&PathBuf>,
    history: Option<&Option<HistoryConfig>>,
) -> impl FnOnce(&Table<'_>, &'static str) -> Option<PathBuf> {
    let absent = if let Some(Some(_)) = history { data.map(|data| data.join("documents")) } else { None };
    move |table, key| match absent {
        Some(absent) if table.entry(key).is_none() => Some(absent),
        _ => required("\".\"", path)(table, key),
    }
}

/// Reads `log.format`. The reader of `log.level` reports unknown keys in `[log]`.
fn log_format(table: &Table<'_>) -> LogFormat {
    let written = table.entry("log").and_then(|log| log.node.get("format"));
    written.and_then(|node| one_of(FORMATS)(table.diagnostics(), node)).unwrap_or(LogFormat::Text)
}

fn access_log(diagnostics: &Diagnostics, node: &Node) -> Option<PathBuf> {
    Some(Table::open(diagnostics, node, ACCESS_LOG_KEYS)?.required("path", path)?.value)
}

fn address(diagnostics: &Diagnostics, node: &Node) -> Option<SocketAddr> {
    let read = expecting("an address and port such as `0.0.0.0:8080` or `[::]:8080`");
    read(diagnostics, node).map(|ListenAddress(address)| address)
}

fn resolver(diagnostics: &Diagnostics, node: &Node) -> Option<SocketAddr> {
    let read = expecting("an address such as `192.0.2.53` or `192.0.2.53:5353`");
    read(diagnostics, node).map(|ResolverAddress(address)| address)
}

fn path(diagnostics: &Diagnostics, node: &Node) -> Option<PathBuf> {
    let written = text(diagnostics, node)?;
    if written.is_empty() {
        diagnostics.error(node.location, "expected a path");
        return None;
    }
    check_path(&written).map_err(|error| diagnostics.error(node.location, error.to_string())).ok()?;
    Some(PathBuf::from(written))
}

const MESH_EXAMPLE: &str = "{ certificate = \"node.pem\", key = \"node.key\", authorities = \"ca.pem\" }";

const ACCESS_LOG_KEYS: &[Key] = &[key("path", "\"access.log\"")];

const LEVELS: &[(&str, LogLevel)] = &[
    ("error", LogLevel::Error),
    ("warn", LogLevel::Warn),
    ("info", LogLevel::Info),
    ("debug", LogLevel::Debug),
    ("trace", LogLevel::Trace),
];

const FORMATS: &[(&str, LogFormat)] = &[("text", LogFormat::Text), ("json", LogFormat::Json)];

#[cfg(test)]
mod tests;
