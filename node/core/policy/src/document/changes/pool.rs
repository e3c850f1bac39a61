//! Describes pools.

use std::mem::discriminant;

use graticule_node_reader::plain_value::{PlainKey, PlainValue};

use super::part::{Part, duration, value};
use crate::policy::{
    Backend, BackendAuthorities, BackendTls, Balance, CheckKind, Digest, EjectionRule, HashKey, HeaderCase,
    HealthCheck, Pool, PoolLimits, Protocol, RetryRule,
};

pub(super) fn description(pool: &Pool) -> Part {
    let Pool {
        backends,
        balance,
        protocol,
        tls,
        check,
        ejection,
        slow_start,
        limits,
        retry,
        idle_timeout,
        connect_timeout,
        response_timeout: _,
        header_case,
        wait_for_backends,
        headers,
        affinity_cookie,
        session_header,
        options,
    } = pool;
    let secrets = headers.iter().flat_map(|headers| &headers.secrets);
    Part::default()
        .with_all(backends.iter().map(backend))
        .with_all(options.plain_keys().filter_map(option))
        .with("balance", value(method(balance)))
        .with("hash", balance.hash_key().map(hash))
        .with("protocol", value(if *protocol == Protocol::Http2 { "http2" } else { "http1" }))
        .with("tls", tls.as_ref().map(self::tls))
        .with("connect_timeout", duration(*connect_timeout))
        .with("response_timeout", duration(pool.response_timeout()))
        .with("header_case", (*header_case == HeaderCase::Preserve).then(|| value("preserve")))
        .with("wait_for_backends", wait_for_backends.map(duration))
        .with("host", headers.as_ref().and_then(|headers| headers.host.as_ref()).map(value))
        .with_all(secrets.map(|(header, secret)| (format!("secret header {header}"), value(secret.name()))))
        .with(
            "forwarded_headers",
            headers.as_ref().is_some_and(|headers| headers.is_forwarded).then(|| value("true")),
        )
        .with(
            "affinity_cookie",
            affinity_cookie.as_ref().map(|cookie| value(&cookie.line(&cookie.name, false))),
        )
        .with("session_header", session_header.as_ref().map(|header| value(&header.name)))
        .with("idle_timeout", duration(*idle_timeout))
        .with("check", check.as_ref().map(|check| self::check(check, tls.as_ref())))
        .with("ejection", ejection.map(self::ejection))
        .with("slow_start", (!slow_start.is_zero()).then(|| duration(*slow_start)))
        .with("limits", self::limits(*limits))
        .with("retry", self::retry(*retry))
}

/// An option that is off by default is added or removed. Others have one value instead of another.
fn option(key: PlainKey) -> Option<(String, Part)> {
    let is_default = !key.is_set();
    let part = match key.value {
        PlainValue::Unset => return None,
        PlainValue::Flag(false) | PlainValue::Number(0) if is_default => return None,
        PlainValue::Flag(flag) => value(&flag),
        PlainValue::Number(number) => value(&number),
        PlainValue::Duration(time) => duration(time),
        PlainValue::Text(text) => value(&text),
    };
    Some((key.name.to_owned(), part))
}

fn backend(backend: &Backend) -> (String, Part) {
    (format!("backend {backend}"), Part::default().with("weight", value(&backend.weight)))
}

fn method(balance: &Balance) -> &'static str {
    let mut methods = Balance::METHODS.iter();
    methods.find(|(_, method)| discriminant(method) == discriminant(balance)).map_or("", |(name, _)| name)
}

fn hash(key: &HashKey) -> Part {
    match key {
        HashKey::Address => value("address"),
        HashKey::Header(name) => value(&format!("header:{name}")),
        HashKey::Cookie(name) => value(&format!("cookie:{name}")),
    }
}

fn tls(tls: &BackendTls) -> Part {
    let BackendTls { name, authorities, client_certificate } = tls;
    let ca = match authorities {
        BackendAuthorities::File(file) => Some(value(file)),
        BackendAuthorities::Listed(all) => {
            Some(value(&format!("certificates {:016x}", Digest::of(all.concat()).prefix())))
        }
        BackendAuthorities::Public | BackendAuthorities::Unverified => None,
    };
    Part::default()
        .with("name", value(name))
        .with("ca", ca)
        .with("verify", (*authorities == BackendAuthorities::Unverified).then(|| value("false").permission()))
        .with("client_certificate", client_certificate.as_ref().map(|id| value(id.name())))
}

fn check(check: &HealthCheck, tls: Option<&BackendTls>) -> Part {
    let HealthCheck { kind, tls: _, proxy_protocol: _, interval, timeout, fall, rise } = check;
    let kind = match kind {
        CheckKind::Http { path, .. } => Part::default().with("kind", value("http")).with("path", value(path)),
        CheckKind::Tcp => Part::default().with("kind", value("tcp")),
        CheckKind::Grpc { service, .. } => Part::default()
            .with("kind", value("grpc"))
            .with("service", (!service.is_empty()).then(|| value(service))),
    };
    kind.with("host", host(&check.kind, tls).map(value))
        .with("interval", duration(*interval))
        .with("timeout", duration(*timeout))
        .with("fall", value(fall))
        .with("rise", value(rise))
}

/// Returns the host of a check, unless it is the default.
fn host<'c>(kind: &'c CheckKind, tls: Option<&BackendTls>) -> Option<&'c String> {
    let (CheckKind::Http { host, .. } | CheckKind::Grpc { host, .. }) = kind else { return None };
    host.as_ref().filter(|host| tls.is_none_or(|tls| *tls.name != ***host))
}

fn ejection(rule: EjectionRule) -> Part {
    let EjectionRule { failures, base, max, panic_percent } = rule;
    Part::default()
        .with("failures", value(&failures))
        .with("base", duration(base))
        .with("max", duration(max))
        .with("panic_percent", value(&panic_percent))
}

fn limits(limits: PoolLimits) -> Part {
    let PoolLimits { requests_max, connecting_max } = limits;
    Part::default()
        .with("requests_max", requests_max.map_or_else(|| value("unlimited"), |requests| value(&requests)))
        .with("connecting_max", value(&connecting_max))
}

fn retry(rule: RetryRule) -> Part {
    let RetryRule { retries_max, backoff } = rule;
    Part::default().with("retries_max", value(&retries_max)).with("backoff", duration(backoff))
}
