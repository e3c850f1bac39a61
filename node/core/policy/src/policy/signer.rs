//! Who may sign documents of a fleet.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use graticule_node_base::network_set::NetworkSet;
use graticule_node_base::signer_key::{SignedBy, SignerKey};

use super::{Backend, PlanName, Registry, TenantId};

/// A person or program that signs documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    /// The name, for the record of changes.
    pub name: SignerName,
    pub key: SignerKey,
    /// The tenants whose documents the signer may sign; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// The plans whose tenants the signer may sign, with few keys of their own; `None` for no such limit.
    pub plans: Option<BTreeSet<PlanName>>,
    /// The networks that its documents may make nodes connect to; `None` for all.
    pub backend_networks: Option<NetworkSet>,
    /// The backends that its documents may name; `None` for all.
    pub backends: Option<BTreeSet<BackendPattern>>,
    /// The files outside of a tenant's directory that its documents may name. Directories end with `/`.
    pub files: BTreeSet<Box<str>>,
    /// The claims that it may make although it is limited to plans or tenants.
    pub may_claim: BTreeSet<BroadClaim>,
    /// Whether it may write the rules and pools of tenants with `within_plan`, although it is limited to plans.
    pub may_route: bool,
    /// Whether the signer can no longer publish documents. Existing ones stay valid.
    pub retired: bool,
}

/// A kind of claim that can block the sign-ups of other tenants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BroadClaim {
    /// Requests that a plan gives to another id.
    OtherIds,
    /// A wildcard such as `*.co.uk`.
    PublicSuffixes,
    /// A match of requests without a host.
    AnyHost,
    /// The port of a TCP service.
    Ports,
}

impl BroadClaim {
    /// Returns its name in `may_claim`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OtherIds => "other-ids",
            Self::PublicSuffixes => "public-suffixes",
            Self::AnyHost => "any-host",
            Self::Ports => "ports",
        }
    }
}

/// Backends that a signer may name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum BackendPattern {
    /// This one. A service without a port or tag includes all of them.
    One(Backend),
    /// All services of a registry whose names begin like this.
    #[display("{}:{_1}*", _0.into_str())]
    Prefix(Registry, Box<str>),
}

impl BackendPattern {
    fn matches(&self, backend: &Backend) -> bool {
        let service = backend.host.service();
        match self {
            Self::Prefix(registry, prefix) => service
                .is_some_and(|service| service.registry == *registry && service.name.starts_with(&**prefix)),
            Self::One(one) => match one.host.service().zip(service) {
                Some((own, other)) if own.selector.is_none() => {
                    own.registry == other.registry && own.name == other.name
                }
                _ => one.host == backend.host && one.port == backend.port,
            },
        }
    }
}

impl Signer {
    /// Returns whether there are tenants that it may not sign.
    pub fn is_limited(&self) -> bool {
        self.tenants.is_some() || self.plans.is_some()
    }

    /// Returns whether it is limited to certain tenants, but nothing says which servers are theirs.
    pub(crate) fn lacks_servers(&self) -> bool {
        self.tenants.is_some() && self.plans.is_none() && !self.states_servers()
    }

    pub(crate) fn states_servers(&self) -> bool {
        self.backends.is_some() || self.backend_networks.is_some()
    }

    /// Returns whether its `backends` permit this one.
    pub fn may_name(&self, backend: &Backend) -> bool {
        self.backends.as_ref().is_none_or(|patterns| patterns.iter().any(|pattern| pattern.matches(backend)))
    }

    /// Returns whether its `backends` permit any Service of Kubernetes.
    pub fn may_name_kubernetes(&self) -> bool {
        let registry = |pattern: &BackendPattern| match pattern {
            BackendPattern::Prefix(registry, _) => Some(*registry),
            BackendPattern::One(backend) => backend.host.service().map(|service| service.registry),
        };
        self.backends
            .as_ref()
            .is_none_or(|all| all.iter().any(|one| registry(one) == Some(Registry::Kubernetes)))
    }

    /// Returns whether it may make the document of `tenant` name the file at `path`.
    pub(crate) fn may_name_file(&self, tenant: &TenantId, path: &str) -> bool {
        let grants = |granted: &str| granted == path || granted.ends_with('/') && path.starts_with(granted);
        !self.is_limited()
            || Self::is_file_of(tenant, path)
            || self.files.iter().any(|granted| grants(granted))
    }

    /// Returns whether a file is in the tenant's own directory.
    pub(crate) fn is_file_of(tenant: &TenantId, path: &str) -> bool {
        // These two directories have the documents of others, also if a tenant has their name.
        path.split_once('/').is_some_and(|(directory, _)| {
            directory == tenant.as_str() && !matches!(directory, "tenants" | "plans")
        })
    }

    /// Returns the networks that the document is confined to in a fleet with these signers; `None` for all.
    pub(crate) fn backend_networks_of<'s>(
        signed_by: &'s SignedBy,
        signers: &'s [Self],
    ) -> Option<&'s NetworkSet> {
        let listed = signers.iter().find(|signer| signer.key == signed_by.key);
        listed.map_or(&signed_by.backend_networks, |signer| &signer.backend_networks).as_ref()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SignerName(Box<str>);

impl SignerName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for SignerName {
    type Err = graticule_gossip_core::NameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Signers are named like nodes and regions.
        text.parse::<graticule_gossip_core::NodeName>().map(|_| Self(text.into()))
    }
}

impl fmt::Display for SignerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
