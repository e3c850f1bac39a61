//! The plan of a test fleet: its regions, nodes and tenants.

use std::fmt::Write;

use graticule_local_fleet::{Region, at};

use crate::Fleet;

/// Paris, under French law.
pub const EU_WEST: Region =
    Region { name: "eu-west", country: "FR", city: "Paris", coordinates: at(48.86, 2.35) };
/// London, under British law.
pub const UK: Region = Region { name: "uk", country: "GB", city: "London", coordinates: at(51.51, -0.13) };
/// A fictional region in the Atlantic Ocean.
pub const ATLANTIS: Region =
    Region { name: "atlantis", country: "PT", city: "Atlantis", coordinates: at(35.0, -35.0) };

/// The plan of a fleet.
#[derive(Debug, Clone)]
pub struct Plan {
    pub(crate) mesh: &'static str,
    pub(crate) regions: Vec<Region>,
    pub(crate) tenants: Vec<Tenant>,
    pub(crate) nodes_per_region: usize,
    pub(crate) backends_per_region: usize,
    pub(crate) over_wan: bool,
    /// The hosts of each certificate for clients.
    pub(crate) certificates: Vec<Vec<&'static str>>,
}

/// A tenant: its id, the part of its document before the pools, and the regions with a pool.
#[derive(Debug, Clone)]
pub(crate) struct Tenant {
    pub(crate) id: String,
    rules: String,
    pools: Vec<&'static str>,
}

impl Plan {
    /// Plans these regions, with one node and one backend each.
    pub fn new(regions: impl IntoIterator<Item = Region>) -> Self {
        Self {
            mesh: MESH,
            regions: regions.into_iter().collect(),
            tenants: Vec::new(),
            nodes_per_region: 1,
            backends_per_region: 1,
            over_wan: false,
            certificates: Vec::new(),
        }
    }

    /// Sets the name of the mesh.
    #[must_use]
    pub fn in_mesh(mut self, mesh: &'static str) -> Self {
        self.mesh = mesh;
        self
    }

    /// Sets the number of nodes in each region.
    #[must_use]
    pub fn nodes_per_region(mut self, nodes: usize) -> Self {
        self.nodes_per_region = nodes;
        self
    }

    /// Sets the number of backends in each region, which all tenants share.
    #[must_use]
    pub fn backends_per_region(mut self, backends: usize) -> Self {
        self.backends_per_region = backends;
        self
    }

    /// Enables HTTPS, and adds a certificate for these hosts.
    #[must_use]
    pub fn certificate(mut self, names: &[&'static str]) -> Self {
        self.certificates.push(names.to_vec());
        self
    }

    /// Delays traffic between regions by the time that light in glass needs for the distance.
    #[must_use]
    pub fn over_wan(mut self) -> Self {
        self.over_wan = true;
        self
    }

    /// Adds a tenant with pools in every region; `rules` are the matches, residency and routes of its
    /// document.
    #[must_use]
    pub fn tenant(self, id: &str, rules: &str) -> Self {
        let everywhere: Vec<_> = self.regions.iter().map(|region| region.name).collect();
        self.tenant_in(id, rules, everywhere)
    }

    /// Adds a tenant with pools in some regions only.
    #[must_use]
    pub fn tenant_in(mut self, id: &str, rules: &str, pools: impl Into<Vec<&'static str>>) -> Self {
        self.tenants.push(Tenant { id: id.to_owned(), rules: rules.to_owned(), pools: pools.into() });
        self
    }

    /// Starts the fleet, and waits until all nodes are connected.
    pub async fn start(self) -> Fleet {
        Fleet::start(self).await
    }
}

impl Tenant {
    /// Returns its document; `backends` returns the addresses in a region.
    pub(crate) fn document(&self, backends: impl Fn(&str) -> Vec<String>) -> String {
        let mut text = format!("version = 1\nid = \"{}\"\n{}\n", self.id, self.rules);
        for region in &self.pools {
            let addresses = backends(region);
            write!(text, "\n[pools.{region}]\nbackends = {addresses:?}\n{CHECK}\n")
                .expect("strings can be written to");
        }
        text
    }
}

/// The default name of the mesh.
const MESH: &str = "trial";
/// Has a short interval, and a timeout that is long enough for a loaded machine. It is the same for all
/// tenants, so that they share the result.
const CHECK: &str = "check = { path = \"/healthz\", host = \"backend.test\", interval = \"500ms\", \
     timeout = \"500ms\", fall = 2, rise = 1 }";
