//! Implements the traits through which the portal and webhooks publish edits, and read calls, usage, quotas and domains.
//!
//! Features do not depend on each other, so the tenant API connects them.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::LocalBoxFuture;
use graticule_node_api::tenants::{CallPage, DailyUsage, Locations, UsageRows};
use graticule_node_api::{Domain, Problem, QuotaUsage};
use graticule_node_calls::fleet::{self as calls, CallSearch};
use graticule_node_calls_core::{Days, Filter};
use graticule_node_evidence::reports::report_for_portal;
use graticule_node_policy::policy::{Tenant, TenantId};
use graticule_node_portal::backend::{
    CallSelection, EditPublisher, LastDays, PortalEdit, PortalEditError, Published, TenantReports,
};
use graticule_node_portal_core::query::CallsQuery;
use graticule_node_webhooks::DomainSource;

use crate::{TenantApiState, domains, portal, portal_edits, quotas, served_domains};

#[async_trait(?Send)]
impl EditPublisher for TenantApiState {
    fn has_history(&self) -> bool {
        self.history.is_some()
    }

    fn can_sign(&self) -> bool {
        self.publisher.is_some() && self.history.is_some()
    }

    async fn check(&self, edit: &Arc<PortalEdit>) -> Result<bool, PortalEditError> {
        portal_edits::check(self, edit).await
    }

    async fn publish(&self, edit: &Arc<PortalEdit>) -> Result<Published, PortalEditError> {
        Box::pin(portal_edits::publish(self, edit)).await
    }

    async fn confirm(&self, tenant: &TenantId, published: Published) -> Result<Vec<String>, PortalEditError> {
        portal_edits::confirm(self, tenant, published).await
    }
}

#[async_trait(?Send)]
impl TenantReports for TenantApiState {
    fn has_evidence(&self) -> bool {
        self.evidence.recorder().is_ok()
    }

    async fn calls(
        &self,
        tenant: &Tenant,
        consumers: Option<CallSelection>,
        query: &CallsQuery,
    ) -> Result<CallPage, Problem> {
        let CallsQuery { api, operation, status_class, request_id, cursor, .. } = query.clone();
        let filter = Filter { consumers: consumers.map(filter_entries), api, operation };
        let search = CallSearch { filter, status_class, request_id, cursor, limit: CallsQuery::LIMIT };
        calls::calls(&self.calls, tenant, search).await
    }

    async fn usage(
        &self,
        tenant: &Tenant,
        consumers: Option<CallSelection>,
        days: LastDays,
    ) -> Result<DailyUsage, Problem> {
        let filter = Filter { consumers: consumers.map(filter_entries), ..Filter::default() };
        calls::usage(&self.calls, tenant, filter, Days::last(days.count, days.now_s)).await
    }

    async fn usage_rows(
        &self,
        tenant: &Tenant,
        consumers: Option<CallSelection>,
        days: LastDays,
    ) -> Result<UsageRows, Problem> {
        let filter = Filter { consumers: consumers.map(filter_entries), ..Filter::default() };
        calls::usage_rows(&self.calls, tenant, filter, Days::last(days.count, days.now_s)).await
    }

    async fn callers(&self, tenant: &Tenant, days: LastDays) -> Result<UsageRows, Problem> {
        calls::callers(&self.calls, tenant, Days::last(days.count, days.now_s)).await
    }

    async fn locations(&self, tenant: &Tenant, days: LastDays) -> Result<Locations, Problem> {
        calls::locations(&self.calls, tenant, Days::last(days.count, days.now_s)).await
    }

    async fn quotas(
        &self,
        tenant: &Tenant,
        consumers: Option<&[String]>,
    ) -> Result<Vec<QuotaUsage>, Problem> {
        quotas::read_limiting(self, tenant, consumers).await
    }

    async fn domains(&self, tenant: &Tenant) -> Option<Vec<Domain>> {
        portal::domains(self, tenant).await
    }

    async fn evidence(&self, tenant: &Tenant, month: &str) -> Result<Vec<u8>, Problem> {
        report_for_portal(&self.evidence, tenant, month).await
    }
}

fn filter_entries(selection: CallSelection) -> Vec<String> {
    let CallSelection { mut consumers, lineages, has_anonymous, revoked_keys } = selection;
    consumers.extend(lineages.iter().map(|lineage| format!("{lineage}{}", Filter::LINEAGE_SUFFIX)));
    consumers.extend(has_anonymous.then(|| Filter::ANONYMOUS.to_owned()));
    consumers.extend(revoked_keys.iter().map(|key| format!("{}{key}", Filter::ANONYMOUS)));
    consumers
}

impl DomainSource for TenantApiState {
    fn certificates(&self, is_selected: &dyn Fn(&Tenant) -> bool) -> Vec<Domain> {
        let report = self.domains.acme.as_ref().map(|acme| graticule_node_acme::report(acme, is_selected));
        report.unwrap_or_default().domains
    }

    fn statuses<'a>(&'a self, tenant: &'a TenantId) -> LocalBoxFuture<'a, Option<Vec<Domain>>> {
        Box::pin(async move {
            match self.founded_history() {
                Some(history) => domains::statuses(self, history, tenant).await,
                None => {
                    Some(served_domains::collect(&self.domains, Some(tenant.to_string())).await.ok()?.domains)
                }
            }
        })
    }
}
