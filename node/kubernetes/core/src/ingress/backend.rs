//! The annotations about the connections to backends, and the choice among them.

use graticule_node_policy::policy::HostPattern;
use serde_json::{Value, json};
use x509_parser::pem::Pem;

use super::annotations::Annotations;
use super::paths;
use super::served::{Cluster, Served};
use super::variables::{Variables, substitute};
use crate::model::{Name, PathMatch, Pool, Table};

/// The keys that all pools of an Ingress have.
pub(super) struct Connections {
    settings: Table,
    /// The table `tls`, whose name may be missing.
    tls: Option<Value>,
    /// The key `host`, which may have [`Variables`].
    host: Option<String>,
}

/// How the pools of an Ingress select a backend. A canary has its own.
pub(super) struct Balancing {
    settings: Table,
    /// The table `affinity_cookie`, whose path may be missing.
    cookie: Option<Value>,
}

impl Connections {
    pub(super) fn read(
        cluster: &Cluster<'_>,
        ingress: &Served<'_>,
        annotations: &mut Annotations<'_>,
    ) -> Self {
        let mut settings = Table::from_iter([("forwarded_headers".to_owned(), true.into())]);
        let mut set = |key: &str, value: Option<String>| {
            settings.extend(value.map(|value| (key.to_owned(), value.into())));
        };
        let (protocol, has_tls) =
            match annotations.text("backend-protocol").map(str::to_ascii_uppercase).as_deref() {
                None => (None, false),
                Some("HTTP") => (Some("http1"), false),
                Some("HTTPS") => (Some("http1"), true),
                Some("GRPC") => (Some("http2"), false),
                Some("GRPCS") => (Some("http2"), true),
                Some(_) => {
                    annotations.close("backend-protocol", "expected HTTP, HTTPS, GRPC or GRPCS");
                    (None, false)
                }
            };
        set("protocol", protocol.map(str::to_owned));
        let connect = seconds(annotations, "proxy-connect-timeout");
        let read = seconds(annotations, "proxy-read-timeout");
        let longest =
            read.max(seconds(annotations, "proxy-send-timeout").map(|send| send.max(READ_TIMEOUT_DEFAULT_S)));
        if read > Some(RESPONSE_TIMEOUT_S_MAX) {
            annotations.differ("`proxy-read-timeout`: a response must begin within 1 h, and a WebSocket may be idle for 24 h at most".to_owned());
        }
        let within = |seconds: Option<u32>, max: u32| seconds.map(|seconds| format!("{}s", seconds.min(max)));
        set("connect_timeout", within(connect, CONNECT_TIMEOUT_S_MAX));
        set("response_timeout", within(read.or(longest), RESPONSE_TIMEOUT_S_MAX));
        set("upgrade_timeout", within(read, UPGRADE_TIMEOUT_S_MAX));
        let host = annotations
            .text("upstream-vhost")
            .filter(|host| !["$host", "$http_host", "$best_http_host"].contains(host));
        let example = |name: &str| {
            Variables::NAMES
                .contains(&name)
                .then(|| if name == "service_port" { "80" } else { "a" }.to_owned())
        };
        if host.is_some_and(|host| substitute(host, example).is_none_or(|host| !is_authority(&host))) {
            let why = "expected a host whose only variables are `$service_name`, `$service_port`, `$namespace` and `$ingress_name`";
            annotations.close("upstream-vhost", why);
        }
        let tls = has_tls.then(|| tls(cluster, ingress, annotations));
        if !has_tls {
            annotations.skip("proxy-ssl-");
        }
        Self { settings, tls, host: host.map(str::to_ascii_lowercase) }
    }

    pub(super) fn apply(&self, variables: &Variables, service: &Name, pool: &mut Pool) {
        pool.settings.extend(self.settings.clone());
        if let Some(mut host) = self.host.as_ref().and_then(|host| variables.expand(host)) {
            // `$service_port` can be a name.
            if !is_authority(&host) {
                host.truncate(host.rfind(':').unwrap_or(host.len()));
            }
            pool.settings.insert("host".to_owned(), host.into());
        }
        if let Some(mut tls) = self.tls.clone() {
            if tls.get("name").is_none() {
                let external = if pool.backend.starts_with("kubernetes:") {
                    None
                } else {
                    pool.backend.rsplit_once(':')
                };
                let own = || format!("{}.{}.svc", service.name, service.namespace);
                tls["name"] =
                    external.map_or_else(own, |(host, _)| host.trim_end_matches('.').to_owned()).into();
            }
            pool.settings.insert("tls".to_owned(), tls);
        }
    }
}

impl Balancing {
    pub(super) fn read(annotations: &mut Annotations<'_>) -> Self {
        let method = annotations.parsed("load-balance", "`round_robin` or `ewma`", |text| match text {
            "round_robin" => Some("round-robin"),
            "ewma" => Some("peak-ewma"),
            _ => None,
        });
        let mut hash =
            annotations.parsed("upstream-hash-by", "`$remote_addr`, `$http_NAME` or `$cookie_NAME`", hash);
        let mut cookie = None;
        if annotations.parsed("affinity", "`cookie`", |text| (text == "cookie").then_some(())).is_some() {
            let name = annotations.parsed("session-cookie-name", "the name of a cookie", token);
            hash = Some(format!("cookie:{}", name.unwrap_or("INGRESSCOOKIE")));
            cookie = Some(cookie_attributes(annotations));
        } else {
            annotations.skip("session-cookie-");
            annotations.skip("affinity-");
        }
        let method = if hash.is_some() { Some("maglev") } else { method };
        let keys = [("balance", method.map(str::to_owned)), ("hash", hash)];
        let settings =
            keys.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?.into()))).collect();
        Self { settings, cookie }
    }

    pub(super) fn has_cookie(&self) -> bool {
        self.cookie.is_some()
    }

    pub(super) fn apply(&self, path: &PathMatch, pool: &mut Pool) {
        pool.settings.extend(self.settings.clone());
        if let Some(mut cookie) = self.cookie.clone() {
            if let (None, PathMatch::Exact(path) | PathMatch::Prefix(path)) = (cookie.get("path"), path) {
                cookie["path"] = path.as_str().into();
            }
            pool.settings.insert("affinity_cookie".to_owned(), cookie);
        }
    }
}

