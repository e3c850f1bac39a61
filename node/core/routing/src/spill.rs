//! Graded health: how much of its traffic a degraded region keeps, and how much the next one takes.
//!
//! Each node judges by the requests that it forwards itself, so a region is judged as its clients experience it. The
//! verdicts of neighbours are only a starting point.

mod admission;
mod agreement;
mod backend_set;
mod baseline;
mod busy_clients;
mod health;
mod incident;
mod latency;
mod pool_health;
mod report;
mod sample;
mod throttle;
mod trial;
mod weight;
mod weights;
mod window;

pub(crate) use agreement::Agreement;
pub(crate) use backend_set::{BackendSet, tenant_hash};
pub use health::TICK;
pub(crate) use health::{PoolFacts, Verdict};
pub(crate) use pool_health::PoolHealth;
pub use report::{Destination, Placement, RegionalPool, Report};
pub use sample::{Kind, Progress, Sample, Source};
pub use weight::{Cause, Probes, Shift, Ticket, Weight};
pub(crate) use weights::Part;
pub use weights::{PoolWeight, Weights};
