//! Charges a request to a model to its tenant's budgets of tokens and cost, and records its usage.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use graticule_node_base::Reason;
use graticule_node_base::cost::Cost;
use graticule_node_base::model::Tokens;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{BudgetUnit, ConsumerName, Life, PlanName, TenantId, TenantIndex};
use graticule_node_routing::budget::{BudgetRequest, Reservation};
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::QuotaControl;
use graticule_node_usage_core::{ModelAmounts, ModelKey, UsageKey};
use tokio::time::Instant;

use crate::gateway::Gateway;
use crate::pipeline::budgets::EdgeBudgets;
use crate::pipeline::budgets::quotas::{EdgeQuotas, HeldQuota, QuotaStop, ask_for_allowance};

/// What the serving node has reserved for one request. Dropping it refunds that.
#[derive(Debug)]
pub(super) struct TokenAccount {
    gateway: Rc<Gateway>,
    tenant: TenantId,
    life: Life,
    plan: Option<PlanName>,
    consumer: Option<ConsumerName>,
    rates: Reservation,
    quotas: Vec<HeldQuota>,
    headers: Headers,
}

/// The refusal of a request by a budget of tokens or cost.
#[derive(Debug)]
pub(super) struct TokenRefusal {
    pub(super) reason: Reason,
    /// They name the budget, and say when to try again.
    pub(super) headers: Headers,
}

/// What a request is expected to use, or has used.
#[derive(Clone, Copy)]
struct Expense {
    tokens: u64,
    cost: Option<Cost>,
}

impl TokenAccount {
    /// Reserves an estimate in all budgets that apply, or in none. It may wait for the allowance of a quota.
    pub(super) async fn reserve(
        gateway: &Rc<Gateway>,
        snapshot: &Snapshot,
        tenant: TenantIndex,
        request: &BudgetRequest<'_>,
        tokens: u64,
        cost: Option<Cost>,
    ) -> Result<Self, TokenRefusal> {
        let estimate = Expense { tokens, cost };
        let control = &gateway.shared.quotas;
        let deadline = Instant::now() + QuotaControl::WAIT_MAX;
        let mut budgets = EdgeBudgets::default();
        let mut admitted = Self::admit(gateway, snapshot, tenant, request, estimate, true, &mut budgets);
        if matches!(admitted, Err(QuotaStop::Pending(_))) {
            control.waits.fetch_add(1, Ordering::Relaxed);
        }
        loop {
            let _wishes = match admitted {
                Ok(account) => return Ok(account),
                Err(QuotaStop::Refused(reason)) => {
                    return Err(TokenRefusal { reason, headers: take_headers(&mut budgets) });
                }
                Err(QuotaStop::Pending(tallies)) => ask_for_allowance(control, &tallies).await,
            };
            // The documents may have changed meanwhile.
            let newest = gateway.snapshot();
            let index = snapshot
                .policy
                .tenant(tenant)
                .and_then(|tenant| newest.policy.tenant_in_life(&tenant.id, &tenant.life));
            let request = BudgetRequest { now: gateway.world.clock.now(), ..*request };
            let may_wait = Instant::now() < deadline;
            admitted = match index {
                Some(index) => {
                    Self::admit(gateway, &newest, index, &request, estimate, may_wait, &mut budgets)
                }
                None => Err(QuotaStop::Refused(Reason::UnknownTenant)),
            };
        }
    }

    /// Returns the headers that say what remains of the exposed budgets; usually none.
    pub(super) fn headers(&self) -> &Headers {
        &self.headers
    }

    /// Leaves the consumer's name out of the usage record, because this region may no longer record it.
    pub(super) fn forget_consumer(&mut self) {
        self.consumer = None;
    }

    /// Charges what the request has used in place of its estimate, and records it.
    pub(super) fn settle(self, provider: &str, model: &str, tokens: &Tokens, cost: Option<Cost>) {
        self.count(provider, model, tokens, cost);
        self.rates.settle(tokens.total(), self.gateway.world.clock.now());
    }

    /// Charges and records what a failed attempt has used, and keeps the estimate for the next one.
    pub(super) fn charge_attempt(&self, provider: &str, model: &str, tokens: &Tokens, cost: Option<Cost>) {
        self.count(provider, model, tokens, cost);
        self.rates.charge(tokens.total(), self.gateway.world.clock.now());
    }

    /// Quotas come first, so that what they refuse is no demand for a lease. A refusal leaves its headers in `budgets`.
    fn admit(
        gateway: &Rc<Gateway>,
        snapshot: &Snapshot,
        index: TenantIndex,
        request: &BudgetRequest<'_>,
        estimate: Expense,
        may_wait: bool,
        budgets: &mut EdgeBudgets,
    ) -> Result<Self, QuotaStop> {
        let tenant = snapshot.policy.tenant(index).ok_or(QuotaStop::Refused(Reason::UnknownTenant))?;
        let quotas = EdgeQuotas {
            quotas: snapshot
                .budgets
                .quotas
                .among(index, request.candidates(tenant))
                .filter(|(budget, _)| budget.is_for_models()),
            request,
            control: &gateway.shared.quotas,
            now_s: gateway.shared.time.now_s(&*gateway.world.clock),
        };
        quotas.check(&[], may_wait, &mut budgets.0)?;
        let held = quotas.hold(|unit| estimate.amount(unit), &mut budgets.0)?;
        let rates = snapshot.budgets.reserve(index, request, estimate.tokens);
        let rates = rates.map_err(|exceeded| QuotaStop::Refused(budgets.reject(&exceeded)))?;
        quotas.count_held();
        for remaining in snapshot.budgets.remaining(index, BudgetUnit::Tokens, request) {
            budgets.expose(remaining);
        }
        quotas.expose(&mut budgets.0);
        Ok(Self {
            gateway: Rc::clone(gateway),
            tenant: tenant.id.clone(),
            life: tenant.life.clone(),
            plan: tenant.plan.clone(),
            consumer: request.consumer.cloned(),
            rates,
            quotas: held,
            headers: take_headers(budgets),
        })
    }

    /// Adds to the quotas and to the usage records.
    fn count(&self, provider: &str, model: &str, tokens: &Tokens, cost: Option<Cost>) {
        let expense = Expense { tokens: tokens.total(), cost };
        for quota in &self.quotas {
            quota.tally.charge(expense.amount(quota.unit));
            self.gateway.shared.quotas.note_use(&quota.tally);
        }
        if self.gateway.meter.records_usage() {
            let model = Some(Box::new(ModelKey { provider: provider.to_owned(), model: model.to_owned() }));
            let key = UsageKey {
                tenant: self.tenant.clone(),
                life: self.life.clone(),
                plan: self.plan.clone(),
                consumer: self.consumer.clone(),
                model,
            };
            self.gateway.meter.count_model(key, ModelAmounts::of_request(tokens, cost));
        }
    }
}

impl Expense {
    fn amount(self, unit: BudgetUnit) -> u64 {
        match unit {
            // The edge has counted the request.
            BudgetUnit::Requests => 0,
            BudgetUnit::Tokens => self.tokens,
            BudgetUnit::Cost => self.cost.unwrap_or_default().0,
        }
    }
}

fn take_headers(budgets: &mut EdgeBudgets) -> Headers {
    budgets.0.take().map_or_default(|headers| *headers)
}
