//! Peers and regions for tests.

#![expect(clippy::unwrap_used, reason = "for the tests of this and other crates")]

use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::PeerId;
use graticule_node_policy::policy::testing::tenant_id;

use super::{Condition, Cost, ExceptionSet, Exceptions, PeerState, RegionState};

pub fn exceptions(ids: &[&str]) -> Arc<ExceptionSet> {
    Arc::new(Exceptions::new(ids.iter().map(|id| tenant_id(id))).into())
}

pub fn peer(id: u32, condition: Condition) -> PeerState {
    PeerState {
        id: PeerId(id),
        node: format!("node-{id}").parse().unwrap(),
        condition,
        exceptions: Arc::default(),
        load: None,
        rtt: None,
        awaited_until: None,
        is_unconfirmed: false,
        unused_for: Duration::ZERO,
    }
}

pub fn region_state(cost_ms: u32, load: f32, peers: Vec<PeerState>) -> RegionState {
    RegionState { cost: Cost(cost_ms * 1_000), load, peers }
}
