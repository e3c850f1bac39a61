//! Charges a client's request to its tenant's budgets, and tells the client what remains of them.

use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::TenantIndex;
use graticule_node_routing::budget::{BudgetRequest, Budgets, Exceeded, Remaining};

use super::edge_gate::{AppliedGate, EdgeGate};
use super::parse::RequestFacts;
use crate::gateway::{Gateway, RequestRecord};

/// The headers that budgets add to the response of one request; usually none.
#[derive(Default)]
pub(super) struct EdgeBudgets(Option<Box<Headers>>);

impl EdgeBudgets {
    /// Admits a request to all budgets, or to none. `record` holds the permits until the request has ended.
    pub(super) fn charge(
        &mut self,
        gateway: &Gateway,
        budgets: &Budgets,
        tenant: TenantIndex,
        facts: &RequestFacts,
        gate: &EdgeGate,
        record: &mut RequestRecord,
    ) -> Result<(), Reason> {
        let request = budget_request(gateway, facts, record, gate.applied().and_then(AppliedGate::subject));
        let permits = budgets.admit(tenant, &request).map_err(|exceeded| self.reject(&exceeded))?;
        for remaining in budgets.remaining(tenant, &request) {
            self.expose(remaining);
        }
        record.permits = permits;
        Ok(())
    }

    /// Charges a request that is not authorized, for `reason`, to the budgets that count such requests. Returns the
    /// reason that the client gets.
    pub(super) fn charge_refused(
        &mut self,
        gateway: &Gateway,
        budgets: &Budgets,
        tenant: Option<TenantIndex>,
        facts: &RequestFacts,
        record: &RequestRecord,
        reason: Reason,
    ) -> Reason {
        // An issuer that is down is not the client's fault.
        let Some(tenant) = tenant.filter(|_| reason != Reason::IssuerUnavailable) else { return reason };
        match budgets.charge_refused(tenant, &budget_request(gateway, facts, record, None)) {
            Ok(()) => reason,
            Err(exceeded) => self.reject(&exceeded),
        }
    }

    /// Adds the headers of the budgets to the response.
    #[inline]
    pub(super) fn finish(&self, response: &mut Headers) {
        if let Some(headers) = &self.0 {
            response.append_all(headers);
        }
    }

    /// Tells the client which budget it has exceeded, and when to try again.
    fn reject(&mut self, exceeded: &Exceeded<'_>) -> Reason {
        let seconds = exceeded.retry_after_seconds();
        self.0.get_or_insert_default().append("retry-after", seconds.to_string());
        self.expose(Remaining { limiter: exceeded.limiter, requests: 0, seconds: Some(seconds) });
        exceeded.reason()
    }

    /// Describes a budget as in draft-ietf-httpapi-ratelimit-headers.
    fn expose(&mut self, Remaining { limiter, requests, seconds }: Remaining<'_>) {
        let name = &limiter.budget.name;
        let value = match seconds {
            Some(seconds) => format!("\"{name}\";r={requests};t={seconds}"),
            None => format!("\"{name}\";r={requests}"),
        };
        let headers = self.0.get_or_insert_default();
        headers.append("ratelimit", value);
        headers.append("ratelimit-policy", &*limiter.policy_header);
    }
}

fn budget_request<'r>(
    gateway: &Gateway,
    facts: &'r RequestFacts,
    record: &'r RequestRecord,
    subject: Option<&'r str>,
) -> BudgetRequest<'r> {
    BudgetRequest {
        content: facts.content(),
        alternatives: &facts.alternatives,
        client: record.slot().client(),
        address: facts.client,
        consumer: record.consumer.as_ref(),
        subject,
        now: gateway.world.clock.now(),
    }
}
