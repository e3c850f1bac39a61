//! Translates Kubernetes resources into tenants and statuses.

mod addresses;
mod auxiliary;
mod certificates;
mod claim;
mod digest;
mod gateway;
mod gateway_api;
mod hosts;
mod ingress;
mod key_pair;
mod ledger;
mod memory;
pub mod model;
mod ownership;
mod permissions;
mod placement;
mod report;
mod resources;
mod salvage;
mod settings;
mod status;
mod tenant;
#[cfg(test)]
mod tests;
mod translation;

pub use graticule_node_policy::policy::ListenerName;
pub use ingress::{class_of, is_loss};
pub use key_pair::KeyPair;
pub use ledger::{Failure, Ledger, Served};
pub use memory::Memory;
pub use placement::{LISTENER_ANNOTATION, sounds_internal};
pub use report::{CONTESTED, Key, Objection, Report};
pub use resources::{BackendError, Port, Resources};
pub use salvage::Salvage;
pub use settings::{Addresses, CONTROLLER_NAME, PLAN_LABEL, REGIONS_ANNOTATION, Settings};
pub use status::Statuses;
pub use tenant::{Certificate, Tenant, is_written_by};
pub use translation::{Translation, translate, translate_after};
