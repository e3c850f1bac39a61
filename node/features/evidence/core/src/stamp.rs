//! The time and the document versions that are noted with each count of events.
//!
//! The verifier needs both to tell whether a node still followed old rules after newer ones had been published.

use graticule_node_policy::policy::{Policy, Tenant};
use serde::{Deserialize, Serialize};

/// When some events occurred, and which versions of the documents the node had then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stamp {
    pub revision: Revision,
    pub time: Interval,
}

/// The versions of the documents from which a tenant's rules result.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revision {
    /// That of the tenant's own document.
    pub(crate) version: u64,
    /// `None` in version 1 of the format.
    pub(crate) documents: Option<Documents>,
}

/// The versions of the documents that a tenant shares with others.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Documents {
    pub(crate) fleet: u64,
    /// Empty without a plan.
    pub(crate) plan: String,
    pub(crate) plan_version: u64,
}

/// Two instants and the time between them, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Interval {
    pub first_ms: u64,
    pub last_ms: u64,
}

impl Revision {
    pub fn of(policy: &Policy, tenant: &Tenant) -> Self {
        let mut documents = Documents { fleet: policy.fleet.version.0, ..Documents::default() };
        if let Some(plan) = &tenant.plan
            && let Ok(at) = policy.plans.binary_search_by(|(name, _)| name.cmp(plan))
        {
            documents.plan = plan.to_string();
            documents.plan_version = policy.plans[at].1.0;
        }
        Self { version: tenant.version.0, documents: Some(documents) }
    }

    /// Returns whether any document is newer. Documents spread separately, so two revisions can be ahead of each other.
    pub(crate) fn is_ahead_of(&self, other: &Self) -> bool {
        self.version > other.version
            || self.documents.as_ref().zip(other.documents.as_ref()).is_some_and(|(own, other)| {
                own.fleet > other.fleet || (own.plan_version > other.plan_version && own.plan == other.plan)
            })
    }

    /// Returns whether some document is newer, and none is older.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        self.is_ahead_of(other) && !other.is_ahead_of(self)
    }
}

impl Interval {
    pub fn at(time_ms: u64) -> Self {
        Self { first_ms: time_ms, last_ms: time_ms }
    }

    pub(crate) fn hull(self, other: Self) -> Self {
        Self { first_ms: self.first_ms.min(other.first_ms), last_ms: self.last_ms.max(other.last_ms) }
    }

    pub(crate) fn length_ms(self) -> u64 {
        self.last_ms.saturating_sub(self.first_ms)
    }
}

pub(crate) fn millis(seconds: u64) -> u64 {
    seconds.saturating_mul(1_000)
}

/// Returns the end of the grace period that begins at a time.
pub(crate) fn deadline_ms(start_ms: u64) -> u64 {
    start_ms.saturating_add(millis(GRACE_S))
}

/// How long a node may follow rules that were replaced. Two stages of a rollout take at most 55 s each.
pub const GRACE_S: u64 = 120;
