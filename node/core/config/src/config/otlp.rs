//! `[otlp]`: the export of traces, metrics and the access log. The variables `OTEL_*` provide what the table leaves out.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use graticule_geo::Country;
use graticule_gossip_core::RegionName;
use graticule_node_http::url::BaseUrl;
use graticule_node_reader::diagnostics::{Diagnostics, Location};
use graticule_node_reader::keys;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;
use http::{HeaderMap, Uri};

use super::path;

mod headers;
mod variables;

pub use headers::{HeaderError, parse_header_lines};
use variables::Variables;

/// The configuration of the export by OTLP.
#[derive(Debug, Clone, PartialEq)]
pub struct OtlpConfig {
    /// Where spans go; `None` if they are not exported. The same applies to `metrics` and `logs`.
    pub traces: Option<OtlpTarget>,
    pub metrics: Option<OtlpTarget>,
    pub logs: Option<OtlpTarget>,
    /// The collector's country. Without this and `region`, it may be anywhere, unless it is on loopback.
    pub country: Option<Country>,
    pub region: Option<RegionName>,
    /// The share of requests without a trace context for which a trace is started: 0 to 1.
    pub traces_share: f64,
    /// Maximum number of spans per second, including those of traces that clients started.
    pub spans_per_second_max: u32,
    pub metrics_interval: Duration,
    pub metrics_temporality: Temporality,
    /// Attributes that describe the node. Later ones replace earlier ones and the node's own.
    pub resource: Vec<(String, String)>,
}

/// How one signal reaches its collector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtlpTarget {
    /// The collector's scheme, host and port.
    pub url: BaseUrl,
    /// The path of requests, unless the protocol is gRPC.
    pub path: String,
    pub protocol: OtlpProtocol,
    pub is_compressed: bool,
    /// How long connecting, and then each request, may take.
    pub timeout: Duration,
    /// The headers from the environment. Their values are marked as sensitive.
    pub headers: HeaderMap,
    /// A file with further headers, which take precedence.
    pub headers_file: Option<PathBuf>,
    /// The trusted certificates; `None` for those that browsers trust.
    pub ca: Option<PathBuf>,
    /// The files of the client certificate and of its key.
    pub client_certificate: Option<(PathBuf, PathBuf)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtlpProtocol {
    Grpc,
    HttpProtobuf,
    HttpJson,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    Traces,
    Metrics,
    Logs,
}

/// The period that the values of counters and histograms cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Temporality {
    /// Since the start of the node.
    #[default]
    Cumulative,
    /// Since the previous export.
    Delta,
}

keys! {
    /// The table as it is written.
    pub struct OtlpTable {
        /// The collector's URL.
        pub endpoint: Option<BaseUrl> = string(endpoint).otherwise("localhost:4318, or 4317 for gRPC");
        /// The transport.
        pub protocol: Option<OtlpProtocol> = one_of(PROTOCOLS)
            .otherwise("`http/json` for an `http://` endpoint, else `http/protobuf`")
            .public();
        /// What is exported; `logs` is the access log.
        pub signals: Option<Vec<Signal>> =
            values(SIGNALS.len(), one_of(SIGNALS)).optional().implied(r#"["traces", "metrics"]"#).public();
        /// The country in which the collector keeps its data.
        pub country: Option<Country> = parsed::<Country>().optional().public();
        /// The collector's region, instead of `country`.
        pub region: Option<RegionName> = parsed::<RegionName>().optional().public();
        /// A file with one `Name: value` on each line.
        pub headers_file: Option<PathBuf> = string(path).optional();
        /// The file of CA certificates for `endpoint`.
        pub ca: Option<PathBuf> = string(path).otherwise("public CAs");
        /// The file with a client certificate.
        pub certificate: Option<PathBuf> = string(path).optional();
        /// The file with the client certificate's private key.
        pub key: Option<PathBuf> = string(path).optional();
        /// The compression of exports.
        pub is_compressed as "compression": Option<bool> =
            one_of(COMPRESSIONS).optional().implied("none").public();
        /// The time for connecting, and for each request.
        pub timeout: Option<Duration> = duration(TIMEOUTS).optional().implied("5s").public();
        /// The sampling of requests without a `traceparent`.
        pub traces_share as "traces_percent": Option<f64> =
            number(0..=100).then(|_, _, percent| Some(percent / 100.0)).optional().implied("1").public();
        /// The highest rate of spans, and their largest burst.
        // The highest value is the capacity of the queue, which is emptied once per second.
        pub spans_per_second_max: u32 = integer(0..=4_096).or(1_000).public();
        /// The time between exports of metrics.
        pub metrics_interval: Option<Duration> =
            duration(METRICS_INTERVALS).optional().implied("15s").public();
        /// Whether counters and histograms are totals, or increases since the last export.
        pub metrics_temporality: Option<Temporality> =
            one_of(TEMPORALITIES).optional().implied("cumulative").public();
    }
}

impl OtlpConfig {
    /// Returns the address of a collector that is not on loopback, if a signal has one.
    pub fn remote_collector(&self) -> Option<&BaseUrl> {
        let targets = [&self.traces, &self.metrics, &self.logs].into_iter().flatten();
        targets.map(|target| &target.url).find(|url| !url.is_loopback())
    }

    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.traces, &mut self.metrics, &mut self.logs].into_iter().flatten().flat_map(|target| {
            let pair = target.client_certificate.iter_mut().flat_map(|(certificate, key)| [certificate, key]);
            target.headers_file.iter_mut().chain(&mut target.ca).chain(pair)
        })
    }
}

