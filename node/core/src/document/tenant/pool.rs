//! `[pools.<region>]` and `[named_pools.<name>.<region>]`: a tenant's servers.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_gossip_core::RegionName;

use crate::RegionSet;
use crate::document::diagnostics::{Diagnostics, Located, Location};
use crate::document::table_reader::{Key, Table, at_most, entries, key, keys, name};
use crate::document::toml_tree::{Entry, Node};
use crate::document::value_readers::{duration, one_of};
use crate::policy::{Balance, Pool, PoolLimits, PoolName, Protocol, RetryRule, Tenant, TenantId};

mod backend;
mod balance;
mod canonical;
mod client_certificate;
mod health_check;
mod resilience;
mod tls;

pub(super) use canonical::canonical;

/// The pools of one name, by region. Boxed, because the map reserves room for eleven entries.
pub(in crate::document) type ByRegion = BTreeMap<RegionName, Located<Box<Pool>>>;

/// Reads the unnamed pools.
pub(super) fn read(diagnostics: &Diagnostics, table: &Table<'_>) -> ByRegion {
    let written = table.required("pools", entries);
    if let Some(Located { location, value: [] }) = &written {
        diagnostics.error_with(
            *location,
            "no pool to serve the tenant's requests",
            "add `[pools.<region>]` with `backends`",
        );
    }
    written.map_or_else(BTreeMap::new, |at| by_region(diagnostics, at.value, owner(table).as_ref()))
}

/// Reads the named pools.
pub(super) fn read_named(
    diagnostics: &Diagnostics,
    table: &Table<'_>,
) -> BTreeMap<PoolName, Located<ByRegion>> {
    let written = table.optional("named_pools", entries).map_or(&[][..], |at| at.value);
    let written = at_most(diagnostics, written, Tenant::NAMED_POOLS_MAX, "names of pools");
    let read = |entry: &Entry| {
        let name: PoolName = name(diagnostics, entry)?;
        if name.as_str() == UNNAMED {
            diagnostics.error_with(
                entry.location,
                format!("a pool called `{UNNAMED}`"),
                "that is what content rules call `[pools]`: choose another name",
            );
            return None;
        }
        let pools = entries(diagnostics, &entry.node)?;
        if pools.is_empty() {
            diagnostics.error_with(
                entry.location,
                "no pool of this name",
                "add `[named_pools.<name>.<region>]`",
            );
        }
        let value = by_region(diagnostics, pools, owner(table).as_ref());
        Some((name, Located { value, location: entry.location }))
    };
    written.iter().filter_map(read).collect()
}

/// Returns the tenant's id. If it is invalid, that is reported where the id is read.
fn owner(document: &Table<'_>) -> Option<TenantId> {
    document.entry("id")?.node.as_text()?.parse().ok()
}

fn by_region(diagnostics: &Diagnostics, written: &[Entry], tenant: Option<&TenantId>) -> ByRegion {
    let written = at_most(diagnostics, written, RegionSet::REGIONS_MAX, "pools");
    written.iter().filter_map(|entry| pool(diagnostics, entry, tenant)).collect()
}

fn pool(
    diagnostics: &Diagnostics,
    entry: &Entry,
    tenant: Option<&TenantId>,
) -> Option<(RegionName, Located<Box<Pool>>)> {
    let name = name(diagnostics, entry);
    let table = Table::open(diagnostics, &entry.node, KEYS)?;
    let backends = table.required("backends", backend::list).map(|at| at.value);
    let protocol = table.or("protocol", Protocol::Http1, one_of(PROTOCOLS));
    let tls =
        table.optional("tls", |diagnostics, node| tls::read(diagnostics, node, tenant)).map(|at| at.value);
    let transport = health_check::PoolTransport { protocol, tls: tls.as_ref() };
    let default = Pool::of([]);
    let balance = balance::read(diagnostics, &table, backends.as_deref().unwrap_or_default());
    let pool = Pool {
        check: table
            .optional("check", |diagnostics, node| health_check::read(diagnostics, node, &transport))
            .map(|at| at.value),
        ejection: resilience::ejection(&table),
        slow_start: slow_start(diagnostics, &table, &balance),
        balance,
        limits: table.or("limits", default.limits, PoolLimits::read),
        retry: table.or("retry", default.retry, RetryRule::read),
        connect_timeout: table.or("connect_timeout", default.connect_timeout, duration(MILLISECOND..=MINUTE)),
        response_timeout: table.or(
            "response_timeout",
            default.response_timeout,
            duration(MILLISECOND..=HOUR),
        ),
        backends: backends.unwrap_or_default().into_iter().map(|at| at.value).collect(),
        protocol,
        tls,
    };
    (!pool.backends.is_empty()).then_some(())?;
    Some((name?, Located { value: Box::new(pool), location: entry.location }))
}

fn slow_start(diagnostics: &Diagnostics, table: &Table<'_>, balance: &Balance) -> Duration {
    let written = table.optional("slow_start", duration(MILLISECOND..=HOUR));
    if let Some(Located { location, .. }) = written.as_ref().filter(|_| balance.hash_key().is_some()) {
        diagnostics.error_with(
            *location,
            "`slow_start` where a key chooses the backend",
            "leave it out, or use another `balance`",
        );
    }
    written.map_or(Duration::ZERO, |at| at.value)
}

/// Returns whether a sub-table is disabled by the value `false`.
fn is_disabled(node: &Node) -> bool {
    node.as_boolean() == Some(false)
}

/// The name of the unnamed pools in content rules.
pub(in crate::document) const UNNAMED: &str = "default";

const KEYS: &[Key] = &[
    key("backends", "[\"127.0.0.1:9001\"]"),
    keys("balance hash protocol tls connect_timeout response_timeout check ejection slow_start limits retry"),
];

const PROTOCOLS: &[(&str, Protocol)] = &[("http1", Protocol::Http1), ("http2", Protocol::Http2)];

const MILLISECOND: Duration = Duration::from_millis(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// Returns the location for an error about two settings: that of the first one present, otherwise that
/// of the table.
fn location_of(table: &Node, keys: [&str; 2]) -> Location {
    keys.iter().find_map(|key| table.get(key)).unwrap_or(table).location
}

#[cfg(test)]
mod tests;
