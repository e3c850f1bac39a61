//! Checks that a change of any main setting of fleets, tenants and pools is reported.

use std::collections::BTreeSet;

use graticule_node_reader::shape::Shape;

use super::*;
use crate::document::{fleet_shape, tenant_shape};
use crate::rules::POLICIES;

const PAGE: &str = include_str!("../../../../../../../docs/reference/pools.md");

/// The paths of the tables in `fleet.toml` whose keys need a case.
const FLEET_TABLES: &[&str] = &["", "regions", "signers", "dns", "detours"];

/// The tables of a tenant whose keys need a case, each with its section in [`CASES`] and its path.
const TENANT_TABLES: &[(&str, &str)] = &[
    ("tenants/*.toml", ""),
    ("Matching requests", "match"),
    ("Residency", "residency"),
    ("Residency by client country", "residency.client"),
    ("Residency by path", "route"),
    ("Routing rules", "content"),
    ("Primary region", "primary"),
    ("Developer portal", "portal"),
    ("Sign-in to the portal", "portal.sign_in"),
    ("Other settings", "limits"),
];

/// The keys of those tables that have no case here, by section. Request policies need none either.
#[rustfmt::skip]
const WITHOUT_CASE: &[(&str, &[&str])] = &[
    ("fleet.toml", &["plans", "pools", "readmit"]),
    ("tenants/*.toml", &[
        "acme", "billing_change", "consumers", "domains", "forward_http", "listener", "metadata", "mode", "owner",
        "plan", "portal_epoch", "proofs", "redirect_host", "suspended", "top_ups", "unconfirmed_max", "values",
        "weight", "within_plan",
    ]),
    ("Matching requests", &["api_key", "claim", "port"]),
    ("Sign-in to the portal", &["callback_host", "readmit"]),
];

/// Returns the section and name of every key in [`FLEET_TABLES`] and [`TENANT_TABLES`].
fn declared_keys() -> BTreeSet<(&'static str, &'static str)> {
    let fleet = FLEET_TABLES.iter().map(|&path| ("fleet.toml", table_at(fleet_shape(), path)));
    let tenant = TENANT_TABLES.iter().map(|&(section, path)| (section, table_at(tenant_shape(), path)));
    let mut found = BTreeSet::new();
    for (section, table) in fleet.chain(tenant) {
        found.extend(table.keys.iter().map(|key| (section, key.name)));
    }
    found
}

/// Returns the table at a dotted path, which leaves out the indices of lists and the names of members.
fn table_at(document: Shape, path: &str) -> Shape {
    path.split_terminator('.').fold(document, |outer, name| {
        let mut shape = outer.of_key(name).unwrap();
        let inner = shape.item.take().or_else(|| shape.member.take());
        inner.map_or(shape, |inner| *inner)
    })
}

fn needs_case(section: &str, key: &str) -> bool {
    let is_policy = POLICIES.iter().any(|policy| policy.declared.name == key);
    let may_have_policies = matches!(section, "tenants/*.toml" | "Residency by path" | "Routing rules");
    let is_listed = WITHOUT_CASE.iter().any(|&(listed, keys)| listed == section && keys.contains(&key));
    !(is_listed || (is_policy && may_have_policies))
}

/// Returns the section and name of every documented key of a pool.
fn documented_keys() -> BTreeSet<(&'static str, &'static str)> {
    let mut section = "";
    let mut is_table_of_keys = false;
    let mut found = BTreeSet::new();
    for line in PAGE.lines() {
        // An example begins with a comment that names its file.
        if line.starts_with('#') && !line.starts_with("# tenants/") {
            section = line.trim_matches(['#', ' ']);
        }
        let first = line.trim_start_matches("| ").split(" |").next().unwrap_or_default();
        is_table_of_keys = line.starts_with('|') && (is_table_of_keys || first == "key");
        if is_table_of_keys && first.starts_with('`') {
            found.extend(first.split(", ").map(|key| (section, key.trim_matches('`'))));
        }
    }
    found
}