/// Reads the table, and the variables among `overrides`. Returns `None` if they disable the export, or after an error.
pub(super) fn read(
    diagnostics: &Diagnostics,
    node: &Node,
    overrides: &[(String, String)],
) -> Option<OtlpConfig> {
    let table = OtlpTable::read(diagnostics, node)?;
    let mut variables = Variables::new(diagnostics, overrides);
    // An invalid endpoint is reported already, and what depends on it would be misleading.
    if variables.is_true("OTEL_SDK_DISABLED") || table.endpoint.is_none() && node.get("endpoint").is_some() {
        return None;
    }
    if let Some(endpoint) = &table.endpoint {
        variables.ignore_other_collector(endpoint);
    }
    if let (Some(_), Some(region)) = (table.country, node.get("region")) {
        diagnostics.error_with(region.location, "`region` beside `country`", "keep one of them");
    }
    let sampler = if table.traces_share.is_some() { None } else { variables.sampler() };
    let reader = TargetReader { diagnostics, location: node.location, table: &table, variables: &variables };
    let is_tracing = !sampler.is_some_and(|sampler| sampler.is_off);
    let metrics_interval = || variables.milliseconds("OTEL_METRIC_EXPORT_INTERVAL", &METRICS_INTERVALS);
    let preference = || variables.keyword("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", PREFERENCES);
    let config = OtlpConfig {
        traces: if is_tracing { reader.target(Signal::Traces) } else { None },
        metrics: reader.target(Signal::Metrics),
        logs: reader.target(Signal::Logs),
        country: table.country,
        region: table.region.clone(),
        traces_share: table.traces_share.or(sampler.map(|sampler| sampler.share)).unwrap_or(0.01),
        spans_per_second_max: table.spans_per_second_max,
        metrics_interval: table.metrics_interval.or_else(metrics_interval).unwrap_or(METRICS_INTERVAL),
        metrics_temporality: table.metrics_temporality.or_else(preference).unwrap_or_default(),
        resource: variables.resource(),
    };
    reader.check_location_is_declared(&config);
    Some(config)
}

/// Combines the table with the variables of a signal.
struct TargetReader<'r> {
    diagnostics: &'r Diagnostics,
    location: Location,
    table: &'r OtlpTable,
    variables: &'r Variables<'r>,
}

