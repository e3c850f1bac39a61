//! Charges a client's request to its tenant's budgets, and tells the client what remains of them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{BudgetUnit, Life, Tenant, TenantId, TenantIndex};
use graticule_node_routing::budget::{BudgetRequest, Budgets, Exceeded, Permits, Remaining};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::quota::{CountName, Tally};
use graticule_node_state::QuotaControl;
use tokio::time::Instant;

use super::failover::Failover;
use super::parse::RequestFacts;
use crate::gateway::{Gateway, RequestRecord};

pub(super) mod quotas;
mod receipt;

use quotas::{EdgeQuotas, QuotaStop, ask_for_allowance};
use receipt::Receipt;

/// The headers that budgets add to the response of one request, usually none, and what it has paid.
#[derive(Default)]
pub(super) struct EdgeBudgets(pub(super) Option<Box<Headers>>, Receipt);

/// The request that is charged. `record` holds its permits until it has ended.
pub(super) struct Charging<'r> {
    pub(super) gateway: &'r Gateway,
    pub(super) facts: &'r RequestFacts,
    /// The subject of the caller's token or certificate.
    pub(super) subject: Option<&'r str>,
    pub(super) record: &'r mut RequestRecord,
}

/// Why a request is not admitted now.
#[derive(derive_more::From)]
pub(super) enum BudgetStop {
    #[from]
    Refuse(Reason),
    AwaitAllowance(Box<AllowanceWait>),
}

/// A request for which this node has no allowance of a quota yet.
pub(super) struct AllowanceWait {
    tenant: TenantId,
    life: Life,
    tallies: Vec<Arc<Tally>>,
    paid: Paid,
}

/// The budgets that a waiting request was charged to already.
#[derive(Default)]
struct Paid {
    rates: bool,
    quotas: Vec<CountName>,
}

impl EdgeBudgets {
    /// Admits a request to all budgets, or to none.
    pub(super) fn charge(
        &mut self,
        mut charging: Charging<'_>,
        snapshot: &Snapshot,
        index: TenantIndex,
    ) -> Result<(), BudgetStop> {
        let tenant = snapshot.policy.tenant(index);
        let Some(tenant) = tenant.filter(|tenant| snapshot.budgets.quotas.of(index, tenant).next().is_some())
        else {
            let Charging { gateway, facts, subject, record } = charging;
            let request = budget_request(gateway, tenant.map(Arc::as_ref), facts, record, subject);
            record.permits = self.charge_rates(&snapshot.budgets, index, &request)?;
            return Ok(());
        };
        let mut paid = Paid::default();
        self.charge_with_quotas(&mut charging, snapshot, index, &mut paid, true).map_err(|stop| match stop {
            QuotaStop::Refused(reason) => BudgetStop::Refuse(reason),
            QuotaStop::Pending(tallies) => BudgetStop::AwaitAllowance(Box::new(AllowanceWait {
                tenant: tenant.id.clone(),
                life: tenant.life.clone(),
                tallies,
                paid,
            })),
        })
    }

    /// Waits until the request is admitted or refused. The documents may change meanwhile.
    pub(super) async fn await_allowance(
        &mut self,
        mut charging: Charging<'_>,
        wait: AllowanceWait,
    ) -> Result<(), Reason> {
        let AllowanceWait { tenant, life, mut tallies, mut paid } = wait;
        let gateway = charging.gateway;
        let control = &gateway.shared.quotas;
        let deadline = Instant::now() + QuotaControl::WAIT_MAX;
        control.waits.fetch_add(1, Ordering::Relaxed);
        while Instant::now() < deadline {
            let wishes = ask_for_allowance(control, &tallies).await;
            let snapshot = gateway.snapshot();
            let index = snapshot.policy.tenant_in_life(&tenant, &life).ok_or(Reason::UnknownTenant)?;
            let charged = self.charge_with_quotas(
                &mut charging,
                &snapshot,
                index,
                &mut paid,
                Instant::now() < deadline,
            );
            drop(wishes);
            match charged {
                Ok(()) => return Ok(()),
                Err(QuotaStop::Refused(reason)) => return Err(reason),
                Err(QuotaStop::Pending(pending)) => tallies = pending,
            }
        }
        Err(Reason::BudgetUnavailable)
    }

