//! The fleet document and the tenant documents of a planned fleet.

use std::fmt::Write;
use std::net::SocketAddr;

use graticule_geo::STARTER_SETS;

use super::{
    BACKEND_PORT, BudgetPlan, CHECK_PATH, DetourPlan, FIRST_VERSION, FleetPlan, MESH, Role, TenantPlan, ZONE,
    address, dns_name, tenant_path,
};

impl FleetPlan {
    /// Returns the fleet document for a fleet in memory.
    pub fn document(&self) -> String {
        self.document_with(|region| self.backend_addresses(region))
    }

    /// Returns the fleet document. `backends` returns the backend addresses of a region.
    pub(crate) fn document_with(&self, backends: impl Fn(&str) -> Vec<SocketAddr>) -> String {
        let has_shared_pool = self.tenants.iter().any(|tenant| tenant.shared_weight.is_some());
        let mut text = format!("version = 1\nmesh = \"{MESH}\"\n");
        for region in &self.regions {
            let latitude = region.coordinates.latitude();
            let longitude = region.coordinates.longitude();
            let labels: Vec<_> = region.labels.iter().map(|label| format!("\"{label}\"")).collect();
            let _ = write!(
                text,
                "\n[regions.{}]\ncountry = \"{}\"\nlatitude = {latitude}\nlongitude = {longitude}\nlabels = [{}]\n",
                region.name,
                region.country,
                labels.join(", ")
            );
            if has_shared_pool {
                let name = format!("{SHARED_POOL}.{}", region.name);
                text.extend(pool_table(&name, &backends(&region.name), "shared.example"));
            }
        }
        text += &self.dns_table();
        text.extend(self.detours.as_ref().map(DetourPlan::table));
        text + "\n" + STARTER_SETS
    }

    /// Returns the table `[dns]` of the fleet document, or nothing without name servers.
    fn dns_table(&self) -> String {
        if !self.dns {
            return String::new();
        }
        let servers: Vec<_> = self.name_servers().map(|node| dns_name(&node)).collect();
        format!("\n[dns]\nzone = \"{ZONE}\"\nname_servers = {servers:?}\n")
    }

    /// Returns the first versions of all documents, with their paths in the directory of documents.
    pub(crate) fn documents(&self) -> Vec<(String, String)> {
        if let Some(stand_ins) = &self.stand_ins {
            let mut documents = stand_ins.documents.clone();
            let fleet = documents.entry("fleet.toml".to_owned()).or_default();
            if let Some(detours) = &self.detours
                && let Ok(mut table) = fleet.parse::<toml::Table>()
            {
                table.remove("detours");
                *fleet = table.to_string() + &detours.table();
            }
            fleet.push_str(&self.dns_table());
            return documents.into_iter().collect();
        }
        let tenants = self.tenants.iter().map(|tenant| {
            let text = self.tenant_document(tenant, FIRST_VERSION);
            (tenant_path(&tenant.id), text)
        });
        std::iter::once(("fleet.toml".to_owned(), self.document())).chain(tenants).collect()
    }

    /// Returns a tenant document for a fleet in memory.
    pub fn tenant_document(&self, tenant: &TenantPlan, version: u64) -> String {
        let imported =
            self.stand_ins.as_ref().and_then(|stand_ins| stand_ins.tenant_document(tenant, version));
        imported.unwrap_or_else(|| tenant.document(version, |region| self.backend_addresses(region)))
    }

    fn backend_addresses(&self, name: &str) -> Vec<SocketAddr> {
        let found = (1..).zip(&self.regions).find(|(_, region)| region.name == name);
        let addresses = found.map(|(number, region)| {
            (1..=region.backends).map(move |backend| address(number, Role::Backend(backend)))
        });
        addresses.into_iter().flatten().map(|address| SocketAddr::new(address, BACKEND_PORT)).collect()
    }
}

impl TenantPlan {
    /// Returns version `version` of the tenant's document. `backends` returns the backend addresses of a
    /// region; a region without addresses gets no pool.
    pub fn document(&self, version: u64, backends: impl Fn(&str) -> Vec<SocketAddr>) -> String {
        let Self { id, residency, gate, .. } = self;
        let gate = readmitting(gate, version).unwrap_or_else(|| gate.clone());
        let sharing =
            self.shared_weight.map(|weight| format!("pools = \"{SHARED_POOL}\"\nweight = {weight}\n"));
        let sharing = sharing.unwrap_or_default();
        let mut text = format!(
            "version = {version}\nid = \"{id}\"\n{sharing}{gate}\n[[match]]\nhost = \"{}\"\n\n[residency]\n{residency}\n",
            self.host(),
        );
        let own = self.pools.iter().filter(|_| self.shared_weight.is_none());
        text.extend(own.filter_map(|region| self.pool_table(region, &backends(region))));
        text.extend(self.budget.map(BudgetPlan::table));
        text
    }

    /// Returns the table of the pool in a region, or `None` if it has no backends.
    fn pool_table(&self, region: &str, backends: &[SocketAddr]) -> Option<String> {
        let mut table = pool_table(region, backends, &self.host())?;
        table.extend(
            self.response_timeout.map(|time| format!("response_timeout = \"{}ms\"\n", time.as_millis())),
        );
        Some(table)
    }
}

