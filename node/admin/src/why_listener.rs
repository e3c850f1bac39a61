//! The stage in which `why` says at which listener clients reach a tenant.

use graticule_node_api::WhyStage;
use graticule_node_policy::policy::{ListenerName, Policy, Tenant};

/// Returns the stage that names the tenant's listener, or `None` if no tenant has a named listener.
pub(super) fn stage(policy: &Policy, tenant: &Tenant) -> Option<WhyStage> {
    let name = tenant.listener.as_ref().map_or(ListenerName::DEFAULT, ListenerName::as_str);
    policy.claims.at_each().nth(1).is_some().then(|| WhyStage {
        stage: "listener".to_owned(),
        route: None,
        result: "applies".to_owned(),
        detail: format!("only clients of the listener `{name}` reach this tenant"),
    })
}
