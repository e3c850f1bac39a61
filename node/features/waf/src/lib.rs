//! The web application firewall: the engines that all workers share, the task that probes them, and their metrics.
//!
//! `graticule_node_waf_core` has the rules.

mod exchange;
pub mod metrics;
mod state;
pub mod task;

pub use exchange::{EngineError, exchange, probe};
pub use state::{AffectedTenants, Firewall};
