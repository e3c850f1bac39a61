//! What the record of a request keeps of a routing decision.

use std::fmt::Debug;

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{ClientCountry, TenantIndex};
use graticule_node_routing::decide::{Decision, ExplainedDecision};

/// A summary of the last routing decision.
#[derive(Debug, Clone, Copy)]
pub(in crate::gateway) struct DecisionSummary {
    pub(in crate::gateway) label: &'static str,
    pub(in crate::gateway) tenant: Option<TenantIndex>,
    /// The region that the request is sent to, unless it is refused.
    pub(in crate::gateway) region: Option<RegionIndex>,
    /// Whether this node may record personal data.
    pub(in crate::gateway) record: bool,
    /// The client's country, if rules depend on it.
    pub(in crate::gateway) client: ClientCountry,
}

impl DecisionSummary {
    /// Summarizes `decided` for a node in region `here`.
    pub(in crate::gateway) fn of(decided: &ExplainedDecision, here: RegionIndex) -> Self {
        let region = match decided.decision {
            Decision::Local { .. } => Some(here),
            Decision::Relay { region, .. } => Some(region),
            Decision::Redirect { .. } | Decision::Respond { .. } | Decision::Refuse(_) => None,
        };
        let rationale = &decided.rationale;
        let tenant = rationale.tenant;
        let record = rationale.record_here;
        Self { label: decided.decision.label(), tenant, region, record, client: rationale.client }
    }

    /// Returns the summary for a request that is refused before it is sent anywhere.
    pub(in crate::gateway) fn refused(self) -> Self {
        Self { label: REFUSED, region: None, ..self }
    }
}

/// The label of refusals, as in [`Decision::label`].
pub(super) const REFUSED: &str = "refuse";
