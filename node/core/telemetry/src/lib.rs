//! What a node reports: the access log, metrics, traces and events.

pub mod access_log;
pub mod change_log;
pub mod metrics;
pub mod otlp;
