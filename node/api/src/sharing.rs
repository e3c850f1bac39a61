//! How a node shares a pool among tenants.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The limit and the queues of a shared pool at one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PoolSharing {
    /// The name of the pool in the fleet document.
    pub pool: String,
    /// The number of requests that may wait for the heads of their responses.
    pub limit: u32,
    /// Whether the limit follows the response times. Otherwise, `requests_max` fixes it.
    pub adaptive: bool,
    /// The number of requests that count towards the limit.
    pub in_flight: u32,
    /// The number of requests in the queues of all tenants.
    pub waiting: u32,
    /// The tenants whose requests had to wait or overflowed in the last ten seconds: at most ten, with the most
    /// affected first.
    pub held_back: Vec<HeldBackTenant>,
}

/// A tenant that sends more than its share of a busy pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeldBackTenant {
    /// The tenant's id.
    pub tenant: String,
    /// The tenant's weight.
    pub weight: u32,
    /// The number of its requests that count towards the limit.
    pub in_flight: u32,
    /// The number of requests in its queue.
    pub waiting: u32,
}

impl fmt::Display for PoolSharing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pool, limit, in_flight, waiting, .. } = self;
        let kind = if self.adaptive { "adaptive" } else { "fixed" };
        write!(f, "shared pool {pool}: {in_flight} in flight, limit {limit} ({kind}), {waiting} waiting")?;
        for (at, HeldBackTenant { tenant, weight, waiting, .. }) in self.held_back.iter().enumerate() {
            let lead = if at == 0 { "; holds back" } else { "," };
            write!(f, "{lead} {tenant} (weight {weight}, {waiting} waiting)")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_the_tenants_that_are_held_back() {
        let held = |tenant: &str, waiting| HeldBackTenant {
            tenant: tenant.to_owned(),
            weight: 1,
            in_flight: 4,
            waiting,
        };
        let held_back = vec![held("acme", 30), held("shop", 2)];
        let sharing = PoolSharing {
            pool: "app".to_owned(),
            limit: 9,
            adaptive: true,
            in_flight: 8,
            waiting: 32,
            held_back,
        };
        assert_eq!(
            sharing.to_string(),
            "shared pool app: 8 in flight, limit 9 (adaptive), 32 waiting; \
             holds back acme (weight 1, 30 waiting), shop (weight 1, 2 waiting)"
        );
    }
}
