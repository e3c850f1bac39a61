//! The tables `[fleet]`, `[regions.<name>]` and `[tenants.<id>]`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_geo::{Coordinates, Country, Label};
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_base::RegionSet;
use graticule_node_policy::document::FleetDocument;
use graticule_node_policy::policy::TenantId;
use graticule_node_reader::table_reader::name;
use graticule_node_reader::toml_tree::Entry;
use graticule_node_reader::value_readers::{distinct, parsed};
use serde_json::json;

use super::context::Context;
use super::form::{Flat, Form, named, table};
use super::rules::pins;
use super::table::written;
use super::values::{boolean, country, form, integer, list, name_in, number, time};
use super::{Gate, PlaceSet, Primary, Rules, documents, nat, select};
use crate::Nat;
use crate::plan::{BudgetPlan, CollectorPlan, DetourPlan, FleetPlan, RegionPlan, TenantPlan};

written! {
    /// The settings of all nodes.
    pub(super) struct FleetSettings {
        /// Maximum number of requests in flight on each node.
        pub(super) requests_in_flight_max: u32 = integer(1..=1_000_000).or("10000"),
        /// Maximum random latency added to every packet between nodes.
        pub(super) jitter: Duration = time(Duration::ZERO..=Duration::from_secs(1)).optional(),
        /// The replicated history that the nodes get their documents from; they are files if absent.
        pub(super) history: Option<HistorySettings> = table::<HistorySettings>().optional(),
        /// Whether clients use HTTPS, with certificates that the nodes order from a simulated ACME authority.
        pub(super) acme: bool = boolean().optional(),
        /// Whether the first node of each of the first eight public regions is a name server.
        pub(super) dns: bool = boolean().optional(),
        /// A collector to which all nodes export spans and their access logs.
        collector: Option<CollectorSettings> = table::<CollectorSettings>().optional(),
        /// Which nodes may forward the tunnels of others; all of them if absent.
        detours: Option<DetourSettings> = table::<DetourSettings>().optional(),
    }
}

written! {
    /// A collector of telemetry.
    struct CollectorSettings {
        /// The region that it is near to, and whose country it has.
        region: String = name_in("regions", "region").required("\"eu-central\""),
        /// Its response time.
        latency: Duration = time(Duration::ZERO..=Duration::from_mins(1)).optional(),
    }
}

written! {
    /// The table `[detours]` of the fleet document.
    struct DetourSettings {
        /// Whether tunnels take detours at all.
        enabled: bool = boolean().or("true"),
        /// The regions whose nodes forward nothing.
        exclude_regions: Vec<String> = select::regions().optional(),
        /// How many megabits each node forwards in a second; the product's default if absent.
        mbit_max: Option<u32> = integer::<u32>(1..=100_000).optional(),
    }
}

written! {
    /// The replicated history of the fleet's documents.
    pub(super) struct HistorySettings {
        /// Number of voters: one node of each region in turn.
        pub(super) voters: u8 = integer(1..=FleetPlan::VOTERS_MAX.into()).or("3"),
    }
}

written! {
    /// A region.
    struct Region {
        /// The country whose law applies.
        country: Country = country().required("\"DE\""),
        /// The latitude of all its hosts, in degrees.
        latitude: f64 = number(-90.0..=90.0).required("50.1"),
        /// The longitude of all its hosts, in degrees.
        longitude: f64 = number(-180.0..=180.0).required("8.7"),
        /// Labels that rules and selectors can refer to.
        labels: Vec<String> = labels().optional(),
        /// Number of nodes, named NAME-1 and so on.
        nodes: u8 = integer(1..=RegionPlan::NODES_MAX.into()).or("1"),
        /// Puts the region behind NAT, where its nodes share one public address and can only dial out.
        nat: Option<Nat> = nat::settings().optional(),
        /// How many of its nodes may be voters at first.
        voters_max: u8 = integer(0..=FleetPlan::VOTERS_MAX.into()).or("7"),
        /// Number of backends.
        backends: u8 = integer(1..=RegionPlan::BACKENDS_MAX.into()).or("1"),
        /// Response time of the backends.
        backend_latency: Duration = time(Duration::ZERO..=Duration::from_mins(1)).optional(),
        /// Number of requests that each backend serves at a time; others wait in its queue. Unlimited if absent.
        backend_concurrency: Option<u32> = integer::<u32>(1..=100_000).optional(),
    }
}

