//! Rewrites documents for a simulated fleet: backends, credentials and files are replaced, and all rules stay.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_control::documents::Documents;
use graticule_node_policy::policy::{Gate, HostPattern, PoolName};
use graticule_node_reader::diagnostics::{Diagnostics, Location};
use graticule_node_reader::toml_tree::{self, Node};
use graticule_node_reader::value_readers;
use graticule_node_runtime::world::Disk;
use toml::{Table, Value, toml};

use super::call::{Call, Presented, api_key, password_user};
use super::keys::{self, BACKEND_NAME, Signer};
use super::{Directory, read_table};
use crate::MemoryDisk;
use crate::credentials::digest;
use crate::plan::{
    ALIASES_MAX, BACKEND_PORT, CERTIFICATES, CHECK_PATH, FIRST_VERSION, HOME, HTTP_PORT, HTTPS_PORT, MESH,
    RegionPlan, STAND_IN_PROVIDER, StandIns, backend_alias, backends_name, provider_address, service_port,
    tenant_host, tenant_path,
};

/// Whether the simulated documents keep the amounts of budgets and the limits of pools, or lift them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limits {
    Kept,
    /// No request exceeds them, but strict budgets and quotas still need the leader. Timers are shortened.
    Lifted,
}

/// Returns what a fleet with these `regions` needs to serve `tenants`, and to accept `calls`.
pub(crate) fn stand_ins(
    directory: &Directory,
    regions: &[RegionPlan],
    tenants: &BTreeSet<usize>,
    calls: &[&Call],
    limits: Limits,
) -> io::Result<StandIns> {
    let aliases = RefCell::default();
    let rewriter = Rewriter { regions, aliases: &aliases, limits, now_s: directory.now_s, owner: None };
    let mut documents = BTreeMap::from([
        ("fleet.toml".to_owned(), rewriter.fleet(directory.fleet.clone())),
        (AUTHORITY.to_owned(), keys::authority()?),
        (KEY_SET.to_owned(), keys::key_set()?),
        (PAGE.to_owned(), "a page\n".to_owned()),
    ]);
    for plan in &directory.loaded.documents.plans {
        let written = read_table(&*directory.disk, Path::new(plan.file()))?;
        documents.insert(format!("plans/{}.toml", plan.name()), rewriter.tenant(written));
    }
    for &tenant in tenants {
        let id = directory.tenant(tenant).id.as_str();
        let mut document = placed(directory, tenant)?;
        if limits == Limits::Lifted && directory.tenant(tenant).unconfirmed_max > Some(UNCONFIRMED_MAX) {
            set(&mut document, "unconfirmed_max", value_readers::shown_duration(UNCONFIRMED_MAX));
        }
        documents.insert(tenant_path(id), Rewriter { owner: Some(id), ..rewriter }.tenant(document));
    }
    if documents.values().any(|text| text.contains(DESCRIPTION)) {
        let description =
            r#"{"openapi":"3.1.0","info":{"title":"Simulated","version":"1"},"paths":{"/":{"get":{}}}}"#;
        documents.insert(DESCRIPTION.to_owned(), description.to_owned());
    }
    let ports = calls.iter().map(|call| call.port).filter(|port| ![HTTP_PORT, HTTPS_PORT].contains(port));
    let mut gates = tenants.iter().filter_map(|tenant| directory.tenant(*tenant).gate.as_deref());
    let backend_aliases =
        aliases.borrow().values().map(BTreeMap::len).max().unwrap_or(1).min(ALIASES_MAX) as u8;
    Ok(StandIns {
        documents,
        certificates: certificates(calls)?,
        tcp_ports: ports.collect(),
        listeners: calls.iter().filter_map(|call| call.listener).collect(),
        backend_aliases,
        has_providers: !directory.policy().fleet.providers.is_empty(),
        has_waf: gates.any(Gate::has_waf),
        backend_tls: keys::backend_tls()?,
    })
}

/// Returns a tenant's document, whose primary begins where the real fleet has it now.
fn placed(directory: &Directory, tenant: usize) -> io::Result<Table> {
    let mut document = directory.written(tenant)?;
    if let Some(primary) = directory.moved.get(&tenant)
        && let Some(region) = primary.region.and_then(|region| directory.policy().fleet.region(region))
    {
        let mut keys = document.get("primary").and_then(Value::as_table).cloned().unwrap_or_default();
        set(&mut keys, "region", region.name.as_str());
        set(&mut keys, "pool", primary.pool.as_ref().map_or("default", PoolName::as_str));
        set(&mut document, "primary", keys);
    }
    Ok(document)
}

