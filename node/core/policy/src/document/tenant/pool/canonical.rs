//! The canonical encoding of pools.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_reader::diagnostics::Located;
use graticule_node_reader::plain_value::{PlainKey, PlainValue};

use super::ByRegion;
use crate::digest::Canonical;
use crate::policy::{
    Backend, BackendAuthorities, BackendTls, Balance, CheckKind, HashKey, HeaderCase, HealthCheck, Pool,
    PoolName, Protocol,
};

/// Returns the canonical encoding of each pool, with its region.
pub(in crate::document::tenant) fn canonical_by_region(pools: &ByRegion) -> impl Iterator<Item = Canonical> {
    pools.iter().map(|(region, at)| Canonical::default().text(region.as_str()).list([canonical(&at.value)]))
}

/// Returns the canonical encoding of the pools of each name.
pub(in crate::document) fn canonical_by_name(
    pools: &BTreeMap<PoolName, Located<ByRegion>>,
) -> impl Iterator<Item = Canonical> {
    pools
        .iter()
        .map(|(name, at)| Canonical::default().text(name.as_str()).set(canonical_by_region(&at.value)))
}

/// Stands for the default, which was this up to release 0.2.0.
const RELEASED_RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Stands for the default, which was this up to release 0.4.0.
const RELEASED_REQUESTS_MAX: u32 = 1_024;

fn canonical(pool: &Pool) -> Canonical {
    let ejection = pool.ejection.map(|rule| {
        let numbers = Canonical::default().number(rule.failures.into()).number(rule.panic_percent.into());
        numbers.number(micros(rule.base)).number(micros(rule.max))
    });
    let mut canonical = Canonical::default()
        .set(pool.backends.iter().map(backend))
        .list([balance(&pool.balance)])
        .number(protocol(pool.protocol))
        .maybe(pool.tls.as_ref().map(tls))
        .maybe(pool.check.as_ref().map(check))
        .maybe(ejection)
        .number(micros(pool.slow_start))
        .number(pool.limits.requests_max.unwrap_or(RELEASED_REQUESTS_MAX).into())
        .number(pool.limits.connecting_max.into())
        .number(pool.retry.retries_max.into())
        .number(micros(pool.retry.backoff))
        .number(micros(pool.connect_timeout))
        .number(micros(pool.response_timeout.unwrap_or(RELEASED_RESPONSE_TIMEOUT)));
    // Pools without later settings have the same digest as in releases without them.
    if pool.idle_timeout != Pool::IDLE_TIMEOUT_DEFAULT {
        canonical = canonical.text("idle_timeout").number(micros(pool.idle_timeout));
    }
    if pool.header_case == HeaderCase::Preserve {
        canonical = canonical.text("header_case");
    }
    if let Some(wait) = pool.wait_for_backends {
        canonical = canonical.text("wait_for_backends").number(micros(wait));
    }
    if let Some(headers) = &pool.headers {
        let secrets = headers
            .secrets
            .iter()
            .map(|(header, secret)| Canonical::default().text(header).text(secret.name()));
        canonical = canonical
            .text("headers")
            .maybe(headers.host.as_ref().map(|host| Canonical::of(host.as_str())))
            .list(secrets);
        if headers.is_forwarded {
            canonical = canonical.text("forwarded_headers");
        }
    }
    if let Some(cookie) = &pool.affinity_cookie {
        canonical = canonical.text("affinity_cookie").text(&cookie.line("", false));
    }
    if let Some(header) = &pool.session_header {
        canonical = canonical.text("session_header").text(&header.name);
    }
    pool.options.plain_keys().filter(PlainKey::is_set).fold(canonical, option)
}

fn option(pool: Canonical, key: PlainKey) -> Canonical {
    let named = pool.text(key.name);
    match key.value {
        PlainValue::Unset | PlainValue::Flag(true) => named,
        PlainValue::Flag(false) => named.number(0),
        PlainValue::Number(number) => named.number(number),
        PlainValue::Duration(duration) => named.number(micros(duration)),
        PlainValue::Text(text) => named.text(&text),
    }
}

fn backend(backend: &Backend) -> Canonical {
    Canonical::default().text(&backend.to_string()).number(backend.weight.into())
}

fn balance(balance: &Balance) -> Canonical {
    let method = Canonical::default().number(balance.number());
    match balance.hash_key() {
        Some(HashKey::Header(name)) => method.text(name.as_str()),
        Some(HashKey::Cookie(name)) => method.text(name),
        Some(HashKey::Address) | None => method,
    }
}

fn protocol(protocol: Protocol) -> u64 {
    match protocol {
        Protocol::Http1 => 1,
        Protocol::Http2 => 2,
    }
}

fn tls(tls: &BackendTls) -> Canonical {
    let file = tls.authorities.file().map(Canonical::of);
    let canonical = Canonical::default().text(&tls.name).maybe(file);
    let canonical = match &tls.authorities {
        BackendAuthorities::Public | BackendAuthorities::File(_) => canonical,
        BackendAuthorities::Listed(all) => {
            canonical.text("ca").list(all.iter().map(|der| Canonical::default().bytes(der)))
        }
        BackendAuthorities::Unverified => canonical.text("unverified"),
    };
    // Pools without a client certificate have the same digest as in releases without them.
    match &tls.client_certificate {
        None => canonical,
        Some(id) => canonical.text("client_certificate").text(id.name()),
    }
}

fn check(check: &HealthCheck) -> Canonical {
    let host = |host: &Option<String>| host.as_ref().map(|host| Canonical::default().text(host));
    let kind = match &check.kind {
        CheckKind::Http { path, host: named, protocol: by } => {
            Canonical::default().number(0).text(path).maybe(host(named)).number(protocol(*by))
        }
        CheckKind::Tcp => Canonical::default().number(1),
        CheckKind::Grpc { service, host: named } => {
            Canonical::default().number(2).text(service).maybe(host(named))
        }
    };
    Canonical::default()
        .list([kind])
        .number(micros(check.interval))
        .number(micros(check.timeout))
        .number(check.fall.into())
        .number(check.rise.into())
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_encoded_as_in_release_0_5_0() {
        let mut pool = Pool::of([]);
        let without = canonical(&pool);
        pool.options.buffer_body_bytes_max = 7;
        pool.options.proxy_protocol = true;
        pool.options.upgrade_timeout = Some(Duration::from_secs(2));
        let expected = without.text("upgrade_timeout").number(2_000_000).text("proxy_protocol");
        assert_eq!(canonical(&pool), expected.text("buffer_body_bytes_max").number(7));
    }
}