written! {
    /// A tenant.
    pub(super) struct Tenant {
        /// The regions that have backends for this tenant.
        pools: Vec<String> = select::regions().required("[\"region:eu-central\"]"),
        /// Where requests may be served.
        residency: Rules = table::<Rules>().required("{ allow = [\"set:EU\"] }"),
        /// How long a backend may take to start its response.
        response_timeout: Option<Duration> =
            time(Duration::from_millis(1)..=Duration::from_mins(10)).optional(),
        /// The budget for all its requests at all nodes together.
        budget: Option<Budget> = table::<Budget>().optional(),
        /// Makes it use the pool that tenants share, with this weight; needs pools in all regions.
        shared_weight: Option<u32> = integer::<u32>(1..=1_000).optional(),
        /// The region that gets its writes.
        primary: Option<Primary> = table::<Primary>().optional(),
        /// The places to which its backends can confine a user, by the name of the pin.
        pins: BTreeMap<String, PlaceSet> = pins().optional(),
        /// `true` says that its regions are interchangeable, and `false` turns graded health off.
        spill: Option<bool> = boolean().optional(),
        /// Its request policies.
        gate: Gate = Flat(Gate::visit),
    }
}

written! {
    /// A fleet-wide budget.
    struct Budget {
        /// The rate.
        per_second: u32 = integer(1..=1_000_000).required("100"),
        /// The number of requests that may arrive at once; those of one second if absent.
        burst: Option<u32> = integer::<u32>(1..=1_000_000).optional(),
        /// Whether it is never exceeded, which needs a history.
        strict: bool = boolean().or("false"),
    }
}

impl Budget {
    fn plan(&self) -> BudgetPlan {
        BudgetPlan {
            per_second: self.per_second,
            burst: self.burst.unwrap_or(self.per_second),
            strict: self.strict,
        }
    }
}

impl FleetSettings {
    /// Copies the settings to a plan.
    pub(super) fn apply(self, fleet: &mut FleetPlan) {
        fleet.requests_in_flight_max = self.requests_in_flight_max;
        fleet.jitter = self.jitter;
        fleet.acme = self.acme;
        fleet.dns = self.dns;
        fleet.collector =
            self.collector.map(|CollectorSettings { region, latency }| CollectorPlan { region, latency });
        fleet.detours = self.detours.map(|DetourSettings { enabled, exclude_regions, mbit_max }| {
            DetourPlan { enabled, exclude_regions, mbit_max }
        });
        fleet.history_voters = self.history.map_or(0, |history| history.voters);
    }
}

/// The valid regions, and the names of invalid ones.
pub(super) fn regions() -> Form<(Vec<RegionPlan>, BTreeSet<String>)> {
    let regions = named(region).with("minProperties", 1).with("maxProperties", REGIONS_MAX);
    regions.then(|context, _, regions| {
        let diagnostics = context.diagnostics;
        let location = context.location(&["regions"]);
        if !(1..=REGIONS_MAX).contains(&context.names("regions").count()) {
            diagnostics.error(location, format!("expected 1 to {REGIONS_MAX} regions"));
            return None;
        }
        let is_broken = |name: &&str| !regions.iter().any(|region: &RegionPlan| region.name == **name);
        // Other parts of the scenario may use the corrected name already.
        let broken =
            context.names("regions").filter(is_broken).flat_map(|name| [name.to_owned(), legal(name)]);
        let broken = broken.collect();
        let nodes: usize = regions.iter().map(|region| usize::from(region.nodes)).sum();
        if nodes > NODES_MAX {
            let message = format!("expected at most {NODES_MAX} nodes in all regions, found {nodes}");
            let help = "200 nodes take 10 GB of memory, and larger fleets take more per node";
            diagnostics.error_with(location, message, help);
            return None;
        }
        if regions.len() == context.names("regions").count()
            && regions.iter().all(|region| region.nat.is_some())
        {
            diagnostics.error_with(location, "all regions are behind NAT", "add a region that they can dial");
        }
        Some((regions, broken))
    })
}

fn region(context: &Context<'_>, entry: &Entry, written: Option<Region>) -> Option<RegionPlan> {
    let name = region_name(context, entry)?;
    let last_node = format!("{name}-{}", written.as_ref().map_or(1, |region| region.nodes));
    if last_node.parse::<NodeName>().is_err() {
        let message = format!("no node can be called `{last_node}`: names have at most 63 characters");
        context.diagnostics.error_with(entry.location, message, "give the region a shorter name");
        return None;
    }
    let Region {
        country,
        latitude,
        longitude,
        labels,
        nodes,
        nat,
        voters_max,
        backends,
        backend_latency,
        backend_concurrency,
    } = written?;
    let name = name.as_str().to_owned();
    let coordinates = Coordinates::new(latitude, longitude).ok()?;
    Some(RegionPlan {
        name,
        country,
        coordinates,
        labels,
        nodes,
        workers: 1,
        nat,
        voters_max,
        backends,
        backend_latency,
        backend_concurrency,
    })
}

fn region_name(context: &Context<'_>, entry: &Entry) -> Option<RegionName> {
    let name = entry.key.parse::<RegionName>();
    if let Err(error) = &name {
        let alike = legal(&entry.key);
        let help = alike.parse::<RegionName>().is_ok().then(|| format!("write `{alike}`"));
        context.diagnostics.error_with_optional_help(entry.location, error.to_string(), help);
    }
    name.ok()
}

