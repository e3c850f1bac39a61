//! Keeps a node's chain of signed records: collects the counts of its workers, saves them, and signs them every hour.
//!
//! ```text
//! workers --every second--> open period --every hour--> record --> part of a report
//!                               |                          |
//!                            journal           records/ and tenants/ --> the archive
//! ```
//!
//! The formats and their verification are in `graticule-node-evidence-core`.

mod activity;
mod allowance;
mod applied_rules;
mod archive;
mod erasure;
mod error;
mod files;
mod frames;
mod incidents;
mod journal;
mod keys;
mod late_rules;
mod period;
mod recorder;
pub mod reports;
mod signer;
mod steady_time;
mod store;
mod writer;

pub use allowance::Asker;
pub use erasure::register_erasure;
pub use error::StoreError;
pub use incidents::{Incident, Incidents};
pub use keys::{KeyNames, KeySource};
pub use late_rules::watch_late_rules;
pub use recorder::{Recorder, RecorderSetup};
pub use store::part_of_stopped_node;
