//! What the control runtime of a node runs: peers, the history, leases, quotas, issuers, feeds and usage records.

pub mod archive_keeper;
pub mod cordons;
pub mod current_rules;
pub mod documents;
pub mod feeds;
pub mod history;
pub mod history_position;
pub mod history_use;
pub mod issuers;
pub mod key_uses;
pub mod leases;
pub mod members;
pub mod mirror;
pub mod missing_endpoints;
pub mod own_certificates;
pub mod peer_calls;
pub mod peers;
pub mod problems;
pub mod quotas;
pub mod regional;
pub mod replication;
pub mod service;
pub mod snapshots;
pub mod tokens;
pub mod usage;
pub mod weights;