/// Returns a name in the form that region names must have.
fn legal(name: &str) -> String {
    name.to_ascii_lowercase().replace(|sign: char| !sign.is_ascii_alphanumeric(), "-")
}

fn labels() -> Form<Vec<String>> {
    list(LABELS_MAX, form(|| json!({ "type": "string" }), parsed::<Label>)).then(|context, _, labels| {
        let labels = distinct(context.diagnostics, labels, Label::as_str);
        Some(labels.iter().map(|label| label.as_str().to_owned()).collect())
    })
}

/// Reads a tenant, and returns it with its rules.
pub(super) fn tenant(
    context: &Context<'_>,
    entry: &Entry,
    written: Option<Tenant>,
) -> Option<(TenantPlan, Rules)> {
    let id: Option<TenantId> = name(context.diagnostics, entry);
    let Tenant { pools, residency, response_timeout, budget, shared_weight, primary, pins, spill, gate } =
        written?;
    if shared_weight.is_some() && (pools.len() < context.fleet.regions.len() || response_timeout.is_some()) {
        let message = "the shared pool is in all regions, and has the default response timeout";
        let help =
            "write `pools = [\"any\"]` without `response_timeout`, and select regions with `residency`";
        context.diagnostics.error_with(entry.location, message, help);
        return None;
    }
    let rules = Rules { gate, primary, pins, spill, ..residency };
    let plan = TenantPlan {
        id: id?.as_str().to_owned(),
        residency: rules.document(),
        gate: rules.top_level_keys(),
        pools,
        response_timeout,
        budget: budget.as_ref().map(Budget::plan),
        shared_weight: None,
    };
    // The fleet document gets its shared pool only from the tenants that use it.
    documents::tenant(context, &entry.node, &plan);
    Some((TenantPlan { shared_weight, ..plan }, rules))
}

/// Maximum number of nodes in all regions together; equal to the maximum of `graticule-sim scale`.
const NODES_MAX: usize = 2_000;
/// Maximum number of regions. Each has its own network, numbered by one byte of its addresses.
const REGIONS_MAX: usize = RegionSet::REGIONS_MAX;
const LABELS_MAX: usize = FleetDocument::LABELS_MAX;

#[cfg(test)]
mod tests {
    use crate::testing::{assert_error, is_valid, ms, scenario};

    fn region(name: &str, keys: &str) -> String {
        format!("regions.{name} = {{ country = 'FR', latitude = 48.9, longitude = 2.4, {keys} }}")
    }

    #[test]
    fn region_has_one_node_and_one_backend_by_default() {
        let fleet = scenario(&[]).fleet;
        let us = fleet.region("us").unwrap();
        assert_eq!((us.nodes, us.backends, us.backend_latency, us.labels.len()), (1, 1, ms(0), 0));
    }

    #[test]
    fn sizes_of_a_region_are_limited() {
        for (valid, invalid) in [
            ("nodes = 200", "nodes = 201"),
            ("nodes = 1", "nodes = 0"),
            ("backends = 40", "backends = 41"),
            ("backend_latency = '1m'", "backend_latency = '61s'"),
        ] {
            assert!(is_valid(&[&region("fr", valid)]), "{valid}");
            assert!(!is_valid(&[&region("fr", invalid)]), "{invalid}");
        }
    }

    #[test]
    fn fleet_has_at_most_256_regions() {
        let more: Vec<_> = (0..255).map(|number| region(&format!("r{number}"), "nodes = 1")).collect();
        let more: Vec<_> = more.iter().map(String::as_str).collect();
        assert!(is_valid(&more[..254]));
        assert_error(&more, "expected 1 to 256 regions");
    }

    #[test]
    fn name_of_a_region_leaves_room_for_the_number_of_its_last_node() {
        let name = "a".repeat(61);
        assert!(is_valid(&[&region(&name, "nodes = 9")]));
        assert_error(&[&region(&name, "nodes = 10")], "names have at most 63 characters");
    }

    #[test]
    fn shared_pool_is_in_all_regions() {
        let weight = "tenants.shop.shared_weight = 4";
        assert!(is_valid(&[weight, "tenants.shop.pools = ['any']"]));
        assert_error(&[weight, "tenants.shop.pools = ['region:us']"], "the shared pool is in all regions");
    }

    #[test]
    fn budget_is_not_strict_and_has_the_burst_of_one_second_by_default() {
        let budget =
            scenario(&["tenants.shop.budget = { per_second = 30 }"]).fleet.tenants[0].budget.unwrap();
        assert_eq!((budget.per_second, budget.burst, budget.strict), (30, 30, false));
    }
}
