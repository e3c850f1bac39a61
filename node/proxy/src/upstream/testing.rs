//! Pools for tests.

use std::net::SocketAddr;
use std::sync::Arc;

use graticule_node_atomics::{Moment, RetryBudget};
use graticule_node_config::config::WorkerLimits;
use graticule_node_policy::policy::{Pool, PoolIndex, TenantIndex};
use graticule_node_routing::pool::{Condition, Member, MemberId, PoolState};
use tokio::sync::mpsc;

use super::{PoolContext, TargetPool, Trust};

/// A pool whose backends are all usable.
pub(crate) struct OnePool {
    pub pool: Pool,
    pub(crate) state: Arc<PoolState>,
    pub budget: RetryBudget,
}

impl OnePool {
    pub(crate) fn new(backends: &[SocketAddr], pool: &Pool) -> Self {
        let member = |(at, address): (usize, &SocketAddr)| Member {
            address: *address,
            weight: 1,
            condition: Condition::Usable,
            since: None,
            id: MemberId(at as u64),
            streak: Arc::default(),
            counts: Arc::default(),
        };
        let members = backends.iter().enumerate().map(member).collect();
        let state = PoolState::new(pool, members, false, Arc::default(), Moment::default());
        Self { pool: pool.clone(), state: Arc::new(state), budget: RetryBudget::new() }
    }

    pub(crate) fn target(&self) -> TargetPool<'_> {
        TargetPool {
            tenant: TenantIndex(0),
            index: PoolIndex::UNNAMED,
            pool: &self.pool,
            state: &self.state,
            budget: &self.budget,
            shared: None,
            client: None,
            last_attempt: None,
        }
    }
}

/// Returns links that discard reports of failures, without any authorities.
pub(crate) fn links() -> PoolContext {
    PoolContext {
        failing: mpsc::channel(1).0,
        trust: Trust::default(),
        limits: WorkerLimits::default(),
        spares: super::SpareConnections::default(),
    }
}
