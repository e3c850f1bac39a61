//! What all crates of a node share: regions, refusal reasons and small types of the network.

pub mod backoff;
pub mod cache_outcome;
pub mod calendar;
pub mod client_key;
pub mod cost;
pub mod csv;
pub mod encoding;
pub mod envelope;
pub mod hosted_tool;
pub mod logged_failures;
pub mod model;
pub mod network_set;
pub mod outcome;
pub mod redaction;
pub mod refusal;
mod region_set;
pub mod resolved;
pub mod retry_after;
mod revocation;
pub mod shares;
pub mod signer_key;
pub mod size_limit;
mod step_limit;
pub mod template;
pub mod terminal;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text;
pub mod tls_alert;
pub mod turns;
pub mod utc;
pub mod validation_outcome;
pub mod validity;
pub mod waf_outcome;
pub mod words;

pub use refusal::Reason;
pub use region_set::{RegionIndex, RegionSet};
pub use revocation::Revocation;
pub use step_limit::StepLimit;

/// Why a body ended early.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;
