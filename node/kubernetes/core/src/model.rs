//! The intermediate form into which Ingresses and routes are translated, before their rules are grouped into tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use graticule_node_policy::policy::ListenerName;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Map, Value};

use crate::digest::digest;
use crate::foreign_kind::ForeignKind;

/// Keys of a tenant's document with their values.
pub type Table = Map<String, Value>;

/// All that the resources of a cluster ask for, by the listener of the nodes.
pub type Routings = BTreeMap<Option<ListenerName>, Routing>;

/// All that the resources of one listener ask for.
#[derive(Debug, Default)]
pub struct Routing {
    /// Of two rules with the same precedence and source, the earlier one wins.
    pub rules: Vec<Rule>,
    pub passthroughs: Vec<Passthrough>,
    pub certificates: Vec<HostCertificate>,
    /// These become Events.
    pub notes: Vec<Note>,
    /// Each canary with an Ingress whose rules lead to it.
    pub canaries: Vec<(Source, Name)>,
    pub listener_hosts: Vec<ListenerHost>,
    /// The namespace of a Gateway with that of a route that is attached to it.
    pub attached_namespaces: Vec<(String, String)>,
    /// The resources that are known to be refused for a host, and so must not affect the Ingresses there.
    pub refused: BTreeMap<Host, BTreeSet<Source>>,
}

/// The `hostname` of a Gateway's listener, with the namespaces of its `allowedRoutes`.
#[derive(Debug)]
pub struct ListenerHost {
    pub gateway: Source,
    pub host: Host,
    pub has_tls: bool,
    /// `None` for all.
    pub namespaces: Option<BTreeSet<String>>,
}

/// The resource that a rule comes from. Sources are ordered by precedence: the oldest first, then by name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{} {name}", self.kind.name())]
pub struct Source {
    /// Seconds since 1970.
    pub created: i64,
    pub name: Name,
    pub kind: Kind,
}

/// The name of a resource. The namespace is empty if its kind has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub namespace: String,
    pub name: String,
}

/// The kinds that the controller reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Namespace,
    Service,
    Secret,
    ConfigMap,
    IngressClass,
    Ingress,
    GatewayClass,
    Gateway,
    HttpRoute,
    GrpcRoute,
    TlsRoute,
    ReferenceGrant,
    BackendTlsPolicy,
    Foreign(&'static ForeignKind),
}

/// A host in lower case, `*.` and a host, or nothing for all hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(String);

/// What happens to some HTTP requests for a host.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    pub source: Source,
    pub host: Host,
    pub condition: Condition,
    pub action: Action,
    /// Further keys of `[[content]]`, such as `headers` and `rewrite`.
    pub policies: Table,
    /// Pools that the policies refer to by [`Pool::name`].
    pub pools: Vec<Pool>,
    /// Tables of the tenant that the policies refer to, such as `consumers` and `budgets`. Those of all rules of a
    /// host are merged by name, so a name must be unique to its source; see [`Source::label`].
    pub tenant: Table,
    /// Whether it comes after all other rules that are equally specific, however old it is.
    pub yields: bool,
}

/// The requests that a rule applies to. All parts must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Condition {
    pub path: PathMatch,
    /// The number of labels of the host, which limits a wildcard.
    pub host_labels: Option<usize>,
    pub scheme: Option<Scheme>,
    pub method: Option<String>,
    pub headers: Vec<(String, String)>,
    pub query: Vec<(String, String)>,
    pub cookie: Option<(String, String)>,
    /// It takes the place of `path`, which is then the directory that it begins with.
    pub path_regex: Option<String>,
    /// A regular expression that applies in addition to the prefix `path`. It excludes `path_regex`.
    pub path_filter: Option<String>,
    pub header_regexes: Vec<(String, String)>,
    pub query_regexes: Vec<(String, String)>,
    /// The text by whose length the rule is ordered, if that is not `path`.
    pub written_path: Option<String>,
    pub stage: Stage,
}

