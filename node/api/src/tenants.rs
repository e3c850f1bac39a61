//! The tenant API: creates, changes and removes tenants, their domains, consumers and keys.

mod calls;
mod description;
mod routes;
mod types;

pub use calls::TenantCall;
pub(crate) use description::describe;
pub use routes::{Parameter, TenantRoute};
pub use types::{
    ConsumerPage, ConsumerResource, DomainResource, FieldError, KeyPage, KeyResource, Removal, ResolvedKey,
    ResolvedTenant, Rollout, RolloutState, TenantPage, TenantProblem, TenantResource,
};
