//! Remembers the quotas that a request was charged to, and gives its units back if it could not be delivered.

use std::sync::Arc;

use graticule_node_base::Reason;
use graticule_node_routing::quota::Tally;
use graticule_node_state::QuotaControl;
use smallvec::SmallVec;

/// The tallies that a request has taken a unit from, each with the time of the fleet at which it did.
#[derive(Default)]
pub(in crate::pipeline) struct Receipt(SmallVec<[(Arc<Tally>, u64); 2]>);

impl Receipt {
    #[inline]
    pub(super) fn add(&mut self, tally: &Arc<Tally>, now_s: u64) {
        self.0.push((Arc::clone(tally), now_s));
    }

    /// Gives the units back if the client is not the cause of `reason`. No backend may have had the request.
    pub(in crate::pipeline) fn refund(&mut self, control: &QuotaControl, reason: Reason) {
        if is_free(reason) {
            for (tally, charged_s) in self.0.drain(..) {
                tally.refund(charged_s);
                control.note_use(&tally);
            }
        }
    }
}

/// Returns whether the fleet or its backends have failed, or a further budget has refused the request.
fn is_free(reason: Reason) -> bool {
    reason.row().unprocessed
        || matches!(
            reason,
            Reason::Draining
                | Reason::BackendFailed
                | Reason::DeadlineExceeded
                | Reason::TunnelLost
                | Reason::TunnelTimeout
                | Reason::IssuerUnavailable
                | Reason::RulesUnconfirmed
                | Reason::BudgetUnavailable
                | Reason::BudgetExceeded
        )
}