/// Returns the text if it can be the name of a header or cookie.
pub(super) fn token(text: &str) -> Option<&str> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    ((1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_legal)).then_some(text)
}

pub(super) fn is_host(text: &str) -> bool {
    matches!(text.parse(), Ok(HostPattern::Exact(_)))
}

fn is_authority(text: &str) -> bool {
    is_host(text)
        || text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok())
}

fn seconds(annotations: &mut Annotations<'_>, name: &str) -> Option<u32> {
    annotations.parsed(name, "a number of seconds", |text| {
        text.trim_end_matches('s').parse().ok().filter(|seconds| *seconds > 0)
    })
}

fn hash(variable: &str) -> Option<String> {
    if ["$remote_addr", "$binary_remote_addr"].contains(&variable) {
        Some("address".to_owned())
    } else if let Some(name) = variable.strip_prefix("$http_") {
        Some(format!("header:{}", token(name)?.replace('_', "-")))
    } else {
        Some(format!("cookie:{}", token(variable.strip_prefix("$cookie_")?)?))
    }
}

fn cookie_attributes(annotations: &mut Annotations<'_>) -> Value {
    let age =
        seconds(annotations, "session-cookie-max-age").or(seconds(annotations, "session-cookie-expires"));
    let path =
        annotations.parsed("session-cookie-path", "a path", |text| paths::is_plain(text).then_some(text));
    let domain = annotations.parsed("session-cookie-domain", "a domain", |text| {
        Some(text.trim_start_matches('.')).filter(|domain| is_host(domain))
    });
    let same_site = annotations.parsed("session-cookie-samesite", "`None`, `Lax` or `Strict`", |text| {
        ["none", "lax", "strict"].into_iter().find(|value| value.eq_ignore_ascii_case(text))
    });
    let keys = [
        ("max_age", age.map(|age| format!("{}s", age.min(COOKIE_AGE_S_MAX)).into())),
        ("path", path.map(Value::from)),
        ("domain", domain.map(Value::from)),
        ("same_site", same_site.map(Value::from)),
        ("secure", annotations.flag("session-cookie-secure").map(Value::from)),
    ];
    keys.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn tls(cluster: &Cluster<'_>, ingress: &Served<'_>, annotations: &mut Annotations<'_>) -> Value {
    let verifies =
        annotations.text("proxy-ssl-verify").is_some_and(|value| !["off", "false"].contains(&value));
    // Nodes always send the name.
    annotations.skip("proxy-ssl-server-name");
    if annotations.text("proxy-ssl-verify-depth").is_some() && verifies {
        annotations.ignore("proxy-ssl-verify-depth", "nodes accept longer chains from backends");
    }
    let secret = annotations.text("proxy-ssl-secret").map(|reference| cluster.secret(ingress, reference));
    let value = |key| cluster.resources.secret_text(secret.as_ref()?.as_ref().ok()?.as_ref()?, key);
    if value("tls.key").is_some() {
        annotations.differ("`proxy-ssl-secret`: its certificate is not presented to backends".to_owned());
    }
    let mut tls = match (&secret, value("ca.crt")) {
        (Some(Err(why)), _) => {
            annotations.close("proxy-ssl-secret", why);
            json!({})
        }
        _ if !verifies => json!({ "verify": false }),
        (_, Some(authorities)) if has_only_certificates(authorities) => json!({ "ca": authorities }),
        (Some(Ok(None)), _) => json!({}),
        _ => {
            annotations.close(
                "proxy-ssl-verify",
                "it needs `proxy-ssl-secret`, with only certificates in its `ca.crt`",
            );
            json!({})
        }
    };
    if let Some(name) = annotations.parsed("proxy-ssl-name", "a host", |text| is_host(text).then_some(text)) {
        tls["name"] = name.into();
    }
    tls
}

/// Returns whether a PEM text has valid certificates and no other blocks. A private key must never get into a document.
pub(super) fn has_only_certificates(pem: &str) -> bool {
    let count = pem.matches("-----BEGIN").count();
    let blocks = Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok);
    count > 0
        && count == blocks.filter(|block| block.label == "CERTIFICATE" && block.parse_x509().is_ok()).count()
}

const READ_TIMEOUT_DEFAULT_S: u32 = 60;
const CONNECT_TIMEOUT_S_MAX: u32 = 60;
const RESPONSE_TIMEOUT_S_MAX: u32 = 3_600;
const UPGRADE_TIMEOUT_S_MAX: u32 = 86_400;
const COOKIE_AGE_S_MAX: u32 = 400 * 86_400;
const NAME_BYTES_MAX: usize = 128;
