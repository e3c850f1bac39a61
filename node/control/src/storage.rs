//! The databases in a node's data directory: the history of documents, and quotas.
//!
//! All calls block until the disk responds, so they belong on a background thread.

pub mod database;
pub mod history;
pub mod quotas;
