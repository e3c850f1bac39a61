//! Translates Kubernetes resources into tenants and statuses, without any I/O. Start reading in `translation.rs`.
//!
//! Ingresses and routes first become the rules of `model.rs`. `ownership.rs` then decides whose rules each host serves,
//! and `hosts.rs` builds one tenant for each host and listener. These words occur throughout:
//!
//! - A *source* is the resource that a rule comes from, and a *claim* is all that one source asks for one host.
//! - The *owner* of a host is the namespace that has it. *Guests* are the other namespaces whose rules are served there.
//! - The *platform* is the namespace of a Gateway to which the routes of other namespaces, the *teams*, are attached.
//! - A *closed* rule refuses its requests, for example because its restrictions cannot be translated.

mod addresses;
mod auxiliary;
mod certificates;
mod claim;
mod deleted_routes;
mod digest;
mod dry_run;
mod foreign_kind;
mod gateway;
mod gateway_api;
mod hosts;
mod ingress;
mod installation;
mod key_pair;
mod lifts;
mod memory;
pub mod model;
mod nginx;
mod ownership;
mod permissions;
mod placement;
mod pool_defaults;
mod preview;
mod publish_results;
mod report;
mod resources;
mod salvage;
mod settings;
mod status;
mod tenant;
#[cfg(test)]
mod tests;
mod translation;

pub use deleted_routes::closing_patch;
pub use dry_run::Refusal;
pub use foreign_kind::ForeignKind;
pub use graticule_node_policy::policy::ListenerName;
pub use ingress::{class_of, is_loss};
pub use key_pair::KeyPair;
pub use memory::Memory;
pub use nginx::{NginxConfig, NginxConfigError};
pub use placement::{LISTENER_ANNOTATION, sounds_internal};
pub use pool_defaults::{PoolDefaults, PoolDefaultsError};
pub use preview::{Preview, PreviewInput, Subject, withdrawals};
pub use publish_results::{Failure, PublishResults, Served};
pub use report::{CONTESTED, Key, Objection, Report};
pub use resources::{BackendError, Port, Resources};
pub use salvage::Salvage;
pub use settings::{Addresses, CONTROLLER_NAME, PLAN_LABEL, REGIONS_ANNOTATION, Settings};
pub use status::Statuses;
pub use tenant::{Certificate, Tenant, is_reproducible, is_written_by};
pub use translation::{Translation, translate, translate_after};
