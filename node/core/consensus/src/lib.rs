//! What the nodes of a fleet agree on: the history of documents, and the leases of budgets.

mod codec;
pub mod history;
pub mod lease;
pub mod replication;
