//! `ask`: the external authorizer.

use std::collections::BTreeSet;

use graticule_gossip_core::RegionName;
use http::uri::PathAndQuery;

use super::headers;
use super::reader::{GateReader, TenantParts, canonical_text};
use crate::document::diagnostics::{Diagnostics, Located, listed, shortened};
use crate::document::table_reader::{Key, Table, key, keys};
use crate::document::tenant::ByRegion;
use crate::document::toml_tree::Node;
use crate::document::value_readers::{parsed, text, values};
use crate::policy::{Ask, PoolIndex, PoolName};

pub(super) fn read(reader: &GateReader<'_>, node: &Node) -> Option<Ask> {
    let table = Table::open(reader.diagnostics, node, KEYS)?;
    let name: Option<Located<PoolName>> = table.required("pool", parsed);
    let target = table.required("path", target);
    let header = |diagnostics: &Diagnostics, node: &Node| {
        headers::name(diagnostics, &text(diagnostics, node)?, node.location)
    };
    let headers = table.or("headers", Vec::new(), values(HEADERS_MAX, header));
    let name = name?;
    let pool = pool(reader, &name)?;
    Some(Ask {
        pool_name: name.value,
        pool,
        target: target?.value,
        headers,
        digest: canonical_text(node).digest(),
    })
}

/// Returns the index of the authorizer's pools. Each region that serves the tenant must have one, because
/// requests must not leave it.
fn pool(reader: &GateReader<'_>, name: &Located<PoolName>) -> Option<PoolIndex> {
    let (named, wanted) = (reader.tenant.named_pools, &name.value);
    let Some((at, (_, regions))) = named.iter().enumerate().find(|(_, (known, _))| *known == wanted) else {
        let help =
            format!("add `[named_pools.{wanted}.REGION]` with the authorizer's `backends` for each region");
        reader.diagnostics.error_with(name.location, format!("unknown pool `{wanted}`"), help);
        return None;
    };
    let lacking = regions_without(&reader.tenant, &regions.value);
    if !lacking.is_empty() {
        let message = format!("there is no pool `{wanted}` in {}", listed(lacking.into_iter()));
        let help = "each region with backends needs its own authorizer";
        reader.diagnostics.error_with(name.location, message, help);
    }
    // The number of names is limited, so the index fits.
    Some(PoolIndex(at as u8 + 1))
}

/// Returns the regions in which the tenant has a pool, but none of `pools`.
fn regions_without<'t>(tenant: &TenantParts<'t>, pools: &ByRegion) -> BTreeSet<&'t str> {
    let named = tenant.named_pools.values().flat_map(|named| named.value.keys());
    let lacking = tenant.pools.keys().chain(named).filter(|region| !pools.contains_key(*region));
    lacking.map(RegionName::as_str).collect()
}

fn target(diagnostics: &Diagnostics, node: &Node) -> Option<PathAndQuery> {
    let written = text(diagnostics, node)?;
    let is_path =
        written.starts_with('/') && written.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
    let target = written.parse().ok().filter(|_| is_path);
    if target.is_none() {
        diagnostics.error(
            node.location,
            format!("expected a path such as `/verify`, found `{}`", shortened(&written)),
        );
    }
    target
}

const KEYS: &[Key] = &[key("pool", "\"auth\""), key("path", "\"/verify\""), keys("headers")];
const HEADERS_MAX: usize = 32;
