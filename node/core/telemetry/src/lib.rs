//! What a node reports: the access log, metrics, traces, events and usage records.

pub mod access_log;
pub mod change_log;
pub mod metrics;
pub mod otlp;
pub mod usage;
