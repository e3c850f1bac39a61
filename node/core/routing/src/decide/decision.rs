//! The result of a decision: where a request goes.

use graticule_node_base::{Reason, RegionIndex};
use graticule_node_policy::gate::Answer;
use graticule_node_policy::policy::{PoolIndex, TenantIndex};

use super::rationale::Rationale;

/// The result of routing a request.
/// `into_str` returns the decision's label for the admin API, logs and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Decision {
    /// Serve it from one of the tenant's pools in this region.
    Local {
        tenant: TenantIndex,
        pool: PoolIndex,
    },
    /// Relay it through a tunnel to a node of another region, or to a neighbour if this node has no usable backend.
    Relay {
        tenant: TenantIndex,
        region: RegionIndex,
    },
    /// Redirect the client to HTTPS.
    Redirect {
        tenant: TenantIndex,
    },
    /// Respond without a backend, as the tenant's request policies demand.
    Respond {
        tenant: TenantIndex,
        /// The response.
        answer: Answer,
    },
    Refuse(Reason),
}

/// A decision with its rationale.
#[derive(Debug, Clone)]
pub struct ExplainedDecision {
    pub decision: Decision,
    /// The reasons for it.
    pub rationale: Rationale,
}
