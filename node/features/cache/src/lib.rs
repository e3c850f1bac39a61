//! The response cache: the store that all workers share, the task that sweeps it, and its metrics.
//!
//! `graticule_node_cache_core` has the rules.

mod catch_up;
pub mod metrics;
mod state;

pub use state::{FetchSignal, ResponseCache};
