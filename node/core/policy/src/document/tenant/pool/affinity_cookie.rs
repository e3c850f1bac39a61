//! `affinity_cookie`: the attributes of the cookie that a pool sets.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{parsed, text};

use crate::policy::{AffinityCookie, Balance, HashKey, HostPattern};

/// Reads `true`, `false` or a table.
pub(super) fn read(
    pool: &Table<'_>,
    balance: &Balance,
    pool_tag: &dyn Fn() -> u32,
) -> Option<Arc<AffinityCookie>> {
    let diagnostics = pool.diagnostics();
    let entry = pool.entry("affinity_cookie").filter(|entry| entry.node.as_boolean() != Some(false))?;
    let Some(HashKey::Cookie(name)) = balance.hash_key() else {
        let help = "add `balance = \"maglev\"` and `hash = \"cookie:NAME\"`";
        diagnostics.error_with(entry.location, "`affinity_cookie` without a cookie as the key", help);
        return None;
    };
    let mut attributes = vec!["Path=/".to_owned()];
    // Browsers ignore these cookies without `Secure`.
    let mut is_always_secure = name.starts_with("__Secure-") || name.starts_with("__Host-");
    if entry.node.as_boolean().is_none() {
        let table = Table::open(diagnostics, &entry.node, CookieKeys::KEYS)?;
        let max_age = CookieKeys::max_age(&table);
        let same_site = CookieKeys::same_site(&table);
        attributes = vec![format!("Path={}", CookieKeys::path(&table))];
        attributes.extend(CookieKeys::domain(&table).map(|domain| format!("Domain={domain}")));
        attributes.extend(max_age.map(|age| format!("Max-Age={}", age.as_secs())));
        attributes.extend(same_site.map(|value| format!("SameSite={value}")));
        is_always_secure |= CookieKeys::secure(&table) || same_site == Some("None");
    }
    attributes.push("HttpOnly".to_owned());
    let attributes = attributes.join("; ").into();
    Some(Arc::new(AffinityCookie { name: name.clone(), attributes, is_always_secure, pool_tag: pool_tag() }))
}

fn path(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let written = text(diagnostics, node)?;
    let is_legal = written.bytes().all(|byte| byte.is_ascii_graphic() && byte != b';');
    if !is_legal || !written.starts_with('/') || written.len() > PATH_BYTES_MAX {
        let message =
            format!("expected a path of at most {PATH_BYTES_MAX} visible ASCII characters without `;`");
        diagnostics.error(node.location, message);
        return None;
    }
    Some(written)
}

fn domain(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    match parsed(diagnostics, node)? {
        HostPattern::Exact(name) => Some(name),
        HostPattern::Wildcard(_) => {
            diagnostics.error(node.location, "expected one name, which includes its subdomains");
            None
        }
    }
}

keys! {
    /// The keys of `affinity_cookie`.
    pub(super) struct CookieKeys;

    /// The cookie's `Path`.
    fn path: String = string(path).or_text("/".to_owned());
    /// The cookie's `Domain`.
    fn domain: Option<String> = string(domain).optional();
    /// The cookie's lifetime.
    fn max_age: Option<Duration> = duration(seconds(1)..=AGE_MAX).otherwise("the browser's session");
    /// The cookie's `SameSite`.
    fn same_site: Option<&'static str> = one_of(SAME_SITE).optional();
    /// Sets `Secure` over cleartext HTTP too.
    fn secure: bool = boolean().or(false);
}

const SAME_SITE: &[(&str, &str)] = &[("lax", "Lax"), ("strict", "Strict"), ("none", "None")];
const PATH_BYTES_MAX: usize = 1_024;
/// Browsers keep no cookie for longer.
const AGE_MAX: Duration = Duration::from_hours(400 * 24);
