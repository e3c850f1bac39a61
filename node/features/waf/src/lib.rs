//! The web application firewall: the engines that all workers share, the task that probes them, and their metrics.
//!
//! `graticule_node_waf_core` has the rules.

mod exchange;
mod inspection;
pub mod metrics;
mod state;
pub mod task;

pub use exchange::{EngineError, exchange, probe};
pub use inspection::{Inspection, Scorer};
pub use state::{AffectedTenants, Firewall, TenantScorer};
