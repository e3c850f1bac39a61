//! Automatic certificates: which node orders which one and when, and where its key may be.
//!
//! Times are seconds since 1970, because they are stored, and shared between nodes.

mod accounts;
mod agreement;
mod attempts;
mod cause;
mod copy_set;
mod hosts;
mod inventory;
mod leaders;
mod lost_keys;
mod messages;
mod queue;
mod record;
mod revocations;
mod survey;
#[cfg(test)]
mod tests;
mod throttle;
mod uploads;
mod wildcards;

pub use accounts::{Account, AccountRenewal, Accounts, Registration};
pub use agreement::Agreement;
pub use attempts::{Failure, Setback};
pub use cause::{Actor, Cause, ErrorCode, Trouble};
pub use copy_set::{BUCKETS, CopySet, Fetch, Offered, Page};
pub use hosts::{Host, Hosts, why_unmanaged};
pub use inventory::Inventory;
pub use leaders::{Leaders, regional_leaders};
pub use lost_keys::{KeyAbsence, LostKeys, UploadId};
pub use messages::{Answer, Call};
pub use queue::{Job, Lookup, Queue, Surroundings};
pub use record::{Certificate, ChallengeKind, KeptOrder, Progress, Record, Regions, Request, Secret};
pub use survey::{FileNames, Offer, Peer, Survey};
pub use throttle::Throttle;
pub use uploads::{Upload, UploadAnswer, UploadCall, UploadRefusal, UploadStore, UploadedCertificate};
pub use wildcards::Wildcards;

/// Returns a hash that is the same on every node and in every release.
pub fn stable_hash(bytes: impl AsRef<[u8]>) -> u64 {
    graticule_node_policy::policy::Digest::of(bytes).prefix()
}
