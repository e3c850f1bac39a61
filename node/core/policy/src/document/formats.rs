//! Which keys of documents each release can read. A node rejects a document with an unknown key and keeps the one
//! before it, which may lack the very restriction that the key adds.
//!
//! Release 0.5.0 has format 7, and no node of a mesh has an earlier one. A new key gets a row with the next format, in
//! [`KEYS`] or in the `INNER_KEYS` of its policy. A new kind of value for a known key gets an arm in `search`.

use graticule_geo::Place;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Entry, Node, Value, parse};

use super::placeholder::ID_PLACEHOLDER;
use crate::rules::POLICIES;
use crate::rules::lifts::UNCHECKED;
use crate::rules::route_policy::{Declaration, FormatRow, Scope};

/// The keys that a release can read. Each format includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DocumentFormat(pub u32);

impl DocumentFormat {
    /// The format of this release. Raise it with the first new key after a release.
    pub const CURRENT: Self = Self(8);

    /// Returns the first key of a document that nodes with this format reject, with the tables that contain it.
    pub fn unknown_key(self, source: &Source) -> Option<String> {
        let diagnostics = Diagnostics::new(&source.name);
        let tree = parse(&Text::of(source, &diagnostics)?, &diagnostics)?;
        self.search(kind_of(&tree), &tree)
    }

    fn search(self, table: &str, node: &Node) -> Option<String> {
        match &node.value {
            Value::List(items) => items.iter().find_map(|item| self.search(table, item)),
            Value::Table(entries) => {
                entries.iter().find_map(|entry| match self.table_of(table, &entry.key) {
                    Some("lifts") if self.0 < 8 && has_text(&entry.node, UNCHECKED) => {
                        Some(format!("lifts = [\"{UNCHECKED}\"]"))
                    }
                    Some(_) if self.0 < 8 && table == "consumer" && has_id_in_subjects(entry) => {
                        Some(entry.key.clone())
                    }
                    Some(_)
                        if self.0 < 8
                            && matches!(table, "residency" | "client")
                            && matches!(entry.key.as_str(), "allow" | "deny" | "fallback")
                            && names_region(&entry.node) =>
                    {
                        Some(entry.key.clone())
                    }
                    Some(_) if self.0 < 8 && table == "budget" && counts_by_value(entry) => {
                        Some(entry.key.clone())
                    }
                    Some(inner) => Some(format!("{}.{}", entry.key, self.search(inner, &entry.node)?)),
                    None => Some(entry.key.clone()),
                })
            }
            _ => None,
        }
    }

    /// Returns the kind of table that `key` leads to, which is empty for plain values; `None` if it is unknown.
    pub(super) fn table_of(self, table: &str, key: &str) -> Option<&'static str> {
        let is_in_table = |policy: &Declaration| {
            table == "route" || table == "tenant" && policy.scope == Scope::TenantAndRoutes
        };
        if let Some(policy) = POLICIES.iter().find(|policy| policy.key.name == key && is_in_table(policy)) {
            return (policy.format <= self.0).then_some(policy.key.name);
        }
        let rows = KEYS
            .iter()
            .chain(POLICIES.iter().flat_map(|policy| policy.inner_keys))
            .filter(|(format, tables, _)| *format <= self.0 && tables.split(' ').any(|one| one == table));
        let mut keys =
            rows.flat_map(|(_, _, keys)| keys.split(' ')).map(|key| key.split_once(':').unwrap_or((key, "")));
        keys.find(|(name, _)| *name == key || *name == "*").map(|(_, inner)| inner)
    }
}

fn has_text(list: &Node, text: &str) -> bool {
    list.as_list().unwrap_or_default().iter().any(|item| item.as_text() == Some(text))
}

/// Before format 8, a region is no place.
fn names_region(places: &Node) -> bool {
    match &places.value {
        Value::List(items) => items.iter().any(names_region),
        _ => places.as_text().is_some_and(|text| matches!(text.parse(), Ok(Place::Region(_)))),
    }
}

/// Before format 8, `{id}` is not replaced in `subjects`.
fn has_id_in_subjects(entry: &Entry) -> bool {
    let has_id = |subject: &Node| subject.as_text().is_some_and(|text| text.contains(ID_PLACEHOLDER));
    entry.key == "subjects" && entry.node.as_list().is_some_and(|subjects| subjects.iter().any(has_id))
}

