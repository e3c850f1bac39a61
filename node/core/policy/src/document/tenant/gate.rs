//! The keys of a tenant's document that make up its [`Gate`].

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::Located;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;

use super::content::RuleTable;
use super::plan::PlanHeaders;
use crate::digest::Canonical;
use crate::policy::{Consumer, Consumers, Digest, FeedName, Gate};
use crate::rules::route_policy::PolicyKey;
use crate::rules::shared::{GateReader, canonical_text};
use crate::rules::{POLICIES, access, consumers, redirect_host, reserved_headers, tenant_policies};

mod acme_challenge;
mod cached_addresses;
mod content_rules;
mod replaced_headers;
mod route_checks;
mod routes;

/// The table of a route, from which the gate reads its keys.
pub(super) struct RouteTable<'d> {
    pub(super) prefix: PathPrefix,
    pub(super) table: Table<'d>,
}

#[derive(Debug, Clone)]
pub(in crate::document) struct GateDocument {
    pub(in crate::document) gate: Arc<Gate>,
    /// The digest of each table, including its files, ordered by name.
    pub(in crate::document) tables: Box<[(TableName, Digest)]>,
    /// The digest of all tables without their files.
    pub(in crate::document) text_digest: Digest,
    /// The feeds that its networks name.
    pub(in crate::document) feeds: Box<[Located<FeedName>]>,
}

/// Identifies a table of the gate.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::document) enum TableName {
    /// The consumer with this name.
    Consumer(String),
    /// A key of the tenant.
    Tenant(PolicyKey),
    /// A key of the route with this prefix.
    Route(PathPrefix, PolicyKey),
    /// A key of the content rule at this position.
    Rule(usize, &'static str),
}

fn tenant_policy_keys() -> impl Iterator<Item = PolicyKey> {
    std::iter::once(redirect_host::KEY).chain(tenant_policies().map(|policy| policy.key))
}