/// Returns the first error that nodes would find in these documents, by their paths.
pub(crate) fn validate(documents: &BTreeMap<String, String>) -> Result<(), String> {
    let disk = MemoryDisk::default();
    disk.create_directory(&Path::new(HOME).join("tenants")).map_err(|error| error.to_string())?;
    for (path, text) in documents {
        disk.put(format!("{HOME}/{path}"), text.clone());
    }
    let found = Documents::new(HOME.into(), Arc::new(disk)).load().err().unwrap_or_default();
    match found.iter().find(|found| found.is_error()) {
        Some(error) => {
            Err(format!("{}: {}", error.file.trim_start_matches(HOME).trim_start_matches('/'), error.message))
        }
        None => Ok(()),
    }
}

/// Returns the files of the nodes' server certificates. The first pair is also for clients that send no name.
fn certificates(calls: &[&Call]) -> io::Result<Vec<(String, String)>> {
    let hosts = calls.iter().filter_map(|call| call.server_name()).chain([BACKEND_NAME]);
    let hosts: Vec<_> = hosts.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect();
    let mut files = Vec::new();
    for (number, hosts) in hosts.chunks(HOSTS_PER_CERTIFICATE_MAX).enumerate() {
        let name = if number == 0 { "default".to_owned() } else { number.to_string() };
        let (certificate, key) = keys::certificate(hosts, Signer::Genuine, false)?;
        files.push((format!("{CERTIFICATES}/{name}.pem"), certificate.pem()));
        files.push((format!("{CERTIFICATES}/{name}.key"), key.serialize_pem()));
    }
    Ok(files)
}

/// The alias of the simulated backends that stands in for each set of real ones, by the number of their region.
type Aliases = BTreeMap<usize, BTreeMap<BTreeSet<String>, u8>>;

#[derive(Clone, Copy)]
struct Rewriter<'r> {
    regions: &'r [RegionPlan],
    aliases: &'r RefCell<Aliases>,
    limits: Limits,
    now_s: u64,
    /// The tenant whose document is rewritten; `None` for plans and the fleet.
    owner: Option<&'r str>,
}

