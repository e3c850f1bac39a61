//! The tenant API: creates, changes and removes tenants, their domains, consumers and keys.

mod apis;
mod call_log;
mod calls;
mod certificate;
mod description;
mod erasure;
mod placement;
mod portal;
mod routes;
mod types;
mod usage;
mod values;

pub use apis::{ApiList, ApiResource};
pub use call_log::{
    CallPage, CallPlace, Coverage, DailyUsage, Figures, LocationRow, Locations, LoggedCall, UsageRow,
    UsageRows,
};
pub use calls::TenantCall;
pub use certificate::{CertificateRemoval, CertificateResource, CertificateSpread, CertificateUpload};
pub(crate) use description::describe;
pub use erasure::ErasureResource;
pub use placement::{
    Failover, MoveStep, NewFailover, NewHold, NewMove, NewRelease, PlacementChange, PlacementResource,
    PlacementSpread, PlacementSummary,
};
pub use portal::{NewPortalLink, PortalLink, PortalRole};
pub use routes::{Parameter, TenantRoute};
pub use types::{
    ConsumerPage, ConsumerResource, DomainResource, FieldError, KeyPage, KeyResource, Removal, ResolvedKey,
    ResolvedTenant, Rollout, RolloutState, TenantPage, TenantProblem, TenantResource,
};
pub use usage::TenantUsage;
pub use values::TopUpResource;
