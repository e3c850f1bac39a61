//! What the console polls because no list has it: voters, capacity, and the account of one tenant.

use graticule_node_api::history::History;
use graticule_node_api::tenants::{ConsumerPage, TenantUsage};
use graticule_node_api::{QuotaUsage, UsageTotals};
use serde::{Deserialize, Serialize};

/// Something that a screen has polled while it is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    Voters,
    Capacity,
    /// The account of the tenant whose row is described.
    Account,
}

/// Why a lookup has no result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum LookupError {
    #[error("the connected node has an older release")]
    OlderRelease,
    #[error("the fleet has no history; see the tenant's document")]
    NoHistory,
    /// With the message of the node or of the connection.
    #[error("{0}")]
    Failed(String),
}

/// The voters of the history, as the connected node knows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters {
    /// Empty without a history.
    pub names: Vec<String>,
    /// Those that do not respond to the leader; outdated while there is none.
    pub silent: Vec<String>,
    pub leader: Option<String>,
    /// Whether only other nodes reach the leader.
    pub is_cut_off: bool,
}

/// The consumers, usage and quotas of a tenant. Each is `None` until it has arrived.
#[derive(Debug, Clone, Default)]
pub struct Account {
    pub tenant: String,
    pub consumers: Option<Result<ConsumerPage, LookupError>>,
    pub usage: Option<Result<MonthlyUsage, LookupError>>,
    pub quotas: Option<Result<Vec<QuotaUsage>, LookupError>>,
}

/// A response with one part of an [`Account`].
#[derive(Debug, Clone, PartialEq)]
pub enum AccountPart {
    Consumers(Result<ConsumerPage, LookupError>),
    Usage(Result<MonthlyUsage, LookupError>),
    Quotas(Result<Vec<QuotaUsage>, LookupError>),
}

/// The usage of a tenant in this month.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MonthlyUsage {
    Fleet(Box<TenantUsage>),
    /// Without a history, a node knows only its own totals. They include earlier tenants with the id.
    Node(Box<UsageTotals>),
}

impl Account {
    /// Stores a part, and drops what is known of another tenant.
    pub(crate) fn apply(&mut self, tenant: String, part: AccountPart) {
        if self.tenant != tenant {
            *self = Self { tenant, ..Self::default() };
        }
        match part {
            AccountPart::Consumers(consumers) => self.consumers = Some(consumers),
            AccountPart::Usage(usage) => self.usage = Some(usage),
            AccountPart::Quotas(quotas) => self.quotas = Some(quotas),
        }
    }
}

impl From<History> for Voters {
    fn from(history: History) -> Self {
        Self {
            names: history.voters,
            silent: history.silent_voters,
            is_cut_off: history.unreachable_leader.is_some(),
            leader: history.leader.or(history.unreachable_leader),
        }
    }
}