/// A key, a text in the documents below and its replacement, and the resulting changes.
struct Case(&'static str, &'static str, &'static str, &'static [&'static str]);

#[test]
fn change_of_every_documented_setting_is_reported() {
    let fleet = format!("{FLEET}{SIGNERS}{PROVIDER}{SHARED_POOL}{DNS}");
    let before = documents(&fleet, &[Source::new("acme.toml", ACME)]);
    let mut odd = Vec::new();
    for (section, Case(key, old, new, expected)) in cases() {
        let [fleet, acme] = [&fleet, ACME].map(|text| text.replacen(old, new, 1));
        let after = documents(&fleet, &[Source::new("acme.toml", acme)]);
        assert_ne!(before.policy.digest, after.policy.digest, "{section}: {key}");
        let found = described(&before, &after);
        let found: Vec<String> = found.iter().map(|text| text.replacen("tenant acme: ", "", 1)).collect();
        if found != *expected {
            odd.push(format!("{section}: {key}: {found:#?}"));
        }
    }
    assert!(odd.is_empty(), "{}", odd.join("\n"));
}

#[test]
fn every_key_has_a_case() {
    let cases: BTreeSet<_> = cases().map(|(section, case)| (section, case.0)).collect();
    let mut keys = declared_keys();
    keys.retain(|&(section, key)| cases.contains(&(section, key)) || needs_case(section, key));
    keys.extend(documented_keys());
    assert_eq!(cases, keys);
}

/// Returns all cases with the section of their key.
fn cases() -> impl Iterator<Item = (&'static str, &'static Case)> {
    CASES.iter().flat_map(|(section, cases)| cases.iter().map(move |case| (*section, case)))
}

const PROVIDER: &str =
    "[providers.p]\napi = 'openai'\nurl = 'http://p.example'\ncountries = ['country:JP']\n";

const SHARED_POOL: &str = "[pools.spare.de]\nbackends=['192.0.2.77:81']\n";

const SIGN_IN_CHANGED: &[&str] = &["+ portal.sign_in changed"];

const DNS: &str = "[dns]\nzone = 'edge.net'\nname_servers = ['ns1.net']";

const SIGNERS: &str = r#"
[signers]
ann = { key = "ed25519:0000000000000000000000000000000000000000000000000000000000000000", tenants = ["acme"], backend_networks = ["10.0.0.0/8"], retired = false }
"#;

const ACME: &str = r#"
version = 1
id = "acme"
limits = { body_bytes_max = 1000, request_timeout = "30s" }
record = { address = "network" }
primary = { region = 'de' }
[[match]]
host = "acme.example"
[[match]]
hosts = ["a.example", "b.example"]
path_prefix = "/shop"
header = { name = "x-tenant", value = "acme" }
[residency]
allow = ["country:DE"]
deny = ["country:GB"]
fallback = [["set:EU"]]
home = "de"
unknown = "refuse"
receive = "any"
[[residency.client]]
when = ["country:US"]
allow = ["country:US", "country:CH"]
deny = ["country:CH"]
fallback = [["country:FR"]]
[[route]]
path_prefix = "/near"
residency = { allow = ["country:CH"] }
[[content]]
path_prefix = "/api"
methods = ["GET"]
header = { name = "x-beta", value = "1" }
query = { name = "v", value = "2" }
pool = "canary"
[[content]]
path_prefix = "/part"
split = { default = 9, canary = 1 }
[[content]]
path = "/.well-known/acme-challenge/a"
methods = ["GET"]
pool = "default"
[named_pools.canary.de]
backends = ["10.0.1.1:80"]
[pools.de]
backends = ["10.0.0.1:80", { address = "10.0.0.2:80", weight = 2 }]
balance = "weighted"
protocol = "http1"
tls = { name = "b.example", ca = "ca/b.pem" }
connect_timeout = "2s"
response_timeout = "20s"
idle_timeout = "7s"
header_case = "lower"
buffer_body_bytes_max = 1024
check = { path = "/healthz", host = "h.example", interval = "4s", timeout = "3s", fall = 4, rise = 5 }
ejection = { failures = 6, base = "10s", max = "20s", panic_percent = 30 }
slow_start = "6s"
limits = { requests_max = 10, connecting_max = 11 }
retry = { retries_max = 3, backoff = "30ms" }
[pools.fr]
backends = ["consul:api"]
balance = "maglev"
hash = "address"
check = { kind = "grpc", service = "a.B" }
[portal]
host = "dev.test"
sign_in = { issuer = "https://login.test", client_id = "dev" }
"#;

#[rustfmt::skip]
const CASES: &[(&str, &[Case])] = &[
    ("fleet.toml", &[
        Case("version", "version = 3", "version = 4", &[]),
        Case("mesh", "\"test\"", "\"prod\"", &["+ fleet: mesh prod instead of test"]),
        Case("regions", "[regions]", "[regions]\njp = { country = \"JP\", latitude = 35, longitude = 139 }",
            &["+ fleet: region jp added"]),
        Case("sets", "[sets]", "[sets]\nFAR = [\"JP\"]", &["fleet: set FAR added"]),
        Case("revoked", "\"eu-1\"", "\"eu-2\"",
            &["+ fleet: node eu-1 no longer revoked", "- fleet: node eu-2 revoked"]),
        Case("providers", "p.example", "q.example", &["+ fleet: provider p: url http://q.example instead of http://p.example"]),
        Case("dns", DNS, "", &["fleet: dns removed"]),
        Case("zone", "edge.net", "geo.net", &["fleet: dns.zone geo.net instead of edge.net"]),
        Case("name_servers", "ns1.net", "ns2.net", &["fleet: dns.name_servers ns2.net instead of ns1.net"]),
        Case("detours", "version = 3", "version = 3\ndetours = { mbit_max = 9 }", &["fleet: detours.mbit_max 9 instead of 1000"]),
        Case("enabled", "version = 3", "version = 3\ndetours.enabled = false", &["fleet: detours.enabled false instead of true"]),
        Case("exclude_regions", "version = 3", "version = 3\ndetours.exclude_regions = ['de']", &["fleet: detours.exclude_regions de added"]),
        Case("mbit_max", "version = 3", "version = 3\ndetours.mbit_max = 50", &["fleet: detours.mbit_max 50 instead of 1000"]),
        Case("feeds", "version = 3", "version = 3\nfeeds.drop.url = 'https://a.example/drop'", &["fleet: feed drop added"]),
        Case("removals_max", "version = 3", "version = 3\nremovals_max = 5", &["fleet: removals_max 5 added"]),
        Case("signers", "[signers]", "[signers]\nbob = { key = \"ed25519:1100000000000000000000000000000000000000000000000000000000000000\" }",
            &["fleet: signer bob added"]),
        Case("key", "ed25519:00", "ed25519:11",
            &["fleet: signer ann: key ed25519:1100000000000000000000000000000000000000000000000000000000000000 instead of ed25519:0000000000000000000000000000000000000000000000000000000000000000"]),
        Case("tenants", "tenants = [\"acme\"]", "tenants = [\"beta\"]",
            &["fleet: signer ann: tenant acme removed", "fleet: signer ann: tenant beta added"]),
        Case("backend_networks", "backend_networks = [\"10.0.0.0/8\"]", "backend_networks = [\"10.1.0.0/16\"]",
            &["- fleet: signer ann: backend_networks [10.1.0.0/16] instead of [10.0.0.0/8]"]),
        Case("backend_networks", "backend_networks = [\"10.0.0.0/8\"], ", "",
            &["+ fleet: signer ann: backend_networks unset instead of [10.0.0.0/8]"]),
        Case("backends", "retired = false", "backends = ['consul:a*']",
            &["fleet: signer ann: backend consul:a* added", "fleet: signer ann: limit to backends added"]),
        Case("files", "retired = false", "files = ['ca/']", &["fleet: signer ann: file ca/ added"]),
        Case("may_claim", "retired = false", "may_claim = ['ports']", &["fleet: signer ann: claim of ports added"]),
        Case("may_route", "retired = false", "plans = [], backends = [], may_route = true",
            &["fleet: signer ann: limits to backends, to plans added", "fleet: signer ann: right to route added"]),
        Case("retired", "retired = false", "retired = true",
            &["fleet: signer ann: retired true instead of false"]),
        Case("country", "country = \"GB\"", "country = \"IE\"",
            &["+ fleet: region gb: country IE instead of GB"]),
        Case("latitude", "51.5", "52", &["fleet: region gb: latitude 52 instead of 51.5"]),
        Case("longitude", "-0.1", "1", &["fleet: region gb: longitude 1 instead of -0.1"]),
        Case("labels", "[\"sovereign\"]", "[\"home\"]",
            &["fleet: region de: label home added", "fleet: region de: label sovereign removed"]),
    ]),
    ("tenants/*.toml", &[
        Case("version", "version = 1", "version = 2", &[]),
        Case("id", "id = \"acme\"", "id = \"zeta\"",
            &["- removed", "+ tenant zeta: added", "tenant zeta: takes over requests of tenant acme"]),
        Case("match", "[[match]]", "[[match]]\npath_prefix = \"/x\"\n[[match]]", &["path /x added"]),
        Case("residency", "home = \"de\"", "", &["residency written differently, with the same effect"]),
        Case("route", "\"/near\"", "\"/far\"", &[
            "+ path /far: ch allowed",
            "+ path /near: de allowed for clients from other countries",
            "+ path /near: fr allowed in fallback tier 1",
            "+ path /near: us allowed for clients from US",
            "- path /near: ch no longer allowed",
            "- path /far: de, fr, us no longer allowed",
            "route /far added",
            "route /near removed",
        ]),
        Case("pools", "[pools.fr]", "[pools.us]", &["pool in us added", "pool in fr removed"]),
        Case("models", "record = {", "models.chat.targets = ['p/large']\nrecord = {", &["model chat added"]),
        Case("named_pools", "[named_pools.canary.de]",
            "[named_pools.canary.us]\nbackends = [\"a:1\"]\n[named_pools.canary.de]",
            &["pool canary in us added"]),
        Case("content", "[[content]]", "[[content]]\nmethods = [\"PUT\"]\npool = \"canary\"\n[[content]]",
            &["rule for PUT any path added"]),
        Case("expose_region", "limits", "expose_region = false\nlimits",
            &["expose_region false instead of true"]),
        Case("budgets", "limits", "budgets.all.rate = '5/s'\nlimits",
            &["- budget all added with 5/s, burst 5"]),
        Case("idempotency_keys", "limits", "idempotency_keys = true\nlimits",
            &["idempotency_keys true instead of false"]),
        Case("spill", "limits", "spill = false\nlimits",
            &["spill false instead of the default"]),
        Case("pins", "primary = {", "pins.eu = ['set:EU']\n#", &["pin eu added", "primary removed"]),
        Case("primary", "primary = {", "#", &["primary removed"]),
        Case("informational", "limits", "informational = true\nlimits",
            &["informational true instead of false"]),
        Case("redirect_http", "limits", "redirect_http = true\nlimits",
            &["redirect_http true instead of by certificate"]),
        Case("limits", "limits = { body_bytes_max = 1000, request_timeout = \"30s\" }", "",
            &["limits.body_bytes_max, request_timeout removed"]),
        Case("portal", "[portal]\nhost = \"dev.test\"\nsign_in", "#", &["host dev.test of the portal removed", "- portal removed"]),
        Case("record", "\"network\"", "\"full\"", &["+ record.address full instead of network"]),
    ]),
    ("Matching requests", &[
        Case("host", "acme.example", "*.acme.example",
            &["host *.acme.example added", "host acme.example removed"]),
        Case("hosts", "\"a.example\", ", "", &["host a.example/shop with x-tenant: acme removed"]),
        Case("path_prefix", "\"/shop\"", "\"/\"", &[
            "hosts a.example with x-tenant: acme, b.example with x-tenant: acme added",
            "hosts a.example/shop with x-tenant: acme, b.example/shop with x-tenant: acme removed",
        ]),
        Case("header", "value = \"acme\"", "value = \"other\"", &[
            "hosts a.example/shop with x-tenant: other, b.example/shop with x-tenant: other added",
            "hosts a.example/shop with x-tenant: acme, b.example/shop with x-tenant: acme removed",
        ]),
    ]),
    ("Residency", &[
        Case("allow", "allow = [\"country:DE\"]", "allow = [\"set:NEAR\", \"country:DE\"]",
            &["+ ch allowed for clients from other countries"]),
        Case("deny", "[\"country:GB\"]", "[\"country:FR\"]", &["- fr no longer allowed"]),
        Case("fallback", "[[\"set:EU\"]]", "[[\"country:US\"], [\"set:EU\"]]", &[
            "+ us allowed in fallback tier 1 for clients from other countries",
            "fr now in fallback tier 2 for clients from other countries",
        ]),
        Case("home", "home = \"de\"", "home = \"fr\"",
            &["residency written differently, with the same effect"]),
        Case("unknown", "\"refuse\"", "\"home\"", &["+ de allowed for clients from unknown countries"]),
        Case("receive", "receive = \"any\"", "receive = \"allowed\"", &["- receive allowed instead of any"]),
        Case("client", "[[residency.client]]",
            "[[residency.client]]\nwhen = [\"country:JP\"]\nallow = []\n[[residency.client]]",
            &["- de, fr no longer allowed for clients from JP"]),
    ]),
    ("Residency by client country", &[
        Case("when", "when = [\"country:US\"]", "when = [\"country:US\", \"country:JP\"]",
            &["+ us allowed for clients from JP", "- de no longer allowed for clients from JP"]),
        Case("allow", "[\"country:US\", \"country:CH\"]", "[\"country:CH\"]", &["- us no longer allowed"]),
        Case("deny", "deny = [\"country:CH\"]", "", &["+ ch allowed for clients from US"]),
        Case("fallback", "fallback = [[\"country:FR\"]]", "",
            &["- fr no longer allowed for clients from US"]),
    ]),
    ("Residency by path", &[
        Case("path_prefix", "\"/near\"", "\"/near/by\"", &[
            "+ path /near: de allowed for clients from other countries",
            "+ path /near: fr allowed in fallback tier 1",
            "+ path /near: us allowed for clients from US",
            "- path /near: ch no longer allowed",
            "route /near/by added",
            "route /near removed",
        ]),
        Case("residency", "{ allow = [\"country:CH\"] }", "{ allow = [\"country:FR\"] }",
            &["+ path /near: fr allowed", "- path /near: ch no longer allowed"]),
    ]),
    ("Pools", &[
        Case("backends", "\"10.0.0.1:80\"", "\"10.0.0.7:80\"",
            &["pool in de: backend 10.0.0.1:80 removed", "pool in de: backend 10.0.0.7:80 added"]),
        Case("balance", "\"weighted\"", "\"least-requests\"",
            &["pool in de: balance least-requests instead of weighted"]),
        Case("hash", "\"address\"", "\"cookie:id\"", &["pool in fr: hash cookie:id instead of address"]),
        Case("protocol", "http1", "http2", &["pool in de: protocol http2 instead of http1"]),
        Case("tls", "tls = { name = \"b.example\", ca = \"ca/b.pem\" }", "", &["pool in de: tls removed"]),
        Case("connect_timeout", "\"2s\"", "\"1m\"", &["pool in de: connect_timeout 1m instead of 2s"]),
        Case("header_case", "\"lower\"", "\"preserve\"", &["pool in de: header_case preserve added"]),
        Case("buffer_body_bytes_max", "1024", "2048", &["pool in de: buffer_body_bytes_max 2048 instead of 1024"]),
        Case("response_timeout", "\"20s\"", "\"90s\"", &["pool in de: response_timeout 90s instead of 20s"]),
        Case("idle_timeout", "\"7s\"", "\"0s\"", &["pool in de: idle_timeout 0s instead of 7s"]),
        Case("check", "check = { kind = \"grpc\", service = \"a.B\" }", "", &["pool in fr: check removed"]),
        Case("ejection", "hash =", "ejection = false\nhash =", &["pool in fr: ejection removed"]),
        Case("wait_for_backends", "hash =", "wait_for_backends = '9s'\nhash =", &["pool in fr: wait_for_backends 9s added"]),
        Case("expose_host", "slow_start", "expose_host = true\nslow_start", &["pool in de: expose_host true added"]),
        Case("host", "slow_start", "host = 'f.example'\nslow_start", &["pool in de: host f.example added"]),
        Case("secret_headers", "hash =", "secret_headers.x-key = 'k'\nhash =", &["pool in fr: secret header x-key k added"]),
        Case("forwarded_headers", "hash =", "forwarded_headers = true\nhash =", &["pool in fr: forwarded_headers true added"]),
        Case("session_header", "hash =", "session_header = 'X-Id'\nhash =", &["pool in fr: session_header x-id added"]),
        Case("upgrade_timeout", "hash =", "upgrade_timeout = '1h'\nhash =", &["pool in fr: upgrade_timeout 1h added"]),
        Case("affinity_cookie", "hash = \"address\"", "hash = 'cookie:id'\naffinity_cookie = true",
            &["pool in fr: affinity_cookie id; Path=/; HttpOnly added", "pool in fr: hash cookie:id instead of address"]),
        Case("slow_start", "slow_start = \"6s\"", "", &["pool in de: slow_start removed"]),
        Case("limits", "limits = { requests_max = 10, connecting_max = 11 }", "", &[
            "pool in de: limits.connecting_max 256 instead of 11",
            "pool in de: limits.requests_max unlimited instead of 10",
        ]),
        Case("retry", "retry = { retries_max = 3, backoff = \"30ms\" }", "", &[
            "pool in de: retry.backoff 25ms instead of 30ms",
            "pool in de: retry.retries_max 2 instead of 3",
        ]),
    ]),
    ("TLS to backends", &[
        Case("name", "\"b.example\", ca", "\"c.example\", ca",
            &["pool in de: tls.name c.example instead of b.example"]),
        Case("ca", ", ca = \"ca/b.pem\"", "", &["pool in de: tls.ca removed"]),
        Case("verify", "ca = \"ca/b.pem\"", "verify = false", &["+ pool in de: tls.verify false added", "pool in de: tls.ca removed"]),
        Case("client_certificate", ", ca = ", ", client_certificate = \"gateway\", ca = ",
            &["pool in de: tls.client_certificate gateway added"]),
    ]),
    ("Health checks", &[
        Case("kind", "kind = \"grpc\", service = \"a.B\"", "kind = \"tcp\"",
            &["pool in fr: check.kind tcp instead of grpc", "pool in fr: check.service removed"]),
        Case("path", "/healthz", "/ready", &["pool in de: check.path /ready instead of /healthz"]),
        Case("host", "h.example", "i.example", &["pool in de: check.host i.example instead of h.example"]),
        Case("service", "a.B", "a.C", &["pool in fr: check.service a.C instead of a.B"]),
        Case("interval", "\"4s\"", "\"5s\"", &["pool in de: check.interval 5s instead of 4s"]),
        Case("timeout", "timeout = \"3s\"", "timeout = \"500ms\"",
            &["pool in de: check.timeout 500ms instead of 3s"]),
        Case("fall", "fall = 4", "fall = 1", &["pool in de: check.fall 1 instead of 4"]),
        Case("rise", "rise = 5", "rise = 1", &["pool in de: check.rise 1 instead of 5"]),
    ]),
    ("Ejection", &[
        Case("failures", "failures = 6", "failures = 1", &["pool in de: ejection.failures 1 instead of 6"]),
        Case("base", "base = \"10s\"", "base = \"1s\"", &["pool in de: ejection.base 1s instead of 10s"]),
        Case("max", "max = \"20s\"", "max = \"1h\"", &["pool in de: ejection.max 1h instead of 20s"]),
        Case("panic_percent", "= 30 }", "= 0 }", &["pool in de: ejection.panic_percent 0 instead of 30"]),
    ]),
    ("Pool limits", &[
        Case("requests_max", "requests_max = 10", "requests_max = 9",
            &["pool in de: limits.requests_max 9 instead of 10"]),
        Case("connecting_max", "connecting_max = 11", "connecting_max = 9",
            &["pool in de: limits.connecting_max 9 instead of 11"]),
    ]),
    ("Retries", &[
        Case("retries_max", "retries_max = 3", "retries_max = 0",
            &["pool in de: retry.retries_max 0 instead of 3"]),
        Case("backoff", "\"30ms\"", "\"50ms\"", &["pool in de: retry.backoff 50ms instead of 30ms"]),
    ]),
    ("Routing rules", &[
        Case("path_prefix", "\"/part\"", "\"/all\"", &["rule for /all added", "rule for /part removed"]),
        Case("path", "path_prefix = \"/part\"", "path = '/part'", &["rule for exactly /part added", "rule for /part removed"]),
        Case("path_regex", "\"/part\"", "'/part'\npath_regex = 'a$'",
            &["rule for /part matching `a$` added", "rule for /part removed"]),
        Case("scheme", "\"/part\"", "'/part'\nscheme = 'http'", &["rule for /part over http added", "rule for /part removed"]),
        Case("host_labels", "\"/part\"", "'/part'\nhost_labels = 3",
            &["rule for /part at hosts of 3 labels added", "rule for /part removed"]),
        Case("name", "\"/part\"", "'/part'\nname = 'a'", &["rule for /part: name a added"]),
        Case("primary", "\"/part\"", "'/part'\nprimary = true", &["rule for /part: primary true added"]),
        Case("labels", "\"/part\"", "'/part'\nlabels.route = 'a'", &["rule for /part: labels added"]),
        Case("acme_challenge", "challenge/a\"", "challenge/a\"\nacme_challenge = true",
            &["~ rule for GET exactly /.well-known/acme-challenge/a: acme_challenge added"]),
        Case("waf", "\"/part\"", "'/part'\nwaf = true", &["- rule for /part: waf added"]),
        Case("fail", "\"/part\"", "'/part'\nfail.weight = 1", &["rule for /part: fail added"]),
        Case("methods", "[\"GET\"]", "[\"PUT\", \"GET\"]", &[
            "rule for GET,PUT /api?v=2 with x-beta: 1 added",
            "rule for GET /api?v=2 with x-beta: 1 removed",
        ]),
        Case("header", "value = \"1\"", "value = \"2\"",
            &["rule for GET /api?v=2 with x-beta: 2 added", "rule for GET /api?v=2 with x-beta: 1 removed"]),
        Case("query", "name = \"v\"", "name = \"w\"",
            &["rule for GET /api?w=2 with x-beta: 1 added", "rule for GET /api?v=2 with x-beta: 1 removed"]),
        Case("cookie", "\"/part\"", "\"/part\"\ncookie = { name = \"c\", value = \"1\" }",
            &["rule for /part with cookie c=1 added", "rule for /part removed"]),
        Case("pool", "pool = \"canary\"", "pool = \"default\"",
            &["rule for GET /api?v=2 with x-beta: 1: pool default instead of canary"]),
        Case("split", "canary = 1 }", "canary = 2 }",
            &["rule for /part: pool canary = 2, default = 9 instead of canary = 1, default = 9"]),
    ]),
    ("Primary region", &[
        Case("region", "region = 'de'", "region = 'fr'", &["primary.region fr instead of de"]),
        Case("pool", "region = 'de'", "region = 'de', pool = 'canary'", &["primary.pool canary instead of default"]),
        Case("cells", "region = 'de'", "region = 'de', cells = ['spare']", &["primary.cell spare added"]),
        Case("requests", "region = 'de'", "region = 'de', requests = 'all'", &["primary.requests all instead of writes"]),
        Case("read_after_write", "region = 'de'", "region = 'de', read_after_write = '9s'",
            &["primary.read_after_write 9s instead of 5s"]),
    ]),
    ("Developer portal", &[
        Case("host", "dev.test", "docs.test", &["host docs.test of the portal added", "host dev.test of the portal removed"]),
        Case("approval", "[portal]", "[portal]\napproval = 'automatic'", &["+ portal.approval automatic instead of admin"]),
        Case("calls", "[portal]", "[portal]\ncalls = '8d'", &["+ portal.calls 192h instead of 168h"]),
        Case("calls", "[portal]", "[portal]\ncalls = false", &["- portal.calls false instead of 168h"]),
        Case("public_reference", "[portal]", "[portal]\npublic_reference = true", &["+ portal.public_reference true instead of false"]),
        Case("title", "[portal]", "[portal]\ntitle = 'Acme'", &["portal.title Acme added"]),
        Case("logo", "[portal]", "[portal]\nlogo = 'logo.png'", &["portal.logo changed"]),
        Case("colour", "[portal]", "[portal]\ncolour = '#0B6BCB'", &["portal.colour #0b6bcb added"]),
        Case("sign_in", "sign_in =", "#", &["- portal.sign_in removed"]),
    ]),
    ("Sign-in to the portal", &[
        Case("issuer", "login.test", "other.test", SIGN_IN_CHANGED),
        Case("client_id", "\"dev\"", "'other'", SIGN_IN_CHANGED),
        Case("secret", "client_id", "secret = 'oidc', client_id", SIGN_IN_CHANGED),
        Case("issuer_ca", "client_id", "issuer_ca = 'ca.pem', client_id", SIGN_IN_CHANGED),
        Case("scopes", "client_id", "scopes = ['groups'], client_id", SIGN_IN_CHANGED),
        Case("claims", "client_id", "claims.org = 'a', client_id", SIGN_IN_CHANGED),
        Case("admins", "client_id", "admins.claims.role = 'a', client_id", SIGN_IN_CHANGED),
        Case("all_tenants", "client_id", "all_tenants = true, client_id", SIGN_IN_CHANGED),
        Case("teams_claim", "client_id", "teams_claim = 'groups', client_id", SIGN_IN_CHANGED),
        Case("teams", "client_id", "teams_claim = 'groups', teams = ['a'], client_id", SIGN_IN_CHANGED),
        Case("parameters", "client_id", "parameters.organization = 'a', client_id", SIGN_IN_CHANGED),
    ]),
    ("Other settings", &[
        Case("body_bytes_max", "1000", "2000", &["limits.body_bytes_max 2000 instead of 1000"]),
        Case("request_timeout", "\"30s\" }\nrecord", "\"1m\" }\nrecord",
            &["limits.request_timeout 1m instead of 30s"]),
    ]),
];
