//! Lets the `acme` feature publish DNS-01 challenges through the name servers of the `dns` feature. The adapter is here
//! because features must not depend on each other.

use futures_util::future::LocalBoxFuture;
use graticule_node_acme::ChallengeZone;
use graticule_node_dns::ChallengePublisher;
use graticule_node_dns_core::Challenge;
use graticule_node_policy::policy::{Policy, TenantId};

pub(super) struct FleetZone(pub(super) ChallengePublisher);

impl ChallengeZone for FleetZone {
    fn accepts(&self, policy: &Policy, tenant: &TenantId) -> bool {
        Challenge { tenant: tenant.clone(), value: String::new() }.is_permitted(policy, &self.0.region)
    }

    fn publish(&self, tenant: TenantId, value: String) -> LocalBoxFuture<'_, bool> {
        Box::pin(self.0.publish(Challenge { tenant, value }))
    }

    fn withdraw(&self, tenant: TenantId, value: String) {
        self.0.withdraw(Challenge { tenant, value });
    }
}
