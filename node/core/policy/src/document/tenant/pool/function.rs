//! `host`, `forwarded_headers` and `secret_headers`: the headers that a pool sets.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::{Table, at_most, entries};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;
use http::uri::Authority;

use super::PoolKeys;
use crate::policy::{HostPattern, PoolHeaders, SecretId, TenantId};
use crate::rules::shared::header_name;

/// Reads these keys of a pool of `tenant`, or of a shared one. Errors quote no value, which may be a secret by mistake.
pub(super) fn read(pool: &Table<'_>, tenant: Option<&TenantId>) -> Option<Arc<PoolHeaders>> {
    let diagnostics = pool.diagnostics();
    let host = PoolKeys::host(pool);
    let written = pool.or("secret_headers", &[][..], entries);
    let mut secrets = BTreeMap::new();
    for entry in at_most(diagnostics, written, SECRET_HEADERS_MAX, "secret headers") {
        let Some(header) = header_name(diagnostics, &entry.key, entry.location) else { continue };
        let Some(secret) = entry.node.as_text().and_then(|name| SecretId::new(tenant.cloned(), name)) else {
            let message =
                "expected the name of a file in `backends.secrets` of the nodes, not a path or a value";
            let help = "use 1 to 63 of a-z, 0-9, `-`, `_` and `.`; neither it nor the tenant's id may begin with `.`";
            diagnostics.error_with(entry.node.location, message, help);
            continue;
        };
        if secrets.insert(header.clone(), secret).is_some() {
            diagnostics
                .error(entry.location, format!("`{header}` is written twice; letter case does not count"));
        }
    }
    let is_forwarded = PoolKeys::forwarded_headers(pool);
    (host.is_some() || is_forwarded || !secrets.is_empty())
        .then(|| Arc::new(PoolHeaders { host, is_forwarded, secrets: secrets.into_iter().collect() }))
}

pub(super) fn host(diagnostics: &Diagnostics, node: &Node) -> Option<Authority> {
    let written = text(diagnostics, node)?.to_ascii_lowercase();
    let authority = written.parse::<Authority>().ok().filter(|authority| {
        let has_valid_port = authority.host() == written || authority.port_u16().is_some();
        has_valid_port
            && !written.contains('@')
            && matches!(authority.host().parse(), Ok(HostPattern::Exact(_)))
    });
    if authority.is_none() {
        diagnostics.error(
            node.location,
            "expected a host such as `abc.functions.example`, without a scheme or path",
        );
    }
    authority
}

pub(super) const SECRET_HEADERS_MAX: usize = 8;
