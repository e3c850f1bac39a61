//! The providers of models that a fleet offers, and the aliases by which a tenant's clients choose among them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use graticule_geo::{Country, Label};
use graticule_node_base::cost::Prices;
use graticule_node_base::model::{ModelApi, ModelFormats};
use http::uri::Authority;

use crate::names::{PoolName, TenantId};

/// Has the form of a pool's name.
pub type ProviderName = PoolName;

#[derive(Debug, Clone)]
pub struct Provider {
    pub name: ProviderName,
    pub api: ModelApi,
    /// Requests in any other format are translated.
    pub formats: ModelFormats,
    /// Its URL as written.
    pub url: Box<str>,
    pub authority: Authority,
    /// The path that those of endpoints are appended to, without a trailing `/`.
    pub base_path: Box<str>,
    /// Where it processes prompts; `None` for anywhere.
    pub countries: Option<BTreeSet<Country>>,
    pub labels: BTreeSet<Label>,
    /// The tenants that may use it; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// The name of the file with its key, if it needs one.
    pub key: Option<Box<str>>,
    /// In lower case. `authorization` gets the scheme `Bearer`.
    pub key_header: Box<str>,
    /// Whether it lacks the newer fields of chat completions; `None` if that depends on the model.
    pub legacy_chat: Option<bool>,
    /// By the provider's name of the model.
    pub prices: BTreeMap<Box<str>, Prices>,
    /// The name of its addresses in [`Fleet::pools`](super::Fleet::pools).
    pub pool: PoolName,
    /// A hash of its name and URL, by which nodes with different documents recognise it.
    pub tag: u64,
    /// The same of its name, countries and labels, so that a change of only these or only the URL interrupts nothing.
    pub location_tag: u64,
}

/// A tenant's models, by what clients send as `model`.
pub type Models = BTreeMap<Box<str>, ModelAlias>;

#[derive(Debug, Clone)]
pub struct ModelAlias {
    /// In order of preference.
    pub targets: Vec<ModelTarget>,
    /// One for each target, or empty if none has a weight.
    pub weights: Vec<Option<u16>>,
    pub output_tokens_max: Option<u32>,
    pub first_token_timeout: Option<Duration>,
    /// Whether a prompt that is too long for one target goes to the next.
    pub context_failover: bool,
}

/// One model of one provider.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ModelTarget {
    pub provider: ProviderName,
    pub model: Arc<str>,
}

impl Provider {
    pub fn is_offered_to(&self, tenant: &TenantId) -> bool {
        self.tenants.as_ref().is_none_or(|tenants| tenants.contains(tenant))
    }
}

impl ModelAlias {
    pub fn weight(&self, target: &ModelTarget) -> Option<u16> {
        *self.targets.iter().zip(&self.weights).find(|(listed, _)| *listed == target)?.1
    }
}

impl fmt::Display for ModelTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.provider, self.model)
    }
}
