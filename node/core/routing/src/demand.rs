//! Estimates the demand for pools: some minutes ahead, and after the loss of a region. Routing never uses either.

mod failover;
mod local_pool;
mod seasonal;
mod series;

pub use failover::{FailoverSample, FailoverShares, FailoverTarget};
pub use local_pool::{LocalPool, PoolKey, pool_id};
pub use seasonal::{Accuracy, SeasonalModel};
pub use series::{Series, SeriesTable};
