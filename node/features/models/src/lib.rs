//! What a node knows about the providers of models: its keys for them, what they refuse, which are in cooldown, and their
//! traffic.
//!
//! A *target* is one model of one provider. The code calls a cooldown a *rest*. `graticule_node_models_core` has the formats of
//! the providers' APIs.

use std::sync::Arc;

use graticule_node_models_core::Lesson;
use graticule_node_policy::policy::TenantId;
use graticule_node_runtime::FairThreads;

pub mod credentials;
mod keys;
mod lessons;
mod meters;
pub mod metrics;
mod rest;
mod rests;

pub use keys::{Credential, Key, KeyTable, MissingKey, ProviderKeys};
pub use lessons::Lessons;
pub use meters::{ModelMeter, ModelMeters};
pub use rest::{Rest, RestCause, RestRank, Setback};
pub use rests::{Probe, RestId, Rests};

#[derive(Debug, Default)]
pub struct ModelState {
    pub keys: Arc<ProviderKeys>,
    pub rests: Rests,
    pub lessons: Lessons<Lesson>,
    pub meters: ModelMeters,
    /// They read and write long JSON.
    pub json_threads: FairThreads<TenantId>,
}