/// Where a rule stands in the order of its host's rules. Those of nginx snippets come first, and keep their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Before all paths of the host.
    Server,
    /// Before the other rules of its path.
    Location,
    #[default]
    Content,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PathMatch {
    Exact(String),
    /// Whole segments. A slash at the end is ignored.
    Prefix(String),
    /// Every path, after the prefix `/` and after the rules of wildcards: a default backend.
    #[default]
    Rest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    Http,
    Https,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Without a share that has a weight, requests get 500.
    Forward(Vec<Share>),
    /// The table `respond`.
    Respond(Value),
    /// Refuses the requests with this status.
    Close(u16),
}

/// A part of the requests of a rule. Without a pool, they get 500.
#[derive(Debug, Clone, PartialEq)]
pub struct Share {
    pub weight: u32,
    pub pool: Option<Pool>,
}

/// A pool, which is the same in all regions of the rule's namespace.
#[derive(Debug, Clone, PartialEq)]
pub struct Pool {
    /// Such as `kubernetes:shop/api:http`.
    pub backend: String,
    /// Its keys other than `backends`.
    pub settings: Table,
}

/// A host whose TLS connections are forwarded without being decrypted.
#[derive(Debug, Clone, PartialEq)]
pub struct Passthrough {
    pub source: Source,
    pub host: Host,
    pub shares: Vec<Share>,
    /// The pool for the challenges of a CA, which arrive in cleartext.
    pub challenges: Option<Pool>,
    /// Further keys of the tenant, such as `networks` and `redirect_http`.
    pub tenant: Table,
}

/// A TLS Secret for the hosts that `host` covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostCertificate {
    pub source: Source,
    pub host: Host,
    pub secret: Name,
    /// The namespace of the route or Ingress that has the host, unless the Secret is for a listener without one.
    pub claimant: Option<String>,
}

/// A warning about a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    pub source: Source,
    /// One word in upper camel case.
    pub reason: &'static str,
    pub message: String,
}

impl ListenerHost {
    pub fn admits(&self, namespace: &str) -> bool {
        self.namespaces.as_ref().is_none_or(|all| all.contains(namespace))
    }
}

impl Source {
    pub fn new(kind: Kind, metadata: &ObjectMeta) -> Self {
        let created = metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        Self { created, name: Name::of(metadata), kind }
    }

    pub fn namespace(&self) -> &str {
        &self.name.namespace
    }

    /// Returns at most 49 of `a-z`, `0-9` and `-` that no other source has, and that are the same in every cluster.
    pub fn label(&self) -> String {
        label(&format!("{}-{}", self.name.namespace, self.name.name), &self.to_string())
    }
}

impl Name {
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub fn of(metadata: &ObjectMeta) -> Self {
        Self::new(
            metadata.namespace.as_deref().unwrap_or_default(),
            metadata.name.as_deref().unwrap_or_default(),
        )
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{}{separator}{}", self.namespace, self.name)
    }
}

impl Kind {
    const STANDARD: [Self; 13] = [
        Self::Namespace,
        Self::Service,
        Self::Secret,
        Self::ConfigMap,
        Self::IngressClass,
        Self::Ingress,
        Self::GatewayClass,
        Self::Gateway,
        Self::HttpRoute,
        Self::GrpcRoute,
        Self::TlsRoute,
        Self::ReferenceGrant,
        Self::BackendTlsPolicy,
    ];

    pub fn all() -> impl Iterator<Item = Self> {
        Self::STANDARD.into_iter().chain(ForeignKind::ALL.iter().map(Self::Foreign))
    }

    /// Returns the value of `kind` in a manifest.
    pub fn name(self) -> &'static str {
        match self {
            Self::Namespace => "Namespace",
            Self::Service => "Service",
            Self::Secret => "Secret",
            Self::ConfigMap => "ConfigMap",
            Self::IngressClass => "IngressClass",
            Self::Ingress => "Ingress",
            Self::GatewayClass => "GatewayClass",
            Self::Gateway => "Gateway",
            Self::HttpRoute => "HTTPRoute",
            Self::GrpcRoute => "GRPCRoute",
            Self::TlsRoute => "TLSRoute",
            Self::ReferenceGrant => "ReferenceGrant",
            Self::BackendTlsPolicy => "BackendTLSPolicy",
            Self::Foreign(kind) => kind.name,
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::STANDARD.into_iter().find(|kind| kind.name() == name)
    }
}

