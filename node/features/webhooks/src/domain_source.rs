//! What webhooks need to know about domains, which other features manage.

use futures_util::future::LocalBoxFuture;
use graticule_node_api::Domain;
use graticule_node_policy::policy::{Tenant, TenantId};

pub trait DomainSource: Send + Sync {
    /// Returns the hosts of the selected tenants with their automatic certificates. Takes a while with many tenants.
    fn certificates(&self, is_selected: &dyn Fn(&Tenant) -> bool) -> Vec<Domain>;

    /// Looks up the domains whose records the customer of a tenant sets. Returns `None` if they cannot be read now.
    fn statuses<'a>(&'a self, tenant: &'a TenantId) -> LocalBoxFuture<'a, Option<Vec<Domain>>>;
}
