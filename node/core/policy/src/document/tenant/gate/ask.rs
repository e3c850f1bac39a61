//! `ask`: the external authorizer.

use std::collections::BTreeSet;

use graticule_gossip_core::RegionName;
use graticule_node_reader::diagnostics::{Diagnostics, Located, listed, shortened};
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{parsed, text, values};
use http::uri::PathAndQuery;

use super::reader::{GateReader, TenantParts, canonical_text};
use super::{headers, pages};
use crate::document::tenant::ByRegion;
use crate::policy::{Ask, PoolIndex, PoolName};

pub(super) fn read(reader: &GateReader<'_>, node: &Node) -> Option<Ask> {
    let table = Table::open(reader.diagnostics, node, KEYS)?;
    let name: Option<Located<PoolName>> = table.required("pool", parsed);
    let target = table.required("path", target);
    let header = |diagnostics: &Diagnostics, node: &Node| {
        headers::name(diagnostics, &text(diagnostics, node)?, node.location)
    };
    let headers = table.or("headers", Vec::new(), values(HEADERS_MAX, header));
    let sign_in = table.optional("sign_in", |_, node| pages::redirect(reader, node));
    let name = name?;
    let pool = pool(reader, &name)?;
    Some(Ask {
        pool_name: name.value,
        pool,
        target: target?.value,
        headers,
        sign_in: sign_in.map(|url| url.value),
        digest: canonical_text(node).digest(),
    })
}

/// Returns the index of the authorizer's pools. Each region that serves the tenant must have one, because
/// requests must not leave it.
fn pool(reader: &GateReader<'_>, name: &Located<PoolName>) -> Option<PoolIndex> {
    let named = reader.tenant.named_pools;
    let wanted = &name.value;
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

const KEYS: &[Key] = &[key("pool", "\"auth\""), key("path", "\"/verify\""), keys("headers sign_in")];
const HEADERS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use crate::document::testing::{AUTHORIZER, Example, assert_limit, assert_rejected, gate};

    #[test]
    fn path_keeps_its_query_and_headers_are_in_lower_case() {
        let gate = gate(&format!(
            "{AUTHORIZER}ask = {{ pool = 'auth', path = '/auth?group=a', headers = ['X-User'] }}"
        ));
        let ask = &gate.general.ask.as_ref().unwrap().table;
        assert_eq!(ask.target, "/auth?group=a");
        assert_eq!(ask.headers, [Box::from("x-user")]);
    }

    #[test]
    fn path_is_absolute_and_has_no_fragment_or_space() {
        for path in ["", "verify", "*", "/a#b", "/a b", "/\u{e4}", "http://auth.example/"] {
            assert_rejected(
                &format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '{path}' }}"),
                "expected a path",
            );
        }
    }

    #[test]
    fn authorizer_cannot_set_headers_that_nodes_manage() {
        for name in ["host", "x-graticule-consumer", "content-length", "x_forwarded_for"] {
            let ask = format!("ask = {{ pool = 'auth', path = '/', headers = ['{name}'] }}");
            assert_rejected(&format!("{AUTHORIZER}{ask}"), "cannot be changed");
        }
    }

    #[test]
    fn sign_in_is_a_path_or_a_web_url() {
        for url in ["", "start", "//b.example/", "javascript:a", "/a b"] {
            let ask = format!("ask = {{ pool = 'auth', path = '/', sign_in = '{url}' }}");
            assert_rejected(&format!("{AUTHORIZER}{ask}"), "expected a path such as");
        }
    }

    #[test]
    fn patterns_and_variables_cause_warnings() {
        for (key, expected) in [
            ("headers = ['x-auth-*']", "`*` in `x-auth-*` is a literal character"),
            ("sign_in = 'https://login.example/?rd=$request_uri'", "`$` is sent as it is"),
        ] {
            let ask = format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/', {key} }}");
            assert_eq!(Example::new(&ask).messages(), expected);
        }
    }

    #[test]
    fn at_most_32_headers_are_copied() {
        assert_limit(
            &format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/', headers = [..] }}"),
            "'x-#'",
            32,
        );
    }

    #[test]
    fn index_refers_to_the_named_pool_among_others() {
        let others =
            "named_pools.app.de.backends = ['10.0.0.3:80']\nnamed_pools.web.de.backends = ['10.0.0.4:80']";
        let keys = format!("{AUTHORIZER}{others}\nask = {{ pool = 'auth', path = '/' }}");
        let loaded = Example::new(&keys).loaded();
        let tenant = &loaded.policy.tenants[0];
        let ask = &tenant.gate.as_ref().unwrap().general.ask.as_ref().unwrap().table;
        assert_eq!(tenant.pool_name(ask.pool).unwrap().as_str(), "auth");
    }

    #[test]
    fn digest_tells_authorizers_apart_but_not_layouts() {
        let digest =
            |ask: &str| gate(&format!("{AUTHORIZER}{ask}")).general.ask.as_ref().unwrap().table.digest;
        let written = digest("ask = { pool = 'auth', path = '/', headers = ['a', 'b'] }");
        assert_eq!(written, digest("ask.headers = ['b', 'a']\nask.path = \"/\"\nask.pool = 'auth'"));
        assert_ne!(written, digest("ask = { pool = 'auth', path = '/v2', headers = ['a', 'b'] }"));
        assert_ne!(written, digest("ask = { pool = 'auth', path = '/', headers = ['a'] }"));
    }
}
