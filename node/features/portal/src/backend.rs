//! What the portal needs from the rest of a node: a publisher for its edits, and the reports of other features.

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
use graticule_node_api::tenants::{CallPage, DailyUsage, Locations, Rollout, UsageRows};
use graticule_node_api::{Domain, Problem, QuotaUsage};
use graticule_node_editing::{ApplicationEdit, ApplicationError};
use graticule_node_policy::policy::{Life, Tenant, TenantId};
use graticule_node_portal_core::query::CallsQuery;

/// Signs the edits of the portal, and adds them to the history.
#[async_trait(?Send)]
pub trait EditPublisher: Debug + Send + Sync {
    /// Returns whether this node takes part in a history, without which portals are read-only.
    fn has_history(&self) -> bool;

    /// Returns whether it also has a signing key.
    fn can_sign(&self) -> bool;

    /// Fails if the edit does not apply now. Returns `false` if a copy of its form has been published.
    async fn check(&self, edit: &Arc<PortalEdit>) -> Result<bool, PortalEditError>;

    /// Returns when the history has the edit.
    async fn publish(&self, edit: &Arc<PortalEdit>) -> Result<Published, PortalEditError>;

    /// Waits until the live nodes serve a change, and returns the nodes that have not confirmed it.
    async fn confirm(&self, tenant: &TenantId, published: Published) -> Result<Vec<String>, PortalEditError>;
}

/// What the fleet knows about a tenant. `None` for `consumers` selects all.
#[async_trait(?Send)]
pub trait TenantReports: Debug + Send + Sync {
    /// Returns whether this node records evidence.
    fn has_evidence(&self) -> bool;

    /// Returns a page of the call log. `consumers` takes the place of the consumer in the query.
    async fn calls(
        &self,
        tenant: &Tenant,
        consumers: Option<CallSelection>,
        query: &CallsQuery,
    ) -> Result<CallPage, Problem>;

    /// Returns the totals by day, by operation and by consumer.
    async fn usage(
        &self,
        tenant: &Tenant,
        consumers: Option<CallSelection>,
        days: LastDays,
    ) -> Result<DailyUsage, Problem>;

    /// Returns one row for each day, consumer and operation.
    async fn usage_rows(
        &self,
        tenant: &Tenant,
        consumers: Option<CallSelection>,
        days: LastDays,
    ) -> Result<UsageRows, Problem>;

    /// Returns one row for each consumer and API that it has called.
    async fn callers(&self, tenant: &Tenant, days: LastDays) -> Result<UsageRows, Problem>;

    /// Returns in which countries calls were received and served.
    async fn locations(&self, tenant: &Tenant, days: LastDays) -> Result<Locations, Problem>;

    /// Returns the counts that limit these consumers, including those that they share with others.
    async fn quotas(&self, tenant: &Tenant, consumers: Option<&[String]>)
    -> Result<Vec<QuotaUsage>, Problem>;

    /// Returns `None` if the domains cannot be read now.
    async fn domains(&self, tenant: &Tenant) -> Option<Vec<Domain>>;

    /// Returns the report of a month such as `2027-01` in JSON. Only an admin of the tenant may get it.
    async fn evidence(&self, tenant: &Tenant, month: &str) -> Result<Vec<u8>, Problem>;
}

/// Whose calls a report includes.
#[derive(Debug, Clone, Default)]
pub struct CallSelection {
    pub consumers: Vec<String>,
    /// All applications of these lineages, including deleted ones.
    pub lineages: Vec<String>,
    /// Whether it includes the calls without a consumer.
    pub has_anonymous: bool,
    /// The ids of keys. It includes the calls without a consumer that have one of them. Totals cannot be selected so.
    pub revoked_keys: Vec<String>,
}

/// A number of days that ends with today.
#[derive(Debug, Clone, Copy)]
pub struct LastDays {
    pub count: u32,
    /// In seconds since 1970.
    pub now_s: u64,
}

/// An edit for one life of a tenant.
#[derive(Debug)]
pub struct PortalEdit {
    pub tenant: TenantId,
    pub life: Life,
    pub edit: ApplicationEdit,
    /// The same for all copies of a form, of which the history takes only the first.
    pub idempotency_key: [u8; 16],
}

/// A change that the history has, and that nodes may not serve yet.
#[derive(Debug)]
pub struct Published {
    /// `None` if the document has needed no change.
    pub rollout: Option<Rollout>,
    /// Whether it is the change of an earlier copy of the form.
    pub is_repeated: bool,
}

/// Why an edit of the portal has not succeeded.
#[derive(Debug)]
pub enum PortalEditError {
    /// The tenant was removed, or the id has another life.
    TenantGone,
    NotManaged,
    /// The document has no room for more applications, requests or keys.
    DocumentFull,
    Application(ApplicationError),
    /// A copy of the form was published too long ago to repeat its result, or its key has been revoked since.
    Outdated,
    /// Other changes kept coming first, or there is no leader. Nothing was published.
    Busy,
    /// The change may still take effect.
    Unavailable,
    /// The tenant API has refused. Its reason is for the operator, and can quote the plan.
    Refused(String),
}