impl Rewriter<'_> {
    fn fleet(self, mut fleet: Table) -> String {
        set(&mut fleet, "version", FIRST_VERSION as u32);
        set(&mut fleet, "mesh", MESH);
        fleet.retain(|key, _| {
            ["version", "mesh", "regions", "sets", "pools", "providers", "detours"].contains(&key)
        });
        for (_, provider) in named(&mut fleet, "providers") {
            provider.retain(|key, _| !["key", "key_header", "ca", "response_timeout"].contains(&key));
            provider.retain(|key, _| !["cloud", "region", "api_version", "token_url"].contains(&key));
            set(provider, "url", format!("http://{}/v1", provider_address(STAND_IN_PROVIDER)));
        }
        for (_, by_region) in named(&mut fleet, "pools") {
            self.pools(by_region);
        }
        fleet.to_string()
    }

    /// Rewrites a tenant or a plan.
    fn tenant(self, mut tenant: Table) -> String {
        set(&mut tenant, "version", FIRST_VERSION as u32);
        replace(&mut tenant, "expose_region", true);
        if let Some(portal) = table(&mut tenant, "portal") {
            // No simulated client visits it, but its host keeps other tenants away.
            portal.retain(|key, _| !["logo", "sign_in"].contains(&key));
        }
        if let Some(by_region) = table(&mut tenant, "pools") {
            self.pools(by_region);
        }
        for (_, by_region) in named(&mut tenant, "named_pools") {
            self.pools(by_region);
        }
        for (name, consumer) in named(&mut tenant, "consumers") {
            self.consumer(name, consumer);
        }
        for (_, budget) in named(&mut tenant, "budgets").filter(|_| self.limits == Limits::Lifted) {
            lift(budget);
        }
        for key in ["values", "adjustable"] {
            if self.limits == Limits::Lifted
                && let Some(sizes) = table(&mut tenant, key)
            {
                sizes.remove("budgets");
            }
        }
        if let Some(values) = table(&mut tenant, "values") {
            values.remove("networks");
        }
        for matched in listed(&mut tenant, "match") {
            if let Some(port) =
                matched.get("port").and_then(Value::as_integer).and_then(|port| port.try_into().ok())
            {
                set(matched, "port", u32::from(service_port(port)));
            }
        }
        for route in listed(&mut tenant, "route") {
            self.policies(route);
        }
        for rule in listed(&mut tenant, "content") {
            self.policies(rule);
            // A share that fails by intent would look like an outage, and simulated backends know a tenant by its host.
            rule.remove("fail");
            if table(rule, "rewrite")
                .is_some_and(|rewrite| rewrite.remove("host").is_some() && rewrite.is_empty())
            {
                rule.remove("rewrite");
            }
        }
        self.policies(&mut tenant);
        tenant.to_string()
    }

    fn pools(self, by_region: &mut Table) {
        for (number, region) in (1..).zip(self.regions) {
            let Some(pool) = table(by_region, &region.name) else { continue };
            let written = pool.get("backends").and_then(Value::as_array).cloned().unwrap_or_default();
            let has_https = written
                .iter()
                .any(|backend| backend_address(backend).to_ascii_lowercase().starts_with("https:"));
            if has_https || pool.contains_key("tls") {
                set(pool, "tls", toml! { name = BACKEND_NAME ca = AUTHORITY });
            }
            set(pool, "backends", backends(&written, number, region, self.alias(&written, number)));
            pool.retain(|key, _| {
                !["proxy_protocol", "host", "secret_headers", "wait_for_backends"].contains(&key)
            });
            if let Some(check) = table(pool, "check") {
                self.check(check);
            }
            if self.limits == Limits::Lifted {
                pool.retain(|key, _| !["limits", "connect_timeout", "response_timeout"].contains(&key));
            }
        }
    }

    /// Nodes judge tenants with the same backends together, so stand-ins are the same only where the real ones are.
    fn alias(self, written: &[Value], region_number: usize) -> u8 {
        // No backend fails in such a fleet, and each further address would need health checks.
        if self.limits == Limits::Lifted {
            return 0;
        }
        let mut aliases = self.aliases.borrow_mut();
        let of_region = aliases.entry(region_number).or_default();
        let next = (of_region.len() % ALIASES_MAX) as u8;
        let addresses = written.iter().map(|backend| backend_address(backend).to_owned()).collect();
        *of_region.entry(addresses).or_insert(next)
    }

    fn check(self, check: &mut Table) {
        if self.limits == Limits::Lifted {
            // Backends do not fail by themselves there, and nodes make equal checks only once.
            *check = toml! { kind = "tcp" };
        } else if check.get("kind").and_then(Value::as_str) != Some("tcp") {
            check.retain(|key, _| !["service", "host"].contains(&key));
            set(check, "kind", "http");
            set(check, "path", CHECK_PATH);
            // By this host, a backend knows whether a fault of one tenant applies to the check.
            if let Some(host) = self.owner.map(tenant_host).filter(|host| host.parse::<HostPattern>().is_ok())
            {
                set(check, "host", host);
            }
        }
    }

    fn consumer(self, name: &str, consumer: &mut Table) {
        if self.limits == Limits::Lifted {
            consumer.remove("models");
        }
        // The stand-ins for the credentials of a plan are the same for all its tenants.
        if self.owner.is_none() {
            set(consumer, "all_tenants", true);
        }
        if consumer.contains_key("keys") {
            let [valid, expired] =
                [Presented::Valid, Presented::Expired].map(|state| digest(&api_key(self.owner, name, state)));
            set(
                consumer,
                "keys",
                vec![Value::from(valid), toml! { digest = expired expires = LONG_AGO }.into()],
            );
        } else if consumer.contains_key("users") {
            set(consumer, "users", vec![password_user(name)]);
        } else if consumer.contains_key("issuer") {
            consumer.remove("issuer_ca");
            set(consumer, "issuer", keys::issuer(name));
            set(consumer, "jwks", format!("file:{KEY_SET}"));
        } else {
            set(consumer, "ca", AUTHORITY);
            set(consumer, "subjects", vec![keys::subject(name)]);
        }
    }

    /// Rewrites the request policies of a tenant or a route. Simulated clients count as those of privileged networks.
    fn policies(self, route: &mut Table) {
        // A stored response would hide that no backend is left.
        replace(route, "cache", false);
        // Simulated backends do not respond with JSON.
        replace(route, "fields", false);
        replace(route, "networks", toml! { allow = [ALL_CLIENTS] });
        if let Some(respond) = table(route, "respond") {
            replace(respond, "file", PAGE);
            if respond.get("except").and_then(Value::as_array).is_some_and(|except| !except.is_empty()) {
                set(respond, "except", vec![ALL_CLIENTS]);
            }
        }
        for (_, page) in table(route, "error_pages").into_iter().flatten() {
            *page = PAGE.into();
        }
        if let Some(ask) = table(route, "ask") {
            // Backends approve such a request, and do not record it.
            set(ask, "path", CHECK_PATH);
        }
        if let Some(api) = table(route, "openapi") {
            // Simulated requests follow no description. They have its scopes.
            set(api, "file", DESCRIPTION);
            api.remove("validate");
        }
        if let Some(deprecated) = table(route, "deprecated") {
            // The simulated clock has another date.
            let sunset = deprecated.remove("sunset").and_then(|sunset| unix_time(sunset.as_str()?));
            if sunset.is_some_and(|sunset| sunset <= self.now_s) {
                *deprecated = toml! { since = "1999-01-01" sunset = LONG_AGO };
            }
        }
    }
}