impl Host {
    pub const ANY: Self = Self(String::new());

    pub fn new(name: &str) -> Self {
        Self(name.trim_end_matches('.').to_ascii_lowercase())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_any(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of its labels if it is a wildcard. That of a tenant stands for any number of them.
    pub(crate) fn wildcard_labels(&self) -> Option<usize> {
        self.0.starts_with("*.").then(|| self.0.split('.').count())
    }

    /// Returns whether every name of `other` is one of this host.
    pub fn covers(&self, other: &Self) -> bool {
        self.is_any()
            || self == other
            || self.0.strip_prefix('*').is_some_and(|suffix| other.0.ends_with(suffix))
    }

    /// Returns the names that both have.
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        if self.covers(other) { Some(other.clone()) } else { other.covers(self).then(|| self.clone()) }
    }

    /// Returns the hosts that cover this one, from itself to [`Host::ANY`].
    pub fn and_wider(&self) -> Vec<Self> {
        let wildcards = self.0.match_indices('.').map(|(dot, _)| Self(format!("*{}", &self.0[dot..])));
        let mut hosts: Vec<_> = [self.clone()].into_iter().chain(wildcards).chain([Self::ANY]).collect();
        hosts.dedup();
        hosts
    }

    /// Returns the id of its tenant, which is the host itself if that is short enough.
    pub fn tenant_id(&self) -> String {
        let id = if self.is_any() { "any_host".to_owned() } else { self.0.replace("*.", "any_.") };
        if id.len() <= ID_BYTES_MAX { id } else { label(&id, &id) }
    }

    /// Returns the id of its tenant at a listener. No host has an underscore.
    pub(crate) fn tenant_id_at(&self, listener: Option<ListenerName>) -> String {
        let Some(listener) = listener else { return self.tenant_id() };
        let id = format!("{}__{listener}", self.tenant_id());
        if id.len() <= ID_BYTES_MAX { id } else { format!("{}_", label(&id, &id)) }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_any() { "*" } else { &self.0 })
    }
}

impl Rule {
    /// Creates a rule without policies.
    pub fn new(source: Source, host: Host, condition: Condition, action: Action) -> Self {
        let (policies, tenant) = (Table::new(), Table::new());
        Self { source, host, condition, action, policies, pools: Vec::new(), tenant, yields: false }
    }
}

impl Condition {
    pub fn has_regex(&self) -> bool {
        self.path_regex.is_some()
            || self.path_filter.is_some()
            || !self.header_regexes.is_empty()
            || !self.query_regexes.is_empty()
    }

    /// Returns the part of a path that the `prefix` of a redirect replaces.
    pub(crate) fn replaceable_path(&self) -> PathMatch {
        if self.path_regex.is_some() { PathMatch::Rest } else { self.path.clone() }
    }
}

impl PathMatch {
    /// Returns whether one of the two is at or below the other.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let (Self::Exact(one) | Self::Prefix(one), Self::Exact(other) | Self::Prefix(other)) = (self, other)
        else {
            return true;
        };
        one.split_terminator('/')
            .zip(other.split_terminator('/'))
            .all(|(one, other)| one.eq_ignore_ascii_case(other))
    }
}

impl Action {
    pub fn forward(pool: Pool) -> Self {
        Self::Forward(vec![Share { weight: 1, pool: Some(pool) }])
    }
}

impl Pool {
    /// Returns the name of its Service, unless it leads to a name in DNS.
    pub fn service(&self) -> Option<&str> {
        self.backend.strip_prefix("kubernetes:")?.split(['/', ':']).nth(1)
    }

    /// Returns its name in `named_pools`. Pools that differ have different names.
    pub fn name(&self) -> String {
        let readable = self.backend.strip_prefix("kubernetes:").unwrap_or(&self.backend);
        label(readable, &format!("{} {}", self.backend, Value::Object(self.settings.clone())))
    }
}

fn label(readable: &str, identity: &str) -> String {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    let start: String = readable.chars().map(plain).take(32).collect();
    format!("{}-{}", start.trim_matches('-'), &digest(identity.as_bytes())[..16])
}

const ID_BYTES_MAX: usize = 63;
