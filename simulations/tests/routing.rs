//! Routing of a fleet, tested with a table of tenants, edges, clients and healthy regions.
//!
//! Each case checks the response, the backends that did or did not receive the request, and what `why` says at the same edge.
//! Paris and London are 3 ms apart, so only simulated time can tell reliably which is nearer.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::path::Path;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_api::{Why, WhyQuery, client};
use graticule_node_runtime::world::Disk;
use graticule_sim::Simulation;
use graticule_sim::fleet::{Fleet, FleetPlan, RegionPlan, TenantPlan};
use graticule_sim::scenario::{BackendFault, Checks};
use http::Request;
use http_body_util::Full;
use tokio::time::sleep;

#[test]
fn requests_are_served_in_the_nearest_allowed_region() {
    crate::logging::init();
    Simulation::run(1, |simulation| async move {
        let fleet = fleet(&simulation).await;
        check(&fleet, "all regions healthy", &all_healthy()).await;

        stop_backends(&fleet, 0, "eu-west");
        check(&fleet, "no backend in eu-west", &without_eu_west()).await;

        stop_backends(&fleet, 1, "eu-central");
        check(&fleet, "no backend in the European Union", &without_the_union()).await;

        stop_backends(&fleet, 2, "uk");
        check(&fleet, "no backend in Europe", &without_europe()).await;

        (0..3).for_each(|fault| fleet.end_backend_fault(fault));
        check(&fleet, "all regions healthy again", &all_healthy()).await;

        let [west, central] = ["eu-west-1", "eu-central-1"].map(|node| fleet.machine(node).unwrap());
        west.crash();
        check(&fleet, "no node in eu-west", &without_node_in_eu_west()).await;

        central.crash();
        check(&fleet, "no node in the European Union", &without_node_in_the_union()).await;

        west.start().await.unwrap();
        central.start().await.unwrap();
        check(&fleet, "all nodes back", &all_healthy()).await;
    })
    .unwrap();
}

/// One row of the table.
struct Case {
    tenant: Tenant,
    edge: &'static str,
    client: &'static str,
    path: &'static str,
    expected: Expected,
}

/// A tenant, and the request properties that select it.
#[derive(Clone, Copy)]
struct Tenant {
    id: &'static str,
    host: &'static str,
    header: Option<(&'static str, &'static str)>,
}