/// Returns simulated backends with the same weights. A DNS name stands for all backends of the region.
fn backends(written: &[Value], number: usize, region: &RegionPlan, alias: u8) -> Vec<Value> {
    let is_name = |backend| {
        let host = backend_address(backend).rsplit("://").next().unwrap_or_default();
        !host.starts_with('[') && host.contains(char::is_alphabetic)
    };
    if written.iter().any(is_name) {
        return vec![format!("{}:{BACKEND_PORT}", backends_name(&region.name, alias)).into()];
    }
    let backends = (1..=region.backends).zip(written).map(|(backend, written)| {
        let address = format!("{}:{BACKEND_PORT}", backend_alias(number, backend, alias));
        match written.get("weight").and_then(Value::as_integer) {
            Some(weight) => toml! { address = address weight = weight }.into(),
            None => address.into(),
        }
    });
    backends.collect()
}

fn backend_address(backend: &Value) -> &str {
    backend.get("address").unwrap_or(backend).as_str().unwrap_or_default()
}

/// Makes a budget ample, and applies it to every client, so that one client shows what any can suffer.
fn lift(budget: &mut Table) {
    budget.retain(|key, _| !["burst", "consumer", "except"].contains(&key));
    replace(budget, "rate", "1000000/s");
    let is_cost = budget.get("unit").and_then(Value::as_str) == Some("cost");
    replace(budget, "quota", if is_cost { "100000000/month" } else { "1000000000/month" });
    replace(budget, "in_flight_max", 10_000);
}

fn unix_time(text: &str) -> Option<u64> {
    let node = Node { location: Location::Document, value: toml_tree::Value::Text(text.to_owned()) };
    value_readers::unix_time(&Diagnostics::new(""), &node)
}

fn set(table: &mut Table, key: &str, value: impl Into<Value>) {
    table.insert(key.to_owned(), value.into());
}

/// Sets a key only if the table has it.
fn replace(table: &mut Table, key: &str, value: impl Into<Value>) {
    if let Some(old) = table.get_mut(key) {
        *old = value.into();
    }
}

fn table<'t>(outer: &'t mut Table, key: &str) -> Option<&'t mut Table> {
    outer.get_mut(key)?.as_table_mut()
}

/// Returns the tables `[KEY.NAME]` with their names.
fn named<'t>(outer: &'t mut Table, key: &str) -> impl Iterator<Item = (&'t String, &'t mut Table)> {
    table(outer, key).into_iter().flatten().filter_map(|(name, value)| Some((name, value.as_table_mut()?)))
}

/// Returns the tables `[[KEY]]`.
fn listed<'t>(outer: &'t mut Table, key: &str) -> impl Iterator<Item = &'t mut Table> {
    outer.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_table_mut)
}

