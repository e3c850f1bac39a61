//! Applies a tenant's limits and budgets to a request, once.

use graticule_node_base::Reason;
use graticule_node_policy::policy::{Tenant, TenantIndex};
use graticule_node_routing::budget::BudgetRequest;
use graticule_node_routing::decide::{Decision, ExplainedDecision, Snapshot};
use tokio::time::Instant;

use super::Pending;
use crate::gateway::{SharedSnapshot, answer};
use crate::message::Response;
use crate::response_body::ResponseBody;

impl Pending {
    /// Applies the tenant's limits and budgets after the first decision. Returns the refusal, if there is one.
    pub(super) fn admit(
        &mut self,
        snapshot: &SharedSnapshot,
        decided: &ExplainedDecision,
    ) -> Option<Response<ResponseBody>> {
        let index = decided.rationale.tenant?;
        let tenant = snapshot.policy.tenant(index)?;
        // Requests that are not forwarded use up no budget.
        let is_forwarded = matches!(decided.decision, Decision::Local { .. } | Decision::Relay { .. });
        let limited =
            self.limit(tenant).and_then(|()| self.gateway.assign_slot(snapshot, index, self.account.slot()));
        let refusal = match limited {
            Err(reason) => self.refuse(reason),
            Ok(()) if tenant.budgets.is_empty() || !is_forwarded => return None,
            Ok(()) => self.charge(snapshot, index)?,
        };
        self.account_for(snapshot, decided, false);
        Some(refusal)
    }

    fn limit(&mut self, tenant: &Tenant) -> Result<(), Reason> {
        let of_route = self.gate().and_then(|gate| gate.route().limits.as_ref());
        let limits = of_route.map_or(tenant.limits, |limits| limits.table);
        self.deadline =
            limits.request_timeout.map(|timeout| self.waiting_since.unwrap_or_else(Instant::now) + timeout);
        if let Some(bytes_max) = limits.body_bytes_max {
            if self.body.length().is_some_and(|bytes| bytes > bytes_max) {
                return Err(Reason::BodyTooLarge);
            }
            self.body.limit(bytes_max);
        }
        Ok(())
    }

    /// Charges the request to the tenant's budgets. Returns the refusal, if there is one.
    fn charge(&mut self, snapshot: &Snapshot, tenant: TenantIndex) -> Option<Response<ResponseBody>> {
        let request = BudgetRequest {
            content: self.facts.content(),
            alternatives: &self.facts.alternatives,
            client: self.client,
            consumer: self.account.consumer.as_ref(),
            now: self.gateway.world.clock.now(),
        };
        let exceeded =
            snapshot.budgets.admit(tenant, &request).map(|permits| self.account.permits = permits).err()?;
        let mut refusal = self.refuse(exceeded.reason());
        answer::add_rate_limit_headers(refusal.headers_mut(), &exceeded);
        Some(refusal)
    }
}
