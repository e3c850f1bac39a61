//! Metrics in the format of Prometheus, with a limited number of tenant labels.

mod bounded_series;
mod consumers;
mod exposition;
mod mesh;
mod monotonic_sums;
mod operations;
mod pools;
mod requests;
mod rules;
mod tenants;

pub use bounded_series::{BoundedSeries, Counts};
pub use consumers::{ConsumerRequests, ConsumerSeries};
pub use exposition::{Exposition, Family, Kind, Label, Sample, Value};
pub use mesh::write_mesh;
use monotonic_sums::MonotonicSums;
pub use operations::{OperationLabel, OperationRequests, OperationSeries};
pub use pools::{PoolCounters, write_pools};
pub use requests::write_requests;
pub use rules::{RuleRequests, RuleSeries};
pub use tenants::{ByRole, TenantSeries};
