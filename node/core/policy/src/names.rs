//! The validated names that documents use: of tenants, plans, consumers, pools and hosts.

mod consumer;
pub(crate) mod host;
mod life;
mod listener;
mod owner;
mod plan;
mod pool;
mod tenant;

pub use consumer::{ConsumerName, ConsumerNameError};
pub use host::{HostPattern, HostPatternError};
pub use life::{Life, LifeError};
pub use listener::{ListenerName, ListenerNameError};
pub use owner::{OwnerName, OwnerNameError};
pub use plan::{PlanName, PlanNameError};
pub use pool::{PoolIndex, PoolName, PoolNameError};
pub(crate) use tenant::is_id;
pub use tenant::{TenantId, TenantIdError};
