//! `check`: the active health checks of a pool's backends.

use std::time::Duration;

use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{parsed, text};

use super::location_of;
use crate::policy::{BackendTls, CheckKind, HealthCheck, HostPattern, Mode, Protocol};

/// The settings that health checks take from their pool.
pub(super) struct PoolTransport<'a> {
    pub(super) protocol: Protocol,
    pub(super) tls: Option<&'a BackendTls>,
    pub(super) mode: Mode,
    /// The `host` of the pool.
    pub(super) host: Option<&'a str>,
    pub(super) proxy_protocol: bool,
}

pub(super) fn read(
    diagnostics: &Diagnostics,
    node: &Node,
    transport: &PoolTransport<'_>,
) -> Option<HealthCheck> {
    let table = Table::open(diagnostics, node, CheckKeys::KEYS)?;
    let kind = kind(&table, transport);
    let interval = CheckKeys::interval(&table);
    let timeout = CheckKeys::timeout(&table);
    let tls = if kind == CheckKind::Tcp { None } else { transport.tls.cloned() };
    let check = HealthCheck {
        kind,
        tls,
        proxy_protocol: transport.proxy_protocol,
        interval,
        timeout,
        fall: CheckKeys::fall(&table),
        rise: CheckKeys::rise(&table),
    };
    if check.timeout > check.interval {
        diagnostics.error_with(
            location_of(node, ["timeout", "interval"]),
            "a check may take longer than its interval",
            "shorten `timeout`, or lengthen `interval`",
        );
    }
    Some(check)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Http,
    Tcp,
    Grpc,
}

impl Kind {
    /// Reports the keys that only checks of other kinds have.
    fn report_foreign_keys(self, table: &Table<'_>) {
        let (foreign, name) = match self {
            Self::Http => (&["service"][..], "http"),
            Self::Tcp => (&["path", "host", "service"][..], "tcp"),
            Self::Grpc => (&["path"][..], "grpc"),
        };
        for entry in foreign.iter().filter_map(|key| table.entry(key)) {
            let message = format!("`{}` in a check of kind `{name}`", entry.key);
            table.diagnostics().error_with(entry.location, message, "leave it out");
        }
    }
}

fn kind(table: &Table<'_>, transport: &PoolTransport<'_>) -> CheckKind {
    let written = CheckKeys::kind(table);
    let kind = written.unwrap_or(if transport.mode == Mode::Http { Kind::Http } else { Kind::Tcp });
    if transport.mode == Mode::Tls && kind != Kind::Tcp {
        let message = "with `mode = \"tls\"`, a check can only connect";
        table.diagnostics().error_with(table.location, message, "leave `kind` out");
    }
    let path = CheckKeys::path(table);
    let named = CheckKeys::host(table);
    // Checks without a host are the same for all tenants, so that one check of a backend serves all of
    // them.
    let certified = transport.tls.map(|tls| tls.name.to_string());
    let host = named.map(|host| host.name().to_owned()).or(transport.host.map(str::to_owned)).or(certified);
    let service = CheckKeys::service(table);
    // An invalid `kind` does not show which kind was meant.
    if written.is_some() || table.entry("kind").is_none() {
        kind.report_foreign_keys(table);
    }
    if kind == Kind::Grpc && transport.protocol == Protocol::Http1 && transport.mode == Mode::Http {
        let help = "for a gRPC service, add `protocol = \"http2\"` to the pool";
        table.diagnostics().warn(table.location, "the check uses gRPC, but requests use HTTP/1.1", help);
    }
    match kind {
        Kind::Http => CheckKind::Http { path, host, protocol: transport.protocol },
        Kind::Tcp => CheckKind::Tcp,
        Kind::Grpc => CheckKind::Grpc { service, host },
    }
}

fn path(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let path = text(diagnostics, node)?;
    let legal = path.starts_with('/')
        && path.len() <= PATH_BYTES_MAX
        && path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
    if !legal {
        let expected =
            format!("a path that begins with `/`, of at most {PATH_BYTES_MAX} visible ASCII characters");
        diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&path)));
    }
    legal.then_some(path)
}

fn service(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let service = text(diagnostics, node)?;
    let legal = (1..=SERVICE_BYTES_MAX).contains(&service.len())
        && service.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte));
    if !legal {
        let message = format!("expected the name of a gRPC service, found `{}`", shortened(&service));
        diagnostics.error_with(node.location, message, "leave it out to ask about the server as a whole");
    }
    legal.then_some(service)
}

fn exact_host(diagnostics: &Diagnostics, node: &Node) -> Option<HostPattern> {
    let pattern = parsed(diagnostics, node)?;
    if let HostPattern::Wildcard(_) = pattern {
        diagnostics.error(node.location, "expected one host, found a wildcard");
    }
    Some(pattern)
}

keys! {
    /// The keys of `check`.
    pub(super) struct CheckKeys;

    /// The protocol of the check.
    fn kind: Option<Kind> = one_of(KINDS).otherwise("`http`, or `tcp` for a TCP or TLS service");
    /// The path of an HTTP check.
    fn path: String = string(path).or_text("/".to_owned());
    /// The host of an HTTP or gRPC check.
    fn host: Option<HostPattern> =
        string(exact_host).otherwise("the pool's `host` or `tls.name`, else the address");
    /// The service of a gRPC check.
    fn service: String = string(service).or_default().otherwise("the whole server");
    /// The time between checks.
    fn interval: Duration = duration(millis(100)..=hours(1)).or(seconds(2));
    /// The time for one check, at most `interval`.
    fn timeout: Duration = duration(millis(10)..=minutes(1)).or(seconds(1));
    /// Consecutive failures that make a backend unhealthy.
    fn fall: u32 = integer(1..=100).or(3);
    /// Consecutive successes that make it healthy.
    fn rise: u32 = integer(1..=100).or(2);
}

const KINDS: &[(&str, Kind)] = &[("http", Kind::Http), ("tcp", Kind::Tcp), ("grpc", Kind::Grpc)];

const PATH_BYTES_MAX: usize = 512;
const SERVICE_BYTES_MAX: usize = 255;
