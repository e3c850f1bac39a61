//! `check`: the active health checks of a pool's backends.

use std::time::Duration;

use graticule_node_reader::diagnostics::{Diagnostics, Located, shortened};
use graticule_node_reader::table_reader::{Key, Table, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, duration, one_of, parsed, text};

use super::{HOUR, MINUTE, location_of};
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
    let table = Table::open(diagnostics, node, KEYS)?;
    let kind = kind(&table, transport);
    let interval = table.or("interval", Duration::from_secs(2), duration(INTERVAL_MIN..=HOUR));
    let timeout = table.or("timeout", Duration::from_secs(1), duration(TIMEOUT_MIN..=MINUTE));
    let times = |key, default| table.or(key, default, count(1..=100));
    let tls = if kind == CheckKind::Tcp { None } else { transport.tls.cloned() };
    let check = HealthCheck {
        kind,
        tls,
        proxy_protocol: transport.proxy_protocol,
        interval,
        timeout,
        fall: times("fall", 3),
        rise: times("rise", 2),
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
enum Kind {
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
    let written = table.optional("kind", one_of(KINDS)).map(|at| at.value);
    let kind = written.unwrap_or(if transport.mode == Mode::Http { Kind::Http } else { Kind::Tcp });
    if transport.mode == Mode::Tls && kind != Kind::Tcp {
        let message = "with `mode = \"tls\"`, a check can only connect";
        table.diagnostics().error_with(table.location, message, "leave `kind` out");
    }
    let path = table.or("path", "/".to_owned(), path);
    let named: Option<Located<HostPattern>> = table.optional("host", exact_host);
    // Checks without a host are the same for all tenants, so that one check of a backend serves all of
    // them.
    let certified = transport.tls.map(|tls| tls.name.to_string());
    let host = named.map(|at| at.value.name().to_owned()).or(transport.host.map(str::to_owned)).or(certified);
    let service = table.or("service", String::new(), service);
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

const KEYS: &[Key] = &[keys("kind path host service interval timeout fall rise")];

const KINDS: &[(&str, Kind)] = &[("http", Kind::Http), ("tcp", Kind::Tcp), ("grpc", Kind::Grpc)];

const INTERVAL_MIN: Duration = Duration::from_millis(100);
const TIMEOUT_MIN: Duration = Duration::from_millis(10);
const PATH_BYTES_MAX: usize = 512;
const SERVICE_BYTES_MAX: usize = 255;