/// Reads the gate from the tenant's table and those of its routes and content rules. Returns `None` if the document has none
/// of its keys.
pub(super) fn read(
    reader: &GateReader<'_>,
    tenant: &Table<'_>,
    routes: &[RouteTable<'_>],
    rules: &[RuleTable<'_>],
    plan_headers: &[PlanHeaders],
) -> Option<GateDocument> {
    let written = WrittenTables::of(tenant, routes, rules);
    if written.0.is_empty() && tenant.entry("consumers").is_none() {
        return None;
    }
    let consumers = tenant.or("consumers", Consumers::default(), |_, node| consumers::read(reader, node));
    check_access_is_set(tenant, &consumers);
    let redirect_host = tenant.optional(redirect_host::KEY.name, |_, node| redirect_host::read(reader, node));
    let (general, read) = routes::read(reader, &consumers, tenant, routes, plan_headers);
    let (rules, rules_digest) = content_rules::read(reader, &consumers, rules);
    let below = read.iter().chain(rules.iter().map(|rule| &rule.tables));
    let reserved_headers = reserved_headers(&general, &below);
    let mut rule_claims = access::claim_names(std::iter::once(&general).chain(below));
    rule_claims.extend(consumers.all().iter().filter_map(|consumer| consumer.pin_claim.clone()));
    rule_claims.sort_unstable();
    rule_claims.dedup();
    let gate = Gate {
        reserved_headers,
        rule_claims,
        redirect_host: redirect_host.map(|host| host.value),
        digest: written.digest(|node| reader.canonical(node)),
        consumers,
        general,
        routes: read.into_iter().collect(),
        rules: rules.into_iter().collect(),
        rules_digest,
    };
    route_checks::check(&gate, tenant, routes, &reader.tenant.hosts);
    let text_digest = written.digest(canonical_text);
    cached_addresses::check(&gate, tenant, routes);
    let feeds = reader.take_feeds();
    Some(GateDocument { gate: Arc::new(gate), text_digest, feeds, tables: written.into_digests(reader) })
}

/// Reports a tenant that has consumers, but no `access`. Applications need none, because the scopes of APIs admit them.
fn check_access_is_set(tenant: &Table<'_>, consumers: &Consumers) {
    if !consumers.all().is_empty() && consumers.all().iter().all(Consumer::is_application) {
        return;
    }
    if let (Some(entry), None) = (tenant.entry("consumers"), tenant.entry("access")) {
        let message = "there are consumers, but the tenant has no `access`";
        let help = "write `access = \"consumers\"` or `access = \"anyone\"` before the first table";
        tenant.diagnostics().error_with(entry.location, message, help);
    }
}

/// Returns whether the table of a route has a key of the gate.
pub(super) fn is_in_route(route: &Table<'_>) -> bool {
    POLICIES.iter().any(|policy| route.entry(policy.key.name).is_some())
}

/// All tables of the gate as they are written.
struct WrittenTables<'d>(BTreeMap<TableName, &'d Node>);

impl<'d> WrittenTables<'d> {
    fn of(tenant: &Table<'d>, routes: &[RouteTable<'d>], rules: &[RuleTable<'d>]) -> Self {
        let consumers = tenant.entry("consumers").and_then(|entry| entry.node.as_table()).unwrap_or_default();
        let consumers = consumers.iter().map(|entry| (TableName::Consumer(entry.key.clone()), &entry.node));
        let own = tenant_policy_keys()
            .filter_map(|key| Some((TableName::Tenant(key), &tenant.entry(key.name)?.node)));
        let of_routes = routes.iter().flat_map(|RouteTable { prefix, table }| {
            POLICIES.iter().filter_map(|policy| {
                let node = &table.entry(policy.key.name)?.node;
                Some((TableName::Route(prefix.clone(), policy.key), node))
            })
        });
        let of_rules = rules.iter().enumerate().flat_map(|(position, rule)| {
            content_rules::policies(rule.table).map(move |(key, node)| (TableName::Rule(position, key), node))
        });
        Self(consumers.chain(own).chain(of_routes).chain(of_rules).collect())
    }

    /// Returns the digest of all tables, each encoded by `canonical`.
    fn digest(&self, canonical: impl Fn(&Node) -> Canonical) -> Digest {
        let tables = self.0.iter().map(|(name, node)| name.canonical().list([canonical(node)]));
        Canonical::of("gate/1").list(tables).digest()
    }

    /// Returns the digest of each table, including its files.
    fn into_digests(self, reader: &GateReader<'_>) -> Box<[(TableName, Digest)]> {
        self.0.into_iter().map(|(name, node)| (name, reader.canonical(node).digest())).collect()
    }
}

impl TableName {
    fn canonical(&self) -> Canonical {
        match self {
            Self::Consumer(name) => Canonical::of("consumer").text(name),
            Self::Tenant(key) => Canonical::of("tenant").text(key.name),
            Self::Route(prefix, key) => Canonical::of("route").text(prefix.as_str()).text(key.name),
            Self::Rule(position, key) => Canonical::of("rule").number(*position as u64).text(key),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::document::testing::{AUTHORIZER, CONSUMERS, Example, assert_rejected, gate};

    #[test]
    fn method_overrides_are_reserved_only_if_a_rule_depends_on_the_method() {
        let reserved =
            |access: &str| gate(&format!("{CONSUMERS}access = {access}")).reserved_headers.join(" ");
        assert_eq!(reserved("'consumers'"), "");
        assert_eq!(
            reserved("{ GET = 'anyone', '*' = 'consumers' }"),
            "x-http-method x-http-method-override x-method-override"
        );
    }

    #[test]
    fn path_overrides_are_reserved_only_if_a_route_is_guarded() {
        let reserved = |keys: &str| gate(keys).reserved_headers.join(" ");
        assert_eq!(reserved("networks.deny = ['::1']"), "");
        assert_eq!(reserved("route = [{ path_prefix = '/a', compression = true }]"), "");
        assert_eq!(
            reserved("route = [{ path_prefix = '/a', networks.deny = ['::1'] }]"),
            "x-original-url x-rewrite-url"
        );
    }

    #[test]
    fn headers_of_the_authorizer_of_one_route_are_reserved_on_all() {
        let ask = "ask = { pool = 'auth', path = '/', headers = ['X-User', 'Cookie'] }";
        let gate = gate(&format!("{AUTHORIZER}route = [{{ path_prefix = '/a', {ask} }}]"));
        assert_eq!(gate.reserved_headers.join(" "), "x-original-url x-rewrite-url x-user");
    }

    #[test]
    fn main_host_is_normalized_and_no_wildcard() {
        assert_eq!(gate("redirect_host = 'A.Example.'").redirect_host.as_deref(), Some("a.example"));
        assert_rejected("redirect_host = '*.example'", "no `[[match]]` claims exactly");
    }

    #[test]
    fn digest_depends_on_the_place_of_a_table_but_not_on_the_order_of_routes() {
        let routes =
            |first: &str, second: &str| gate(&format!("route = [{{ {first} }}, {{ {second} }}]")).digest;
        let [a, b] = ["path_prefix = '/a', compression = true", "path_prefix = '/b', cors = false"];
        assert_eq!(routes(a, b), routes(b, a));
        assert_ne!(routes(a, b), routes(&a.replace("/a", "/b"), &b.replace("/b", "/a")));
        assert_ne!(gate("cors = false").digest, gate("ask = false").digest);
    }

    #[test]
    fn digest_is_the_same_for_integers_that_helm_writes_as_floats() {
        assert_eq!(gate("respond.status = 503").digest, gate("respond.status = 5.03e+02").digest);
    }

    #[test]
    fn document_lists_each_of_its_files_once() {
        let keys = "error_pages = { 404 = 'b.html', 5xx = 'file:b.html' }\nnetworks.deny = ['file:a.txt']";
        let loaded =
            Example::new(keys).file("a.txt", "::1").file("b.html", "b").file("unused.txt", "").loaded();
        assert_eq!(loaded.documents.tenants[0].gate_files(), ["a.txt", "b.html"].map(Box::from));
    }
}
