//! Automatic certificates: which node orders which one and when, and where its key may be.
//!
//! Times are seconds since 1970, because they are stored, and shared between nodes.

mod accounts;
mod cause;
mod hosts;
mod inventory;
mod leaders;
mod messages;
mod queue;
mod record;
#[cfg(test)]
mod tests;

pub use accounts::{Account, Accounts};
pub use cause::{Actor, Cause, ErrorCode};
pub use hosts::{Host, Hosts, why_unmanaged};
pub use inventory::{BUCKETS, Inventory};
pub use leaders::{Leaders, regional_leaders};
pub use messages::{Answer, Call};
pub use queue::{Job, Queue, Surroundings};
pub use record::{Certificate, ChallengeKind, Failure, Progress, Record, Regions, Request, Secret};

/// Returns a hash that is the same on every node and in every release.
pub fn stable_hash(bytes: impl AsRef<[u8]>) -> u64 {
    graticule_node_policy::policy::Digest::of(bytes).prefix()
}