/// Returns top-level `lines` with `readmit` in each consumer with tokens, or `None` if they need none. A scenario means
/// what it says, so an issuer or claim that an earlier version has removed must not stay revoked.
fn readmitting(lines: &str, version: u64) -> Option<String> {
    let replaced = i64::try_from(version).ok().filter(|_| version > FIRST_VERSION)? - 1;
    let mut keys: toml::Table = lines.parse().ok()?;
    let consumers = keys.get_mut("consumers")?.as_table_mut()?;
    let tables = consumers.iter_mut().filter_map(|(_, consumer)| consumer.as_table_mut());
    for consumer in tables.filter(|consumer| consumer.contains_key("issuer")) {
        consumer.insert("readmit".to_owned(), replaced.into());
    }
    let lines: Vec<_> = keys.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
    Some(lines.concat())
}

/// Returns the table `pools.NAME`, whose health checks ask for `host`, or `None` without backends.
fn pool_table(name: &str, backends: &[SocketAddr], host: &str) -> Option<String> {
    let backends: Vec<_> = backends.iter().map(|at| format!("\"{at}\"")).collect();
    let backends = Some(backends.join(", ")).filter(|backends| !backends.is_empty())?;
    Some(format!(
        "\n[pools.{name}]\nbackends = [{backends}]\ncheck = {{ path = \"{CHECK_PATH}\", host = \"{host}\" }}\n"
    ))
}

impl DetourPlan {
    fn table(&self) -> String {
        let Self { enabled, exclude_regions, mbit_max } = self;
        let limit = mbit_max.map_or_default(|mbit| format!("mbit_max = {mbit}\n"));
        format!("\n[detours]\nenabled = {enabled}\nexclude_regions = {exclude_regions:?}\n{limit}")
    }
}

impl BudgetPlan {
    fn table(self) -> String {
        let Self { per_second, burst, strict } = self;
        format!("\n[budgets.all]\nrate = \"{per_second}/s\"\nburst = {burst}\nstrict = {strict}\n")
    }
}

const SHARED_POOL: &str = "shared";

#[cfg(test)]
mod tests {
    use crate::testing::scenario;

    fn tenant(changes: &[&str]) -> toml::Table {
        let fleet = scenario(changes).fleet;
        fleet.tenant_document(&fleet.tenants[0], 7).parse().unwrap()
    }

    #[test]
    fn tenant_is_matched_by_its_host_and_has_pools_only_in_its_regions() {
        let us = "regions.us = { country = 'US', latitude = 39.0, longitude = -77.5, backends = 3 }";
        let document = tenant(&[us, "tenants.shop.pools = ['region:us']"]);
        assert_eq!(document["version"].as_integer(), Some(7));
        assert_eq!(document["match"][0]["host"].as_str(), Some("shop.example"));
        assert_eq!(document["pools"]["us"]["backends"].as_array().unwrap().len(), 3);
        assert!(document["pools"].get("eu").is_none() && document.get("budgets").is_none());
    }

    #[test]
    fn later_version_readmits_the_consumers_with_tokens() {
        let document = tenant(&[
            "issuers.login.region = 'us'",
            "tenants.shop.access = 'consumers'",
            "tenants.shop.consumers.app = { keys = ['one'] }",
            "tenants.shop.consumers.staff = { issuer = 'login', audience = ['shop'] }",
        ]);
        assert_eq!(document["consumers"]["staff"]["readmit"].as_integer(), Some(6));
        assert!(document["consumers"]["app"].get("readmit").is_none());
        assert_eq!(document["access"].as_str(), Some("consumers"));
    }

    #[test]
    fn rules_for_detours_reach_the_fleet_document() {
        let fleet = scenario(&["fleet.detours = { exclude_regions = ['region:us'], mbit_max = 5 }"]).fleet;
        let expected: toml::Table = "enabled = true\nexclude_regions = ['us']\nmbit_max = 5".parse().unwrap();
        assert_eq!(fleet.document().parse::<toml::Table>().unwrap()["detours"].as_table(), Some(&expected));
    }

    #[test]
    fn region_without_addresses_gets_no_pool() {
        let only_us =
            |region: &str| if region == "us" { vec![([192, 0, 2, 1], 80).into()] } else { Vec::new() };
        let document: toml::Table = scenario(&[]).fleet.tenants[0].document(1, only_us).parse().unwrap();
        assert_eq!(document["pools"].as_table().unwrap().keys().collect::<Vec<_>>(), ["us"]);
    }

    #[test]
    fn response_timeout_is_in_every_pool_and_the_budget_after_them() {
        let budget = "tenants.shop.budget = { per_second = 30, burst = 5 }";
        let document = tenant(&["tenants.shop.response_timeout = '1500ms'", budget]);
        for region in ["eu", "us"] {
            assert_eq!(document["pools"][region]["response_timeout"].as_str(), Some("1500ms"));
        }
        let expected: toml::Table = "rate = '30/s'\nburst = 5\nstrict = false".parse().unwrap();
        assert_eq!(document["budgets"]["all"].as_table(), Some(&expected));
    }

    #[test]
    fn spill_is_in_the_document_only_if_it_is_written() {
        assert_eq!(tenant(&["tenants.shop.spill = true"])["spill"].as_bool(), Some(true));
        assert_eq!(tenant(&[]).get("spill"), None);
    }

    #[test]
    fn residency_reaches_the_document_unchanged() {
        let residency = "{ allow = ['label:europe'], deny = ['country:FR'], fallback = [['country:US']], home = 'eu', \
                         unknown = 'home', receive = 'allowed', client = [{ when = ['country:US'], allow = ['any'] }] }";
        let expected: toml::Table = format!("residency = {residency}").parse().unwrap();
        assert_eq!(
            tenant(&[&format!("tenants.shop.residency = {residency}")])["residency"],
            expected["residency"]
        );
    }
}