    /// Quotas are checked first and charged last, so that a request that a rate rejects does not count.
    fn charge_with_quotas(
        &mut self,
        Charging { gateway, facts, subject, record }: &mut Charging<'_>,
        snapshot: &Snapshot,
        index: TenantIndex,
        paid: &mut Paid,
        may_wait: bool,
    ) -> Result<(), QuotaStop> {
        let Some(tenant) = snapshot.policy.tenant(index) else { return Ok(()) };
        let request = budget_request(gateway, Some(tenant), facts, record, *subject);
        let quotas = EdgeQuotas {
            quotas: snapshot
                .budgets
                .quotas
                .among(index, request.candidates(tenant))
                .filter(|(budget, _)| !budget.is_for_models()),
            request: &request,
            control: &gateway.shared.quotas,
            now_s: gateway.shared.time.now_s(&*gateway.world.clock),
        };
        quotas.check(&paid.quotas, may_wait, &mut self.0)?;
        let permits = (!paid.rates).then(|| self.charge_rates(&snapshot.budgets, index, &request));
        let permits = permits.transpose().map_err(QuotaStop::Refused)?;
        paid.rates = true;
        let taken = quotas.take(&mut paid.quotas, &mut self.1).inspect(|()| quotas.expose(&mut self.0));
        drop(quotas);
        record.permits.extend(permits.into_iter().flatten());
        taken
    }

    #[inline]
    fn charge_rates(
        &mut self,
        budgets: &Budgets,
        tenant: TenantIndex,
        request: &BudgetRequest<'_>,
    ) -> Result<Permits, Reason> {
        let permits = budgets.admit(tenant, request).map_err(|exceeded| self.reject(&exceeded))?;
        for remaining in budgets.remaining(tenant, BudgetUnit::Requests, request) {
            self.expose(remaining);
        }
        Ok(permits)
    }

    /// Charges a request that is not authorized, for `reason`, to the budgets that count such requests. Returns the
    /// reason that the client gets.
    pub(super) fn charge_refused(
        &mut self,
        gateway: &Gateway,
        snapshot: &Snapshot,
        tenant: Option<TenantIndex>,
        facts: &RequestFacts,
        record: &RequestRecord,
        reason: Reason,
    ) -> Reason {
        // Neither an issuer that is down nor a password that was not checked is the client's fault.
        if matches!(reason, Reason::IssuerUnavailable | Reason::Overloaded) {
            return reason;
        }
        let Some(tenant) = tenant else { return reason };
        let document = snapshot.policy.tenant(tenant).map(Arc::as_ref);
        match snapshot.budgets.charge_refused(tenant, &budget_request(gateway, document, facts, record, None))
        {
            Ok(()) => reason,
            Err(exceeded) => self.reject(&exceeded),
        }
    }

    /// Gives back the units of quotas if a request has failed for `reason` before any backend could get it.
    #[cold]
    pub(super) fn refund(&mut self, gateway: &Gateway, failover: &Failover, reason: Reason) {
        if !failover.is_in_doubt() {
            self.1.refund(&gateway.shared.quotas, reason);
        }
    }

    /// Adds the headers of the budgets to the response.
    #[inline]
    pub(super) fn finish(&self, response: &mut Headers) {
        if let Some(headers) = &self.0 {
            response.append_all(headers);
        }
    }

    /// Returns the quoted name of the budget that has refused the request, as the client is told it.
    pub(super) fn exceeded(&self) -> Option<&str> {
        let line = self.0.as_ref()?.get_all("ratelimit").next_back()?;
        str::from_utf8(line).ok()?.split(';').next()
    }

    /// Tells the client which budget it has exceeded, and when to try again.
    pub(super) fn reject(&mut self, exceeded: &Exceeded<'_>) -> Reason {
        let seconds = exceeded.retry_after_seconds();
        self.0.get_or_insert_default().append("retry-after", seconds.to_string());
        self.expose(Remaining { limiter: exceeded.limiter, requests: 0, seconds: Some(seconds) });
        exceeded.reason()
    }

    /// Describes a budget as in draft-ietf-httpapi-ratelimit-headers.
    pub(super) fn expose(&mut self, Remaining { limiter, requests, seconds }: Remaining<'_>) {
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
    tenant: Option<&'r Tenant>,
    facts: &'r RequestFacts,
    record: &'r RequestRecord,
    subject: Option<&'r str>,
) -> BudgetRequest<'r> {
    let content = facts.content();
    BudgetRequest {
        content,
        rule: tenant.and_then(|tenant| tenant.rule_name(&content)),
        alternatives: &facts.alternatives,
        client: record.slot().client(),
        address: facts.client,
        country: record.client_country(),
        pin: record.pin.as_deref(),
        consumer: record.consumer.as_ref(),
        subject,
        now: gateway.world.clock.now(),
    }
}
