//! The databases in a node's data directory: the history of documents, usage records, and quotas.
//!
//! All calls block until the disk responds, so they belong on a background thread.

mod database;
pub mod history;
pub mod quotas;
pub mod usage;
