//! A small fleet and tenants in it, for tests.

#![expect(clippy::unwrap_used, reason = "for the tests of this and other crates")]

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use graticule_node_http::headers::Headers;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;

use super::{DocumentCache, FleetDocument, LoadedDocuments, check_fleet, load, load_cached, load_with_files};
use crate::policy::{ApiKeyDigest, Digest, Gate};

/// Regions of five countries; two of them in `set:EU`, one labelled.
pub const FLEET: &str = r#"
version = 3
mesh = "test"
revoked = ["eu-1"]
[regions]
ch = { country = "CH", latitude = 47.4, longitude = 8.5 }
de = { country = "DE", latitude = 50.1, longitude = 8.7, labels = ["sovereign"] }
fr = { country = "FR", latitude = 48.9, longitude = 2.4 }
gb = { country = "GB", latitude = 51.5, longitude = -0.1 }
us = { country = "US", latitude = 39.0, longitude = -77.5 }
[sets]
EU = ["DE", "FR"]
NEAR = ["CH", "GB"]
"#;

/// Returns a tenant's document with the host `<id>.example`, the rules `residency`, and a pool in every
/// region.
pub fn tenant(id: &str, residency: &str) -> Source {
    tenant_known_by(id, &format!("host = \"{id}.example\""), residency)
}

/// Returns a tenant's document with the match `recognised`, the rules `residency`, and a pool in every
/// region.
pub fn tenant_known_by(id: &str, recognised: &str, residency: &str) -> Source {
    let pools =
        ["ch", "de", "fr", "gb", "us"].map(|region| format!("{region} = {{ backends = [\"10.0.0.1:80\"] }}"));
    let text = format!(
        "version = 1\nid = \"{id}\"\n[[match]]\n{recognised}\n[residency]\n{residency}\n[pools]\n{}\n",
        pools.join("\n")
    );
    Source::new(format!("tenants/{id}.toml"), text)
}

pub fn fleet_source() -> Source {
    Source::new("fleet.toml", FLEET)
}

pub fn fleet() -> Arc<FleetDocument> {
    check_fleet(&fleet_source()).0.unwrap()
}

/// Loads the tenants' documents in the test fleet.
pub fn loaded(tenants: &[Source]) -> LoadedDocuments {
    load(&fleet_source(), tenants).unwrap_or_else(|found| panic!("{}", shown(&found)))
}

/// Loads a plan with the keys `plan`, and its tenant `a` with the keys `own`, as a node with copied files does.
pub fn copied_with_plan(plan: &str, own: &str) -> LoadedDocuments {
    let base = "match = [{ host = '{id}.example' }]\npools.de.backends = ['10.0.0.1:80']";
    let sources = [
        Source::new("plans/pro.toml", format!("{base}\n{plan}")),
        Source::new("tenants/a.toml", format!("version = 1\nid = 'a'\nplan = 'pro'\n{own}")),
    ];
    let loaded = load_cached(&fleet_source(), &sources, &mut DocumentCache::new(true));
    loaded.unwrap_or_else(|found| panic!("{}", shown(&found)))
}

/// Returns the errors of the tenants' documents in the test fleet.
pub fn errors(tenants: &[Source]) -> String {
    shown(&load(&fleet_source(), tenants).expect_err("an error"))
}

