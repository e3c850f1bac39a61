//! Runs an operator's own documents in a simulated fleet, as a rehearsal does.
//!
//! This module derives requests that reach the tenants of the documents. It also replaces what only the real fleet has,
//! such as backends, credentials and files, with simulated substitutes, which are called stand-ins.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use graticule_node_api::DownPool;
use graticule_node_base::RegionSet;
use graticule_node_control::documents::Documents;
use graticule_node_policy::document::LoadedDocuments;
use graticule_node_policy::policy::{Policy, PoolIndex, Primary, Tenant, TenantIndex};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::{Disk, World};
use toml::{Table, Value};

use crate::plan::RegionPlan;

mod call;
mod flows;
mod keys;
mod prompts;
mod request;
mod stand_ins;

pub(crate) use call::{Call, Presented};
pub(crate) use flows::{Flow, FlowClass, Flows};
pub(crate) use prompts::{PromptBody, aim_at_model};
pub(crate) use request::{Caller, TenantRequest};
pub(crate) use stand_ins::{Limits, UNCONFIRMED_MAX, stand_ins, validate};

/// A directory of valid documents.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) loaded: LoadedDocuments,
    disk: Arc<dyn Disk>,
    fleet: Table,
    /// The real time in seconds since 1970, which decides which keys have expired and which routes are retired.
    now_s: u64,
    pub(crate) outages: Outages,
    /// The primaries that the real fleet has elsewhere than the documents say, by the position of their tenant.
    pub(crate) moved: BTreeMap<usize, Primary>,
}

/// Where the backends of the real fleet are down now.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    pub(crate) pools: BTreeMap<DownPool, RegionSet>,
    /// The regions where some are down, and nothing says which.
    pub(crate) regions: RegionSet,
}

impl Outages {
    /// Returns the regions in which a pool of a tenant cannot be relied on.
    fn of(&self, tenant: &Tenant, index: PoolIndex) -> RegionSet {
        let pool = match tenant.shared_pool_at(index) {
            Some(shared) => DownPool { tenant: None, name: Some(shared.to_string()) },
            _ if index == PoolIndex::MODELS => return RegionSet::EMPTY,
            _ => DownPool {
                tenant: Some(tenant.id.to_string()),
                name: tenant.pool_name(index).map(ToString::to_string),
            },
        };
        self.pools.get(&pool).map_or(self.regions, |down| down.union(self.regions))
    }
}

impl Directory {
    /// Reads a directory as `graticule check` does, and fails with the same diagnostics.
    pub(crate) fn read(path: &Path, disk: Arc<dyn Disk>) -> Result<Self, Vec<Diagnostic>> {
        let documents = Documents::new(path.to_owned(), Arc::clone(&disk));
        let loaded = documents.load()?;
        // If the file has just vanished, the validation of the stand-ins reports that.
        let fleet = read_table(&*disk, &documents.fleet()).unwrap_or_default();
        Ok(Self {
            loaded,
            disk,
            fleet,
            now_s: World::system().clock.wall_s(),
            outages: Outages::default(),
            moved: BTreeMap::new(),
        })
    }

    pub(crate) fn policy(&self) -> &Policy {
        &self.loaded.policy
    }

    /// Returns the position of a tenant among those of the policy.
    pub(crate) fn find(&self, id: &str) -> Option<usize> {
        self.policy().tenant_by_id(&id.parse().ok()?).map(|TenantIndex(position)| position as usize)
    }

    pub(crate) fn tenant(&self, position: usize) -> &Tenant {
        &self.policy().tenants[position]
    }

    /// Returns a tenant's primary in its present place.
    pub(crate) fn primary(&self, position: usize) -> Option<&Primary> {
        self.moved.get(&position).or(self.tenant(position).primary.as_deref())
    }

    /// Returns the pool that takes the place of a tenant's unnamed one, or `None` if the documents lack it.
    fn cell(&self, position: usize) -> Option<PoolIndex> {
        let Some(name) = self.primary(position).and_then(|primary| primary.pool.as_ref()) else {
            return Some(PoolIndex::UNNAMED);
        };
        let tenant = self.tenant(position);
        tenant.pool_indexes().find(|index| tenant.pool_name(*index) == Some(name))
    }

    /// Returns the regions in the order of the policy, each with one node and the backends of its largest pool.
    pub(crate) fn regions(&self) -> Vec<RegionPlan> {
        let regions = self.policy().fleet.regions.iter().map(|region| RegionPlan {
            labels: region.labels.iter().map(|label| label.as_str().to_owned()).collect(),
            ..RegionPlan::new(region.name.as_str(), region.country, region.coordinates)
        });
        let mut regions: Vec<_> = regions.collect();
        for (region, pool) in self.policy().all_pools() {
            let backends = &mut regions[region.position()].backends;
            *backends =
                pool.backends.len().clamp(usize::from(*backends), RegionPlan::BACKENDS_MAX.into()) as u8;
        }
        regions
    }

    pub(crate) fn region_names(&self, regions: RegionSet) -> Vec<String> {
        regions.iter().map(|region| self.policy().fleet.regions[region.position()].name.to_string()).collect()
    }

    /// Returns the country codes of the fleet's sets, by name.
    pub(crate) fn sets(&self) -> BTreeMap<&str, Vec<&str>> {
        let sets = self.fleet.get("sets").and_then(Value::as_table).into_iter().flatten();
        sets.map(|(name, set)| {
            (name.as_str(), set.as_array().into_iter().flatten().filter_map(Value::as_str).collect())
        })
        .collect()
    }

    /// Returns a tenant's document as it is written, without the keys of its plan.
    pub(crate) fn written(&self, tenant: usize) -> io::Result<Table> {
        read_table(&*self.disk, Path::new(self.loaded.documents.tenants[tenant].file()))
    }
}

fn read_table(disk: &dyn Disk, path: &Path) -> io::Result<Table> {
    let text = disk.read(path, Source::BYTES_MAX).ok().and_then(|text| Source::new("", text).decoded());
    let changed = || io::Error::other(format!("{} has changed while it was read; try again", path.display()));
    text.and_then(|text| text.parse().ok()).ok_or_else(changed)
}