/// Stands in for every longer `unconfirmed_max`. A lost majority does not return by itself, so they all end alike.
pub(crate) const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);
const AUTHORITY: &str = "simulated-authority.pem";
const DESCRIPTION: &str = "simulated-api.json";
const KEY_SET: &str = "simulated-keys.json";
const PAGE: &str = "simulated-page.txt";
const ALL_CLIENTS: &str = "0.0.0.0/0";
const LONG_AGO: &str = "2000-01-01";
const HOSTS_PER_CERTIFICATE_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::Primary;

    use super::*;
    use crate::imported::Flows;
    use crate::testing::read_documents;

    const FLEET: &str = "
        version = 1
        mesh = 'own'
        regions.de = { country = 'DE', latitude = 50.11, longitude = 8.68 }
        regions.ie = { country = 'IE', latitude = 53.35, longitude = -6.26 }
        pools.first.de.backends = ['10.0.0.1:80']
        pools.second.ie.backends = ['10.0.0.2:80']";
    const PLAN: &str = "
        match = [{ host = '{id}.test' }]
        residency.allow = ['any']
        pools = 'first'
        primary = { region = 'de', cells = ['second'], requests = 'all', read_after_write = '9s' }";

    fn rewritten(directory: &Directory) -> Directory {
        rewritten_with(directory, Limits::Lifted)
    }

    fn rewritten_with(directory: &Directory, limits: Limits) -> Directory {
        let tenants = (0..directory.policy().tenants.len()).collect();
        let made = stand_ins(directory, &directory.regions(), &tenants, &[], limits).unwrap();
        read_documents(made.documents.iter().map(|(path, text)| (path.as_str(), text.as_str())))
    }

    #[test]
    fn provider_in_a_cloud_and_networks_among_values_keep_no_client_out() {
        let fleet = format!(
            "{FLEET}
            [providers.vertex]
            api = 'openai'
            cloud = 'vertex'
            url = 'https://europe-west3-aiplatform.googleapis.com/v1/projects/a/locations/europe-west3'
            countries = ['country:DE']"
        );
        let plan = format!("{PLAN}\nadjustable.networks_max = 1");
        let tenant = "version = 1\nid = 'shop'\nplan = 'pro'\nvalues.networks = ['203.0.113.0/24']";
        let files = [("fleet.toml", &*fleet), ("plans/pro.toml", &*plan), ("tenants/shop.toml", tenant)];
        let simulated = rewritten(&read_documents(files));
        assert!(simulated.policy().fleet.providers[0].cloud.is_none());
        assert!(simulated.tenant(0).gate.as_ref().is_none_or(|gate| gate.general.networks.is_empty()));
    }

    #[test]
    fn tenants_keep_their_spill_and_share_stand_ins_only_if_they_share_backends() {
        for backends in
            [["10.0.0.7:80", "10.0.0.7:80", "10.0.0.8:80"], ["a.test:80", "a.test:80", "b.test:80"]]
        {
            let texts = [("a", "spill = true", 0), ("b", "", 1), ("c", "", 2)].map(|(id, keys, at)| {
                let text = format!(
                    "version = 1\nid = '{id}'\nmatch = [{{ host = '{id}.example' }}]\nresidency.allow = ['any']\n\
                     pools.de.backends = ['{}']\n{keys}",
                    backends[at]
                );
                (tenant_path(id), text)
            });
            let files = texts.iter().map(|(path, text)| (path.as_str(), text.as_str()));
            let simulated =
                rewritten_with(&read_documents(files.chain([("fleet.toml", FLEET)])), Limits::Kept);
            let pools = [0, 1, 2].map(|at| simulated.written(at).unwrap()["pools"].clone());
            assert!(pools[0] == pools[1] && pools[0] != pools[2], "{pools:?}");
            assert_eq!([0, 1].map(|at| simulated.tenant(at).is_interchangeable), [true, false]);
        }
    }

    #[test]
    fn long_limit_of_a_plan_runs_out_in_a_rehearsal() {
        for (written, seconds) in [("720h", 10), ("5s", 5)] {
            let plan = format!("{PLAN}\nunconfirmed_max = '{written}'");
            let tenant = "version = 1\nid = 'shop'\nplan = 'pro'";
            let directory = read_documents([
                ("fleet.toml", FLEET),
                ("plans/pro.toml", &*plan),
                ("tenants/shop.toml", tenant),
            ]);
            let limit = Some(Duration::from_secs(seconds));
            assert_eq!(rewritten(&directory).tenant(0).unconfirmed_max, limit);
            assert_eq!(Flows::of(&directory, 0).flows[0].class.unconfirmed_max, limit);
        }
    }

    #[test]
    fn primary_of_a_plan_keeps_its_settings_in_the_shared_cell_that_it_has_moved_to() {
        let tenant = "version = 1\nid = 'shop'\nplan = 'pro'";
        let mut directory =
            read_documents([("fleet.toml", FLEET), ("plans/pro.toml", PLAN), ("tenants/shop.toml", tenant)]);
        let region = directory.policy().fleet.region_by_name(&"ie".parse().unwrap());
        let moved = Primary { region, pool: "second".parse().ok(), ..*directory.primary(0).unwrap() };
        directory.moved.insert(0, moved.clone());
        assert_eq!(directory.region_names(Flows::of(&directory, 0).flows[0].class.outlook.pools), ["ie"]);

        assert_eq!(rewritten(&directory).primary(0), Some(&moved));
    }
}