/// Formats diagnostics as an operator sees them.
pub fn shown(diagnostics: &[Diagnostic]) -> String {
    diagnostics.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// Returns a tenant's document whose first line has the inline table `budgets`.
pub fn tenant_with_budgets(id: &str, budgets: &str) -> Source {
    let mut source = tenant(id, "allow = [\"any\"]");
    source.text = format!("budgets = {{ {budgets} }}\n{}", String::from_utf8_lossy(&source.text)).into();
    source
}

/// Returns a policy whose only tenant has these budgets.
pub fn policy_with_budgets(budgets: &str) -> crate::policy::Policy {
    loaded(&[tenant_with_budgets("a", budgets)]).policy
}

/// Providers for the test fleet. Only the tenant `b` may use `private`.
pub const PROVIDERS: &str = "
de = { api = 'openai', url = 'https://de.example/v1', countries = ['country:DE'], labels = ['sovereign'] }
eu = { api = 'anthropic', url = 'https://eu.example', countries = ['set:EU'], key = 'eu' }
private = { api = 'openai', url = 'http://10.0.0.3:8000/v1/', countries = ['country:DE'], tenants = ['b'] }
us = { api = 'openai', url = 'https://us.example/v1', countries = ['country:US'], labels = ['no-retention'] }
world = { api = 'openai', url = 'https://world.example/v1', countries = ['any'] }";

/// Loads the test fleet with `providers`, and a tenant `a` that has only a host and `keys`.
pub fn load_models(providers: &str, keys: &str) -> Result<LoadedDocuments, Vec<Diagnostic>> {
    let fleet = Source::new("fleet.toml", format!("{FLEET}\n[providers]\n{providers}"));
    let tenant = format!("version = 1\nid = 'a'\nmatch = [{{ host = 'a.example' }}]\n{keys}");
    load(&fleet, &[Source::new("tenants/a.toml", tenant)])
}

/// The consumers `app`, with the API key `app-key`, and `staff`, with tokens.
pub const CONSUMERS: &str = "consumers.app.keys = ['$app-key']
consumers.staff = { issuer = 'https://login.example', audience = ['api'] }\n";

/// The pools `auth` for an external authorizer, in all regions of the test fleet.
pub const AUTHORIZER: &str = "named_pools.auth.ch.backends = ['10.0.0.2:80']
named_pools.auth.de.backends = ['10.0.0.2:80']
named_pools.auth.fr.backends = ['10.0.0.2:80']
named_pools.auth.gb.backends = ['10.0.0.2:80']
named_pools.auth.us.backends = ['10.0.0.2:80']\n";

/// The document of tenant `a` with further keys, and the files that it names.
pub struct Example {
    source: Source,
    files: BTreeMap<String, Bytes>,
}

impl Example {
    /// Creates a document that begins with `keys`, in which `$app-key` stands for the digest of that key.
    pub fn new(keys: &str) -> Self {
        let mut source = tenant("a", "allow = [\"any\"]");
        let keys = keys.replace("$app-key", &key_digest("app-key"));
        source.text = format!("{keys}\n{}", String::from_utf8_lossy(&source.text)).into();
        Self { source, files: BTreeMap::new() }
    }

    pub fn file(mut self, path: &str, contents: impl Into<Vec<u8>>) -> Self {
        self.files.insert(path.to_owned(), contents.into().into());
        self
    }

    /// Loads the document, which must be valid.
    pub fn loaded(self) -> LoadedDocuments {
        self.load().unwrap_or_else(|found| panic!("{}", shown(&found)))
    }

    /// Returns the request policies of the document, which must be valid.
    pub fn gate(self) -> Arc<Gate> {
        self.loaded().policy.tenants[0].gate.clone().unwrap()
    }

    /// Returns the messages of all errors and warnings, one on each line.
    pub fn messages(self) -> String {
        let found = self.load().map_or_else(|errors| errors, |loaded| loaded.warnings);
        found.into_iter().map(|diagnostic| diagnostic.message).collect::<Vec<_>>().join("\n")
    }

    fn load(self) -> Result<LoadedDocuments, Vec<Diagnostic>> {
        load_with_files(&fleet_source(), &[self.source], Arc::new(self.files))
    }
}

/// Returns the request policies of a valid document with these keys.
pub fn gate(keys: &str) -> Arc<Gate> {
    Example::new(keys).gate()
}

/// Asserts that a document with these keys has neither errors nor warnings.
#[track_caller]
pub fn assert_accepted(keys: &str) {
    assert_eq!(Example::new(keys).messages(), "", "{keys}");
}

/// Asserts that a document with these keys is invalid, and that a message contains `expected`.
#[track_caller]
pub fn assert_rejected(keys: &str, expected: &str) {
    let found = Example::new(keys).load().err().unwrap_or_default();
    assert!(found.iter().any(|error| error.message.contains(expected)), "{keys}\n{}", shown(&found));
}

/// Asserts that `keys` may have `max` items in place of `..`, but not more. In `item`, `#` stands for a number.
#[track_caller]
pub fn assert_limit(keys: &str, item: &str, max: usize) {
    let with = |count| {
        let items: Vec<_> = (0..count).map(|at: usize| item.replace('#', &at.to_string())).collect();
        keys.replace("..", &items.join(", "))
    };
    assert_accepted(&with(max));
    assert_rejected(&with(max + 1), &format!("more than {max} "));
}

/// Returns the digest of an API key as documents have it.
pub fn key_digest(key: &str) -> String {
    Digest(ApiKeyDigest::of(key.as_bytes()).0).to_string()
}

/// Returns headers with these lines.
pub fn lines(headers: &[(&str, &str)]) -> Headers {
    headers.iter().copied().collect()
}