/// Before format 8, `per` names no header, cookie or query parameter.
fn counts_by_value(entry: &Entry) -> bool {
    entry.key == "per" && entry.node.as_text().is_some_and(|text| text.contains(':'))
}

/// Returns the kind of table that a whole document is.
pub(super) fn kind_of(tree: &Node) -> &'static str {
    if tree.get("mesh").is_some() { "fleet" } else { "tenant" }
}

/// Fails every unit test that reads a valid document with a key that no format has.
#[cfg(test)]
pub(super) fn assert_listed(tree: Option<&Node>, diagnostics: &Diagnostics) {
    let unknown = tree
        .filter(|_| !diagnostics.has_errors())
        .and_then(|tree| DocumentFormat::CURRENT.search(kind_of(tree), tree));
    assert_eq!(unknown, None, "add this key to the current format");
}

/// The keys of documents, apart from those that the policies of routes declare.
const KEYS: &[FormatRow] = &[
    (7, "free", "*:free"),
    (7, "fleet", "version mesh regions:regions sets:free revoked signers:signers removals_max"),
    (7, "fleet", "pools:named_pools dns:dns providers:providers detours:detours feeds:feeds"),
    (7, "regions", "*:region"),
    (7, "region", "country latitude longitude labels"),
    (7, "tenant", "version id match:claim residency:residency route:route pools:pools"),
    (7, "tenant", "named_pools:named_pools content:content expose_region redirect_http informational"),
    (7, "tenant", "limits:limits record:record budgets:budgets consumers:consumers redirect_host"),
    (7, "tenant", "weight plan suspended models:models mode acme idempotency_keys forward_http owner"),
    (7, "tenant", "metadata:free within_plan closed adjustable:free values:free top_ups:top_ups"),
    (7, "tenant", "billing_change:free domains proofs:proofs prove_domains unconfirmed_max"),
    (7, "tenant", "portal:portal portal_epoch spill listener primary:primary"),
    (7, "claim", "host hosts path_prefix header:pair claim:pair api_key port"),
    (7, "pair", "name value regex"),
    (7, "residency", "allow deny fallback home unknown receive client:client binding"),
    (7, "client", "when allow deny fallback"),
    (7, "route", "path_prefix residency:residency"),
    (7, "named_pools", "*:pools"),
    (7, "pools", "*:pool"),
    (7, "pool", "backends:backend balance hash protocol tls:tls connect_timeout response_timeout"),
    (7, "pool", "check:check ejection:ejection slow_start limits:pool_limits retry:retry idle_timeout"),
    (7, "pool", "header_case buffer_body_bytes_max proxy_protocol wait_for_backends host"),
    (7, "pool", "secret_headers:free affinity_cookie:affinity_cookie upgrade_timeout"),
    (7, "pool", "forwarded_headers session_header"),
    (7, "backend", "address:backend weight"),
    (7, "tls", "name ca client_certificate verify"),
    (7, "check", "kind path host service interval timeout fall rise"),
    (7, "ejection", "failures base max panic_percent"),
    (7, "pool_limits", "requests_max connecting_max"),
    (7, "retry", "retries_max backoff"),
    (7, "content", "path_prefix methods header:pair query:pair pool split:free cookie:pair name path"),
    (7, "content", "scheme host_labels fail:fail rewrite:url_rewrite limits:limits networks:networks"),
    (7, "content", "access:access ask:ask cors:cors headers:headers respond:respond path_regex"),
    (7, "content", "labels:labels lifts acme_challenge primary"),
    (7, "record", "address"),
    (7, "signers", "*:signer"),
    (7, "signer", "key tenants retired backend_networks plans backends files may_claim may_route"),
    (7, "budgets", "*:budget"),
    (7, "budget", "rate burst per strict shadow in_flight_max consumer path_prefix methods"),
    (7, "budget", "header:pair query:pair cookie:pair except:budget_except count expose quota"),
    (7, "budget", "first_day unit rule"),
    (8, "budget", "local"),
    (7, "consumers", "*:consumer"),
    (7, "consumer", "issuer audience keys:api_key scopes claims:free jwks scopes_claim issuer_ca ca"),
    (7, "consumer", "subjects header cookie allow_kinds pending users realm models team requested"),
    (7, "consumer", "certificate_headers:free intermediates_max"),
    (7, "api_key", "digest name expires"),
    (7, "budget_except", "consumers networks"),
    (7, "providers", "*:provider"),
    (7, "provider", "api url countries key key_header labels tenants prices:prices ca"),
    (7, "provider", "response_timeout legacy_chat formats cloud region api_version token_url"),
    (7, "provider", "models:listed_models accepts:accepts"),
    (7, "prices", "*:price"),
    (7, "price", "input cached_input cache_write output cache_write_long audio_input image_input"),
    (7, "price", "audio_output image_output web_search audio_minute tiers:tiers"),
    (7, "models", "*:model"),
    (7, "model", "targets:model_target output_tokens_max first_token_timeout context_failover"),
    (8, "model", "hosted_tools"),
    (7, "model_target", "target weight"),
    (7, "dns", "zone name_servers"),
    (7, "fail", "weight status"),
    (7, "listed_models", "*:listed_model"),
    (7, "listed_model", "countries prices:price drop set:free accepts:accepts"),
    (7, "accepts", "output_tokens_max attachment_urls cache_breakpoints"),
    (8, "accepts", "cache_label"),
    (7, "url_rewrite", "prefix path host"),
    (7, "tiers", "flex scale priority ultrafast"),
    (7, "affinity_cookie", "path domain max_age same_site secure"),
    (7, "feeds", "*:feed"),
    (7, "feed", "url refresh ca except"),
    (7, "detours", "enabled exclude_regions mbit_max"),
    (7, "top_ups", "*:top_up"),
    (7, "top_up", "budget amount at_s consumer bought_for"),
    (7, "proofs", "*:proof"),
    (7, "proof", "state token"),
    (7, "portal", "host approval calls title logo colour sign_in:portal_sign_in public_reference"),
    (7, "portal_sign_in", "issuer client_id secret issuer_ca scopes claims:free admins:portal_admins"),
    (7, "portal_sign_in", "teams_claim teams parameters:free callback_host"),
    (7, "portal_admins", "claims:free"),
    (7, "labels", "namespace ingress route service services:free"),
    (7, "primary", "region pool cells requests read_after_write"),
    (8, "consumer", "all_tenants all_directories readmit"),
    (8, "portal_sign_in portal_admins", "all_tenants"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn unknown(format: u32, text: &str) -> Option<String> {
        DocumentFormat(format).unknown_key(&Source::new("document.toml", text))
    }

    #[test]
    fn documents_with_all_keys_of_the_first_release_have_format_7() {
        assert_eq!(unknown(7, include_str!("../../../../../tests/fixtures/released/0.1.0/fleet.toml")), None);
        assert_eq!(
            unknown(7, include_str!("../../../../../tests/fixtures/released/0.1.0/tenants/every-key.toml")),
            None
        );
    }

    #[test]
    fn unknown_key_is_named_with_its_tables() {
        for (text, key) in [
            ("later = 1", "later"),
            ("residency = { allow = ['any'], deny = ['us-east'] }", "residency.deny"),
            ("residency.client = [{ fallback = [['region:us-east']] }]", "residency.client.fallback"),
            ("consumers.a.subjects = ['{id}.example']", "consumers.a.subjects"),
            ("budgets.a.local = true", "budgets.a.local"),
            ("budgets = { a.per = 'address', b.per = 'query:key' }", "budgets.b.per"),
            ("route = [{ path_prefix = '/a' }, { networks.later = [] }]", "route.networks.later"),
            ("named_pools.a.eu.tls.later = 'a'", "named_pools.a.eu.tls.later"),
            ("mesh = 'atlas'\nsigners.a.later = []", "signers.a.later"),
        ] {
            assert_eq!(unknown(7, text).as_deref(), Some(key));
        }
        assert_eq!(unknown(7, "headers.request.later = 'a'"), None, "a header can have any name");
    }

    #[test]
    fn key_is_known_from_the_format_that_has_added_it() {
        for (text, key) in [("spill = false", "spill"), ("networks.deny = []", "networks")] {
            assert_eq!(unknown(6, text).as_deref(), Some(key));
            assert_eq!((unknown(7, text), unknown(8, text)), (None, None));
        }
        let unchecked = "lifts = ['waf', 'unchecked']";
        assert_eq!(
            (unknown(7, unchecked).as_deref(), unknown(8, unchecked)),
            (Some("lifts = [\"unchecked\"]"), None)
        );
    }
}