#[derive(Clone, Copy, Debug)]
enum Expected {
    In(&'static str),
    Refused(u16, &'static str),
}
use Expected::{In, Refused};

const DE: &str = "134.76.10.46";
const FR: &str = "129.20.128.1";
const CH: &str = "129.132.19.216";
const GB: &str = "131.111.150.25";
const US: &str = "18.9.22.69";
const SG: &str = "137.132.21.27";
const AU: &str = "150.203.22.1";
const DE6: &str = "2001:638:607::1";
const CH6: &str = "2001:620:8::1";
/// An invalid address, as from a broken or hostile proxy in front of the edge.
const MALFORMED: &str = "18.9.22.69.1";
/// An address reserved for documentation, which is in no country.
const NOWHERE: &str = "192.0.2.7";

const EU_ONLY: Tenant = by_host("eu-only", "eu-only.example");
const FALLBACK: Tenant = by_host("fallback", "fallback.example");
const ANYWHERE: Tenant = by_host("anywhere", "anywhere.example");
const BY_COUNTRY: Tenant = by_host("by-country", "by-country.example");
const AT_HOME: Tenant = by_host("at-home", "at-home.example");
const SEALED: Tenant = by_host("sealed", "sealed.example");
const ROUTED: Tenant = by_host("routed", "routed.example");
const NOT_US: Tenant = by_host("not-us", "not-us.example");
const SHOPS: Tenant = by_host("shops", "lyon.shops.example");
const SHOPS_SHOUTING: Tenant = by_host("shops", "A.B.Shops.Example:8080");
const BY_PATH: Tenant = by_host("by-path", "shared.example");
const BY_HEADER: Tenant =
    Tenant { id: "by-header", host: "shared.example", header: Some(("x-tenant", "by-header")) };

const fn by_host(id: &'static str, host: &'static str) -> Tenant {
    Tenant { id, host, header: None }
}

/// Starts nodes that locate the address in `X-Forwarded-For` with the embedded database.
async fn fleet(simulation: &Simulation) -> Fleet {
    let plan = plan();
    let fleet = Fleet::start(simulation, &plan).await.unwrap();
    for machine in fleet.machines() {
        machine.crash();
        for (id, claim) in [
            ("shops", "host = '*.shops.example'"),
            ("by-path", "host = 'shared.example'\npath_prefix = '/union'"),
            ("by-header", "host = 'shared.example'\nheader = { name = 'x-tenant', value = 'by-header' }"),
        ] {
            let document = plan.tenant_document(plan.tenant(id).unwrap(), 2);
            let document = document.replacen(&format!("host = \"{id}.example\""), claim, 1);
            fleet.put_text(machine.name(), id, Some(document)).unwrap();
        }
        let (disk, path) = (machine.host().disk(), Path::new("/etc/graticule/node.toml"));
        let mut settings: toml::Table = toml::from_slice(&disk.read(path, usize::MAX).unwrap()).unwrap();
        settings.remove("geo");
        settings["ingress"].as_table_mut().unwrap().insert("trusted".to_owned(), vec!["10.0.0.0/8"].into());
        disk.put(path, settings.to_string());
        machine.start().await.unwrap();
    }
    fleet
}

fn plan() -> FleetPlan {
    let regions = [
        ("eu-central", "DE", 50.11, 8.68),
        ("eu-west", "FR", 48.86, 2.35),
        ("uk", "GB", 51.51, -0.13),
        ("us-east", "US", 39.04, -77.49),
        ("ap-southeast", "SG", 1.29, 103.85),
    ]
    .map(|(name, country, latitude, longitude)| {
        RegionPlan::new(name, country.parse().unwrap(), Coordinates::new(latitude, longitude).unwrap())
    });
    let tenant = |id: &str, residency: &[&str]| TenantPlan {
        id: id.to_owned(),
        residency: residency.join("\n"),
        pools: regions.iter().map(|region| region.name.clone()).collect(),
        gate: String::new(),
        response_timeout: None,
        budget: None,
        shared_weight: None,
    };
    let tenants = vec![
        tenant("eu-only", &[EU_ALLOWED]),
        tenant("fallback", &[EU_ALLOWED, "fallback = [['country:CH', 'country:GB']]"]),
        tenant("anywhere", &[ALL_ALLOWED]),
        tenant("by-country", &[EU_ALLOWED, "unknown = 'refuse'", ABROAD]),
        tenant("at-home", &[EU_ALLOWED, "unknown = 'home'", "home = 'eu-west'", ABROAD]),
        tenant("sealed", &[EU_ALLOWED, "receive = 'allowed'"]),
        tenant("routed", &[ALL_ALLOWED, ROUTES]),
        tenant("not-us", &[ALL_ALLOWED, "deny = ['country:US']"]),
        tenant("shops", &[EU_ALLOWED]),
        tenant("by-path", &[EU_ALLOWED]),
        tenant("by-header", &["allow = ['country:SG']"]),
    ];
    FleetPlan { regions: regions.into(), tenants, ..crate::three_nodes::plan("uk") }
}

const EU_ALLOWED: &str = "allow = ['set:EU']";
const ALL_ALLOWED: &str = "allow = ['any']";
const ABROAD: &str = r#"
[[residency.client]]
when = ["country:US"]
allow = ["country:US"]

[[residency.client]]
when = ["country:SG", "country:AU"]
allow = ["country:SG"]

[[residency.client]]
when = ["country:GB"]
allow = []
"#;
const ROUTES: &str = r#"
[[route]]
path_prefix = "/union"
residency = { allow = ["set:EU"], receive = "any" }

[[route]]
path_prefix = "/union/us"
residency = { allow = ["country:US"] }
"#;

const fn case(tenant: Tenant, edge: &'static str, client: &'static str, expected: Expected) -> Case {
    Case { tenant, edge, client, path: "/", expected }
}

const fn on_path(mut case: Case, path: &'static str) -> Case {
    case.path = path;
    case
}

const NO_REGION: Expected = Refused(503, "no-compliant-region");

fn all_healthy() -> Vec<Case> {
    vec![
        // A request is served in the edge's own region if the rules allow it, and otherwise in the
        // nearest allowed region.
        case(EU_ONLY, "eu-central", DE, In("eu-central")),
        case(EU_ONLY, "eu-west", FR, In("eu-west")),
        case(EU_ONLY, "us-east", US, In("eu-west")),
        case(EU_ONLY, "ap-southeast", SG, In("eu-central")),
        case(EU_ONLY, "uk", GB, In("eu-west")),
        case(ANYWHERE, "us-east", US, In("us-east")),
        case(ANYWHERE, "ap-southeast", AU, In("ap-southeast")),
        case(ANYWHERE, "uk", DE, In("uk")),
        case(NOT_US, "us-east", US, In("uk")),
        case(NOT_US, "eu-west", FR, In("eu-west")),
        // A fallback is only used if no preferred region can serve, even if the fallback is nearer.
        case(FALLBACK, "uk", GB, In("eu-west")),
        case(FALLBACK, "us-east", US, In("eu-west")),
        // Rules for countries apply to the client's address, not to the edge.
        case(BY_COUNTRY, "eu-central", US, In("us-east")),
        case(BY_COUNTRY, "us-east", SG, In("ap-southeast")),
        case(BY_COUNTRY, "us-east", AU, In("ap-southeast")),
        case(BY_COUNTRY, "us-east", DE6, In("eu-west")),
        case(BY_COUNTRY, "eu-central", CH, In("eu-central")),
        case(BY_COUNTRY, "ap-southeast", CH6, In("eu-central")),
        case(BY_COUNTRY, "uk", GB, Refused(403, "not-permitted")),
        case(BY_COUNTRY, "eu-central", NOWHERE, Refused(403, "unknown-location")),
        case(BY_COUNTRY, "us-east", MALFORMED, Refused(403, "unknown-location")),
        case(AT_HOME, "eu-central", NOWHERE, In("eu-west")),
        case(AT_HOME, "us-east", MALFORMED, In("eu-west")),
        case(AT_HOME, "eu-central", US, In("us-east")),
        case(AT_HOME, "eu-central", DE, In("eu-central")),
        // An unknown location does not matter to tenants without rules for countries.
        case(EU_ONLY, "us-east", MALFORMED, In("eu-west")),
        // Only edges in allowed regions may receive requests.
        case(SEALED, "eu-central", US, In("eu-central")),
        case(SEALED, "us-east", DE, Refused(421, "receive-not-allowed")),
        case(SEALED, "uk", DE, Refused(421, "receive-not-allowed")),
        // A route replaces the tenant's rules. The longest matching prefix of whole segments applies.
        case(ROUTED, "us-east", US, In("us-east")),
        on_path(case(ROUTED, "us-east", US, In("eu-west")), "/union"),
        on_path(case(ROUTED, "us-east", US, In("eu-west")), "/union/orders?of=us"),
        on_path(case(ROUTED, "us-east", US, In("eu-west")), "/Union/orders"),
        on_path(case(ROUTED, "us-east", US, In("eu-west")), "/union.json"),
        on_path(case(ROUTED, "us-east", US, In("us-east")), "/unionize"),
        on_path(case(ROUTED, "eu-central", DE, In("us-east")), "/union/us/orders"),
        // Tenants are selected by host, path and header.
        case(SHOPS, "us-east", US, In("eu-west")),
        case(SHOPS_SHOUTING, "eu-central", DE, In("eu-central")),
        on_path(case(BY_PATH, "us-east", US, In("eu-west")), "/union/x"),
        case(BY_HEADER, "eu-central", DE, In("ap-southeast")),
    ]
}

fn without_eu_west() -> Vec<Case> {
    vec![
        case(EU_ONLY, "us-east", US, In("eu-central")),
        case(EU_ONLY, "eu-west", FR, In("eu-central")),
        case(EU_ONLY, "uk", GB, In("eu-central")),
        case(FALLBACK, "uk", GB, In("eu-central")),
        case(ANYWHERE, "eu-west", FR, In("uk")),
        case(SEALED, "eu-west", FR, In("eu-central")),
        // There is no fallback for the home region.
        case(AT_HOME, "us-east", NOWHERE, NO_REGION),
    ]
}

fn without_the_union() -> Vec<Case> {
    vec![
        case(EU_ONLY, "us-east", US, NO_REGION),
        case(EU_ONLY, "eu-central", DE, NO_REGION),
        case(FALLBACK, "us-east", US, In("uk")),
        case(FALLBACK, "eu-central", DE, In("uk")),
        case(BY_COUNTRY, "eu-central", DE, NO_REGION),
        case(BY_COUNTRY, "eu-central", US, In("us-east")),
        case(SEALED, "eu-central", DE, NO_REGION),
        case(SEALED, "us-east", US, Refused(421, "receive-not-allowed")),
        case(ANYWHERE, "eu-central", DE, In("uk")),
        on_path(case(ROUTED, "us-east", US, NO_REGION), "/union"),
    ]
}

fn without_europe() -> Vec<Case> {
    vec![
        case(FALLBACK, "uk", GB, NO_REGION),
        case(ANYWHERE, "eu-central", DE, In("us-east")),
        case(NOT_US, "eu-central", DE, In("ap-southeast")),
        case(NOT_US, "us-east", US, In("ap-southeast")),
    ]
}

fn without_node_in_eu_west() -> Vec<Case> {
    vec![
        case(EU_ONLY, "us-east", US, In("eu-central")),
        case(EU_ONLY, "uk", GB, In("eu-central")),
        case(FALLBACK, "uk", GB, In("eu-central")),
    ]
}

fn without_node_in_the_union() -> Vec<Case> {
    vec![
        case(EU_ONLY, "us-east", US, NO_REGION),
        case(EU_ONLY, "uk", GB, NO_REGION),
        case(FALLBACK, "us-east", US, In("uk")),
        case(FALLBACK, "ap-southeast", SG, In("uk")),
        case(BY_COUNTRY, "us-east", DE, NO_REGION),
        case(ANYWHERE, "us-east", US, In("us-east")),
    ]
}

fn stop_backends(fleet: &Fleet, id: u64, region: &str) {
    let down = BackendFault {
        latency: Duration::ZERO,
        errors: 0.0,
        status: None,
        down: true,
        spared: None,
        path_prefix: None,
        checks: Checks::AsRequests,
    };
    fleet.start_backend_fault(id, &[region.to_owned()], None, down);
}

/// Lets the fleet settle, checks all cases, and panics with a list of all failures.
async fn check(fleet: &Fleet, state: &str, cases: &[Case]) {
    sleep(Duration::from_mins(1)).await;
    let mut wrong = Vec::new();
    for case in cases {
        let Case { tenant, edge, client, path, expected } = case;
        for fault in
            [fault_of_response(fleet, case).await, fault_of_why(fleet, case).await].into_iter().flatten()
        {
            wrong.push(format!(
                "{} {path} from {client} at {edge}: expected {expected:?}, {fault}",
                tenant.id
            ));
        }
    }
    assert!(wrong.is_empty(), "with {state}:\n{}", wrong.join("\n"));
}

/// Sends the request of one case, and returns a fault if it gets another response or reaches another backend.
async fn fault_of_response(fleet: &Fleet, case: &Case) -> Option<String> {
    let Case { tenant, edge, client, path, expected } = *case;
    let mut request = Request::get(path).header("host", tenant.host).header("x-forwarded-for", client);
    if let Some((name, value)) = tenant.header {
        request = request.header(name, value);
    }
    let earlier = fleet.received().len();
    let answer = fleet.send(&format!("{edge}-1"), request.body(Full::default()).unwrap()).await.unwrap();
    let seen: Vec<_> = fleet.received().drain(earlier..).map(|received| received.region).collect();
    let region = answer.headers.get("x-graticule-region").map(|region| region.to_str().unwrap());
    let refusal = if answer.status == 200 { String::new() } else { crate::three_nodes::reason(&answer) };
    let answered = (answer.status.as_u16(), region, refusal.as_str(), &seen[..]);
    let as_expected = match expected {
        In(region) => answered == (200, Some(region), "", &[region.to_owned()][..]),
        Refused(status, reason) => answered == (status, None, reason, &[][..]),
    };
    (!as_expected).then(|| format!("answered {} {refusal} by {region:?}, seen in {seen:?}", answer.status))
}

/// Returns a fault if `why` reports another decision.
async fn fault_of_why(fleet: &Fleet, case: &Case) -> Option<String> {
    let query = WhyQuery {
        tenant: case.tenant.id.to_owned(),
        ip: case.client.parse().ok(),
        path: Some(case.path.to_owned()),
        ..WhyQuery::default()
    };
    let why: Why = fleet.call(&format!("{}-1", case.edge), &client::why(&query)).await.unwrap();
    let as_expected = match case.expected {
        In(region) => {
            let decision = if region == case.edge { "local" } else { "relay" };
            why.decision == decision && why.region.as_ref().is_some_and(|chosen| chosen.as_str() == region)
        }
        Refused(status, reason) => {
            why.decision == "refuse" && why.status == Some(status) && why.reason.as_deref() == Some(reason)
        }
    };
    (!as_expected).then(|| format!("`why` reports {why:?}"))
}
