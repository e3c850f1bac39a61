//! The tenant API: creates, changes and removes tenants, their consumers and their keys.

mod calls;
mod description;
mod routes;
mod types;

pub use calls::TenantCall;
pub(crate) use description::describe;
pub use routes::{Parameter, TenantRoute};
pub use types::{
    ConsumerPage, ConsumerResource, FieldError, KeyPage, KeyResource, Removal, ResolvedKey, ResolvedTenant,
    Rollout, RolloutState, TenantPage, TenantProblem, TenantResource,
};
