//! The report that a worker sends to the health monitor: a sample, the pool that it measures, and why the request went there.

use std::sync::Arc;

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{PoolIndex, Tenant};

use super::sample::Sample;

/// A sample of one attempt, with the tenant and the pool whose health it shows.
#[derive(Debug, Clone)]
pub struct Report {
    pub tenant: Arc<Tenant>,
    pub destination: Destination,
    pub sample: Sample,
}

/// Where an attempt has gone, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination {
    pub pool: RegionalPool,
    pub placement: Placement,
}

/// One of a tenant's pools in one region. The pools of a split count as its first one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegionalPool {
    pub region: RegionIndex,
    pub pool: PoolIndex,
}

/// Why an attempt has gone to its region. It is unrelated to the placement of a tenant's primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    FirstChoice,
    /// Its client has moved, but it stays to show whether the region has recovered.
    Probe,
    /// This node has spilled it from another region.
    SpilledFrom(RegionIndex),
    /// Its edge has spilled it to this node.
    SpilledByPeer,
    /// A region that it would prefer is down, so it cannot return.
    Failover,
}

impl Placement {
    /// Returns whether the request is another region's. It then gets only the capacity that this one can spare.
    #[inline]
    pub fn is_guest(self) -> bool {
        !matches!(self, Self::FirstChoice | Self::Probe)
    }
}
