//! The result of a decision: where a request goes.

use graticule_node_base::{Reason, RegionIndex};
use graticule_node_policy::gate::Answer;
use graticule_node_policy::policy::{PoolIndex, TenantIndex};

use super::rationale::Rationale;

/// The result of routing a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Serve it from one of the tenant's pools in this region.
    Local {
        /// The tenant.
        tenant: TenantIndex,
        /// The pool.
        pool: PoolIndex,
    },
    /// Relay it through a tunnel to a node of another region.
    Relay {
        /// The tenant.
        tenant: TenantIndex,
        /// The region.
        region: RegionIndex,
    },
    /// Redirect the client to HTTPS.
    Redirect {
        /// The tenant.
        tenant: TenantIndex,
    },
    /// Respond without a backend, as the tenant's request policies demand.
    Respond {
        /// The tenant.
        tenant: TenantIndex,
        /// The response.
        answer: Answer,
    },
    /// Refuse it.
    Refuse(Reason),
}

/// A decision with its rationale.
#[derive(Debug, Clone)]
pub struct ExplainedDecision {
    /// The decision.
    pub decision: Decision,
    /// The reasons for it.
    pub rationale: Rationale,
}

impl Decision {
    /// Returns the decision's label for the admin API, logs and metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Local { .. } => "local",
            Self::Relay { .. } => "relay",
            Self::Redirect { .. } => "redirect",
            Self::Respond { .. } => "respond",
            Self::Refuse(_) => "refuse",
        }
    }
}
