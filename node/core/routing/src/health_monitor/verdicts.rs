//! The message in which a node tells its neighbours which pools it avoids. It is CBOR, in which later releases can add
//! fields, and has nothing about any client.

use graticule_gossip_core::RegionName;
use graticule_node_atomics::Moment;
use graticule_node_policy::policy::{PoolIndex, Tenant};
use minicbor::{Decode, Encode};

use super::{Monitor, Monitored, Subject};
use crate::decide::Snapshot;
use crate::spill::{BackendSet, Part, RegionalPool, Verdict, tenant_hash};

#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct PoolVerdict {
    #[n(0)]
    tenant: String,
    #[n(1)]
    pool: u16,
    #[n(2)]
    region: String,
    /// A node whose documents have other backends for the pool, or another incarnation of the tenant, ignores the verdict.
    #[n(3)]
    identity: u64,
    /// Whether it concerns all tenants with these backends.
    #[n(4)]
    is_of_backends: bool,
    #[n(5)]
    part: Option<Part>,
    #[n(6)]
    verdict: Verdict,
}

impl Monitor {
    /// Returns the verdicts of the last whole tick; empty if there are none.
    pub fn encode_verdicts(&self) -> Vec<u8> {
        let mut encoded = Vec::new();
        if !self.verdicts.is_empty() {
            // Writing to a vector cannot fail.
            let _ = minicbor::encode(&self.verdicts, &mut encoded);
        }
        encoded
    }

    /// Begins with a neighbour's verdicts where this node has none. What is malformed or does not apply is ignored.
    pub fn adopt_verdicts(&mut self, encoded: &[u8], snapshot: &Snapshot, now: Moment) {
        self.follow_regions(snapshot);
        let verdicts: Vec<PoolVerdict> = minicbor::decode(encoded).unwrap_or_default();
        for verdict in verdicts.iter().take(VERDICTS_MAX) {
            if let Some(monitored) = self.subject_of(verdict, snapshot, now) {
                monitored.health.adopt(verdict.part, &verdict.verdict, now);
            }
        }
    }

    fn subject_of(
        &mut self,
        verdict: &PoolVerdict,
        snapshot: &Snapshot,
        now: Moment,
    ) -> Option<&mut Monitored> {
        let policy = &snapshot.policy;
        let tenant = policy.tenant(policy.tenant_by_id(&verdict.tenant.parse().ok()?)?)?;
        let region = policy.fleet.region_by_name(&verdict.region.parse().ok()?)?;
        let pool = RegionalPool { region, pool: PoolIndex(verdict.pool) };
        let backends =
            BackendSet::of(tenant, pool).filter(|set| identity(tenant, *set) == verdict.identity)?;
        let subject = if verdict.is_of_backends {
            Subject::Backends(backends)
        } else {
            Subject::Pool(tenant.id.clone(), pool.pool)
        };
        self.monitored(subject, tenant, pool, now)
    }
}

impl Monitored {
    pub(super) fn add_verdicts(
        &self,
        is_of_backends: bool,
        regions: &[RegionName],
        all: &mut Vec<PoolVerdict>,
        now: Moment,
    ) {
        let Some((region, backends)) = regions.get(self.pool.region.position()).zip(self.backends) else {
            return;
        };
        let verdicts = self.health.verdicts(now).map(|(part, verdict)| PoolVerdict {
            tenant: self.tenant.id.to_string(),
            pool: self.pool.pool.0,
            region: region.to_string(),
            identity: identity(&self.tenant, backends),
            is_of_backends,
            part,
            verdict,
        });
        all.extend(verdicts.take(VERDICTS_MAX - all.len()));
    }
}

fn identity(tenant: &Tenant, backends: BackendSet) -> u64 {
    tenant_hash(tenant) ^ backends.0
}

/// Each takes about 300 bytes. Those about sets of backends come first.
const VERDICTS_MAX: usize = 200;
