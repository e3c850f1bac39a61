//! The signed records of where requests were handled, and their verification.
//!
//! A node counts each tenant's [`Activity`], and seals all of them into an [`Entry`] of its [`Chain`]. A
//! [`PartBuilder`] turns its entries into its [`Part`] of a [`Report`], which [`verify`] turns into an [`Audit`].
//! `docs/spec/evidence-format.md` specifies the formats and the verdict.
//!
//! What is hashed or signed is the JSON of a struct, so such structs declare their fields in alphabetical order.
//!
//! Each node signs a *record* about every period, usually an hour. A record has the hash of the one before, so they form a
//! *chain*. It also has the root of a Merkle tree with one *leaf* for each tenant. A leaf commits to *rows*, each of which counts
//! one kind of event under one residency rule. A *run* is the time from one start of a node to its end.

mod activity;
mod audit;
mod bytes;
mod certificate;
mod chain;
mod entry;
mod event;
mod input_error;
mod merkle;
mod part;
mod period;
mod record;
mod report;
mod rules;
mod stamp;
mod stored;
mod tenant_file;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod verify;
mod vrf;

pub use activity::Activity;
pub use audit::{
    Adoption, Audit, Coverage, Finding, FindingKind, Forbidden, NodeGap, NodeSummary, Recipient, Refusal,
    RegionSummary, RuleChange, RulesInForce, Verdict,
};
pub use certificate::{Authorities, SignError};
pub use chain::{Chain, ChainKey, Draft, Facts, Precision};
pub use entry::Entry;
pub use event::{Applied, Clients, Destination, Event, Key, KeyChange, Provider, Rule};
pub use input_error::InputError;
pub use part::{Part, PartBuilder};
pub use period::{MonthError, Period};
pub use record::{CLOCK_TOLERANCE_S, ChainId, Ending, Head, Record, Sighting, Subject};
pub use report::{Checkpoint, Missing, Report};
pub use rules::Rules;
pub use stamp::{GRACE_S, Interval, Revision, Stamp};
pub use stored::StoredError;
pub use tenant_file::TenantFile;
pub use verify::{Demand, verify};
