//! The fleet document and the tenant documents of a planned fleet.

use std::fmt::Write;
use std::net::SocketAddr;

use graticule_geo::STARTER_SETS;

use super::{
    BACKEND_PORT, BudgetPlan, CHECK_PATH, FIRST_VERSION, FleetPlan, MESH, Role, TenantPlan, address,
    tenant_path,
};

impl FleetPlan {
    /// Returns the fleet document.
    pub fn document(&self) -> String {
        let mut text = format!("version = 1\nmesh = \"{MESH}\"\n");
        for region in &self.regions {
            let (latitude, longitude) = (region.coordinates.latitude(), region.coordinates.longitude());
            let labels: Vec<_> = region.labels.iter().map(|label| format!("\"{label}\"")).collect();
            let _ = write!(
                text,
                "\n[regions.{}]\ncountry = \"{}\"\nlatitude = {latitude}\nlongitude = {longitude}\nlabels = [{}]\n",
                region.name,
                region.country,
                labels.join(", ")
            );
        }
        text + "\n" + STARTER_SETS
    }

    /// Returns the first versions of all documents, with their paths in the directory of documents.
    pub(crate) fn documents(&self) -> Vec<(String, String)> {
        let tenants = self.tenants.iter().map(|tenant| {
            let text = self.tenant_document(tenant, FIRST_VERSION);
            (tenant_path(&tenant.id), text)
        });
        std::iter::once(("fleet.toml".to_owned(), self.document())).chain(tenants).collect()
    }

    /// Returns a tenant document for a fleet in memory.
    pub(crate) fn tenant_document(&self, tenant: &TenantPlan, version: u64) -> String {
        let backends = |name: &str| {
            let found = (1..).zip(&self.regions).find(|(_, region)| region.name == name);
            let addresses = found.map(|(number, region)| {
                (1..=region.backends).map(move |backend| address(number, Role::Backend(backend)))
            });
            let addresses = addresses.into_iter().flatten();
            addresses.map(|address| SocketAddr::new(address, BACKEND_PORT)).collect()
        };
        tenant.document(version, backends)
    }
}

impl TenantPlan {
    /// Returns version `version` of the tenant's document. `backends` returns the backend addresses of a
    /// region; a region without addresses gets no pool.
    pub fn document(&self, version: u64, backends: impl Fn(&str) -> Vec<SocketAddr>) -> String {
        let Self { id, residency, gate, .. } = self;
        let mut text = format!(
            "version = {version}\nid = \"{id}\"\n{gate}\n[[match]]\nhost = \"{}\"\n\n[residency]\n{residency}\n",
            self.host(),
        );
        text.extend(self.pools.iter().filter_map(|region| self.pool_table(region, &backends(region))));
        text.extend(self.budget.map(BudgetPlan::table));
        text
    }

    /// Returns the table of the pool in a region, or `None` if it has no backends.
    fn pool_table(&self, region: &str, backends: &[SocketAddr]) -> Option<String> {
        if backends.is_empty() {
            return None;
        }
        let backends: Vec<_> = backends.iter().map(|at| format!("\"{at}\"")).collect();
        let mut table = format!(
            "\n[pools.{region}]\nbackends = [{}]\ncheck = {{ path = \"{CHECK_PATH}\", host = \"{}\" }}\n",
            backends.join(", "),
            self.host(),
        );
        table.extend(
            self.response_timeout.map(|time| format!("response_timeout = \"{}ms\"\n", time.as_millis())),
        );
        Some(table)
    }
}

impl BudgetPlan {
    fn table(self) -> String {
        let Self { per_second, burst, strict } = self;
        format!("\n[budgets.all]\nrate = \"{per_second}/s\"\nburst = {burst}\nstrict = {strict}\n")
    }
}