impl TargetReader<'_> {
    fn target(&self, signal: Signal) -> Option<OtlpTarget> {
        let Self { table, variables, .. } = *self;
        let is_exported = match &table.signals {
            Some(signals) => signals.contains(&signal),
            None => variables.is_exported(signal.name()).unwrap_or(signal != Signal::Logs),
        };
        if !is_exported {
            return None;
        }
        let name = |setting| variables.name_for(signal.name(), setting);
        // Earlier releases had only this kind of endpoint, and only JSON.
        let is_plain = table.endpoint.as_ref().is_some_and(|url| url.is_cleartext);
        let usual = if is_plain { OtlpProtocol::HttpJson } else { OtlpProtocol::HttpProtobuf };
        let protocol =
            table.protocol.or_else(|| variables.keyword(&name("PROTOCOL"), PROTOCOLS)).unwrap_or(usual);
        let (url, path) = self.endpoint(signal, protocol)?;
        let file = |written: &Option<PathBuf>, setting| {
            written.clone().or_else(|| variables.text(&name(setting)).map(PathBuf::from))
        };
        let certificate = file(&table.certificate, "CLIENT_CERTIFICATE");
        let key = file(&table.key, "CLIENT_KEY");
        if certificate.is_some() != key.is_some() {
            self.error("a client certificate needs both `certificate` and `key`", "set both, or neither");
        }
        if url.is_cleartext && (table.ca.is_some() || table.certificate.is_some()) {
            self.error(
                "`ca` or `certificate` for an endpoint without TLS",
                "use `https://`, or leave it out",
            );
        }
        let compression = || variables.keyword(&name("COMPRESSION"), COMPRESSIONS);
        let timeout = || variables.milliseconds(&name("TIMEOUT"), &TIMEOUTS);
        Some(OtlpTarget {
            url,
            path,
            protocol,
            is_compressed: table.is_compressed.or_else(compression).unwrap_or(false),
            timeout: table.timeout.or_else(timeout).unwrap_or(TIMEOUT),
            headers: variables.headers(&name("HEADERS")),
            headers_file: table.headers_file.clone(),
            ca: file(&table.ca, "CERTIFICATE"),
            client_certificate: certificate.zip(key),
        })
    }

    /// Returns the collector and the path of a signal. A variable for one signal has the whole path.
    fn endpoint(&self, signal: Signal, protocol: OtlpProtocol) -> Option<(BaseUrl, String)> {
        let Self { table, variables, .. } = *self;
        let is_grpc = protocol == OtlpProtocol::Grpc;
        let with_path = |url: BaseUrl| {
            let path = format!("{}/v1/{}", url.prefix(), signal.name());
            (url, path)
        };
        if let Some(url) = &table.endpoint {
            return Some(with_path(url.clone()));
        }
        let name = variables.name_for(signal.name(), "ENDPOINT");
        let usual = if is_grpc { "http://localhost:4317" } else { "http://localhost:4318" };
        let mut written = variables.text(&name).unwrap_or(usual).to_owned();
        if is_grpc && !written.contains("://") {
            let is_insecure = variables.is_true(&variables.name_for(signal.name(), "INSECURE"));
            written.insert_str(0, if is_insecure { "http://" } else { "https://" });
        }
        let Some(url) = collector_url(&written) else {
            self.diagnostics.error_with(variables.location(&name), NO_ADDRESS, ADDRESS_HELP);
            return None;
        };
        if name == variables::ENDPOINT {
            return Some(with_path(url));
        }
        Some((url, written.parse::<Uri>().ok()?.path().to_owned()))
    }

    /// Reports a collector on another machine whose location is not written. The node still starts.
    fn check_location_is_declared(&self, config: &OtlpConfig) {
        if config.country.is_none()
            && config.region.is_none()
            && let Some(remote) = config.remote_collector()
        {
            self.diagnostics.hazard(
                self.location,
                format!(
                    "it is unknown where the collector `{}` is, so it gets no records of tenants with restricted residency",
                    remote.authority
                ),
                "add `country = \"DE\"` or `region = \"eu-central\"` to `[otlp]`, for where it keeps its data",
            );
        }
    }

    fn error(&self, message: &str, help: &str) {
        self.diagnostics.error_with(self.location, message, help);
    }
}

impl Signal {
    fn name(self) -> &'static str {
        SIGNALS[self as usize].0
    }
}

/// Errors do not quote the URL, because it may have a password.
fn endpoint(diagnostics: &Diagnostics, node: &Node) -> Option<BaseUrl> {
    let has_signal =
        |url: &BaseUrl| SIGNALS.iter().any(|(name, _)| url.prefix().ends_with(&format!("/v1/{name}")));
    let url = collector_url(&text(diagnostics, node)?).filter(|url| !has_signal(url));
    if url.is_none() {
        let help = format!("{ADDRESS_HELP}; the node appends `/v1/traces` and so on");
        diagnostics.error_with(node.location, NO_ADDRESS, help);
    }
    url
}

fn collector_url(written: &str) -> Option<BaseUrl> {
    // A slash in a password would make the rest of it a path.
    if written.contains('@') { None } else { BaseUrl::parse(written).filter(|url| url.port() > 0) }
}

const NO_ADDRESS: &str = "expected the address of a collector such as `http://127.0.0.1:4318`";
const ADDRESS_HELP: &str = "write `http://` or `https://`, and no user or query";
const SIGNALS: &[(&str, Signal)] =
    &[("traces", Signal::Traces), ("metrics", Signal::Metrics), ("logs", Signal::Logs)];
const PROTOCOLS: &[(&str, OtlpProtocol)] = &[
    ("grpc", OtlpProtocol::Grpc),
    ("http/protobuf", OtlpProtocol::HttpProtobuf),
    ("http/json", OtlpProtocol::HttpJson),
];
const COMPRESSIONS: &[(&str, bool)] = &[("none", false), ("gzip", true)];
const TEMPORALITIES: &[(&str, Temporality)] =
    &[("cumulative", Temporality::Cumulative), ("delta", Temporality::Delta)];
/// `lowmemory` also asks for deltas of counters and histograms.
const PREFERENCES: &[(&str, Temporality)] =
    &[TEMPORALITIES[0], TEMPORALITIES[1], ("lowmemory", Temporality::Delta)];
const TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_mins(1);
const METRICS_INTERVAL: Duration = Duration::from_secs(15);
const METRICS_INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_hours(1);

#[cfg(test)]
mod tests;
