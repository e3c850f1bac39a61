//! Sample requests from a dozen public addresses, each sent over HTTPS through the region nearest to the address.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use graticule_cli_common::input;
use graticule_geo::{Country, Location, Locator};
use graticule_local_fleet::{Node, Region};
use graticule_node_api::{Why, WhyQuery, client};
use graticule_node_base::BodyError;
use graticule_node_http::url::HttpUrl;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{Destinations, HttpClient, ProxyUse, Server, tls_config};
use graticule_node_tls::identity::parse_listed;
use http::{HeaderName, Request};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::fleet::Fleet;
use super::plan::{REGIONS, TENANTS, Tenant};
use crate::Failure;
use crate::client::call;
use crate::output::table;

/// Sends a few requests, and returns a table of the region that served each one with the deciding reason.
pub(super) async fn short_table(fleet: &Fleet) -> Result<String, Failure> {
    let outcomes = send(fleet, &SAMPLES[..SHORT_TABLE_ROWS]).await?;
    let rows = outcomes.iter().map(|outcome| {
        outcome.row(format!("{}, {}", outcome.place, outcome.country), deciding_reason(outcome))
    });
    Ok(table(&COLUMNS, &rows.collect::<Vec<_>>()))
}

/// Sends all requests, and returns a table of the region that served each one with the verdicts on all regions.
pub(super) async fn full_table(fleet: &Fleet) -> Result<String, Failure> {
    let outcomes = send(fleet, &SAMPLES).await?;
    let rows = outcomes.iter().map(|outcome| {
        let Outcome { address, place, country, why, .. } = outcome;
        outcome.row(format!("{address} ({place}, {country})"), reasons(why))
    });
    let _ = timeout(NAME_SERVER_WAIT_MAX, until_all_are_named(fleet)).await;
    Ok(table(&COLUMNS, &rows.collect::<Vec<_>>()))
}

/// A sample request, and what became of it.
struct Outcome {
    address: IpAddr,
    place: &'static str,
    country: String,
    tenant: &'static str,
    edge_region: String,
    regions: Regions,
    why: Why,
}

impl Outcome {
    fn row(&self, client: String, reason: String) -> Vec<String> {
        let Regions { decrypting, serving } = self.regions.clone();
        vec![client, self.tenant.to_owned(), self.edge_region.clone(), decrypting, serving, reason]
    }
}

/// Where a request was handled, according to its backend.
#[derive(Clone)]
struct Regions {
    decrypting: String,
    serving: String,
}

async fn send(fleet: &Fleet, samples: &[(&str, &'static str, usize)]) -> Result<Vec<Outcome>, Failure> {
    let locator = Locator::default();
    let mut outcomes = Vec::new();
    for &(address, place, tenant) in samples {
        let address: IpAddr =
            address.parse().map_err(|error| Failure::with_cause("invalid address", error))?;
        let location = locator.locate(address);
        let tenant = &TENANTS[tenant];
        if let Some(edge) = nearest(fleet, location) {
            let regions = request(fleet, edge, tenant, address).await;
            let regions = regions
                .map_err(|error| Failure::with_cause(format!("request to {} failed", edge.name), error))?;
            let why = explain(edge, tenant, address).await?;
            let country =
                location.country().map_or_else(|| "?".to_owned(), |country: Country| country.to_string());
            let edge_region = edge.region.clone();
            outcomes.push(Outcome { address, place, country, tenant: tenant.id, edge_region, regions, why });
        }
    }
    Ok(outcomes)
}

/// Waits until the name server knows that all nodes have joined, so that the suggested queries work at once.
async fn until_all_are_named(fleet: &Fleet) -> Option<()> {
    let why = client::why(&WhyQuery { tenant: TENANTS[0].id.to_owned(), ..WhyQuery::default() });
    loop {
        let answer = fleet.nodes.last()?.call(&why).await.ok()?.dns?;
        let joined = answer.nodes.iter().filter(|node| node.verdict != "starting").count();
        if answer.problem.is_none() && joined == fleet.nodes.len() {
            return Some(());
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns a node of the region nearest to `location`, or of the first region if the location is
/// unknown.
fn nearest(fleet: &Fleet, location: Location) -> Option<&Node> {
    let Location::Known { coordinates: Some(client), .. } = location else {
        return fleet.edge(REGIONS[0].name);
    };
    let distance = |region: &&Region| client.distance(region.coordinates).0;
    let nearest = REGIONS.iter().min_by(|a, b| distance(a).total_cmp(&distance(b)))?;
    fleet.edge(nearest.name)
}

async fn request(fleet: &Fleet, edge: &Node, tenant: &Tenant, address: IpAddr) -> Result<Regions, BodyError> {
    let world = World::system();
    let tls = tls_config(&world, &parse_listed(&input::read_certificates(&fleet.clients_authority())?)?)?;
    let url = HttpUrl::parse(&format!("https://{}", tenant.secure_host())).ok_or("invalid host")?;
    let server = Server { url: &url, tls: Some(&tls), networks: None };
    let client = HttpClient::new(world, Destinations::Any, ProxyUse::Never);
    let head = Request::get(PATH).header(FORWARDED_FOR, address.to_string());
    let exchange = async {
        let stream = client.connect_directly(server, &mut vec![edge.https], REQUEST_TIME_MAX).await?;
        let response = server.send_on(stream, head, Bytes::new()).await?;
        Ok::<_, BodyError>(response.collect(RESPONSE_BYTES_MAX).await?)
    };
    let response = timeout(REQUEST_TIME_MAX, exchange).await??;
    if !response.status().is_success() {
        return Ok(Regions {
            decrypting: "-".to_owned(),
            serving: format!("refused ({})", response.status().as_u16()),
        });
    }
    let echo: Value = serde_json::from_slice(&response.into_body().to_bytes())?;
    // The first node in `Via` is the first that has read the request.
    let reader = echo["headers"]["via"].as_str().and_then(|via| via.split([' ', ',']).nth(1));
    let reader = fleet.nodes.iter().find(|node| Some(node.name.as_str()) == reader);
    Ok(Regions {
        decrypting: reader.ok_or("the backend names no node")?.region.clone(),
        serving: echo["region"].as_str().unwrap_or_default().to_owned(),
    })
}

async fn explain(edge: &Node, tenant: &Tenant, address: IpAddr) -> Result<Why, Failure> {
    let query = WhyQuery {
        tenant: tenant.id.to_owned(),
        ip: Some(address),
        path: Some(PATH.to_owned()),
        ..WhyQuery::default()
    };
    call(&edge.admin.to_string(), &client::why(&query)).await
}

/// Returns the verdict on the region nearest to the client, which explains why it has served the request or not.
fn deciding_reason(Outcome { edge_region, why, .. }: &Outcome) -> String {
    let nearest = why.candidates.iter().find(|candidate| candidate.region.as_str() == edge_region);
    match nearest.map(|candidate| candidate.verdict.as_str()) {
        Some("chosen") => "nearest, and allowed".to_owned(),
        Some("forbidden") => format!("{edge_region} is forbidden"),
        _ => reasons(why),
    }
}

/// Returns the verdicts on all regions, with that on the chosen one first.
fn reasons(why: &Why) -> String {
    let mut candidates: Vec<_> = why.candidates.iter().collect();
    candidates.sort_by_key(|candidate| candidate.verdict != "chosen");
    let descriptions = candidates
        .iter()
        .map(|candidate| format!("{} {} ({:.0} ms)", candidate.region, candidate.verdict, candidate.cost_ms));
    descriptions.collect::<Vec<_>>().join(", ")
}

const COLUMNS: [&str; 6] = ["CLIENT", "TENANT", "EDGE", "DECRYPTED IN", "SERVED IN", "WHY"];
const SHORT_TABLE_ROWS: usize = 4;
const NAME_SERVER_WAIT_MAX: Duration = Duration::from_secs(3);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
const PATH: &str = "/hello";
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The client address, its owner, and the index of the requested tenant.
const SAMPLES: [(&str, &str, usize); 12] = [
    ("134.76.10.46", "Göttingen", 0),
    ("142.150.190.1", "Toronto", 0),
    ("18.9.22.69", "MIT", 2),
    ("130.69.96.1", "Tokyo", 2),
    ("129.20.128.1", "Rennes", 2),
    ("129.132.19.216", "Zürich", 1),
    ("131.111.150.25", "Cambridge", 1),
    ("143.107.254.11", "São Paulo", 2),
    ("137.132.21.27", "Singapore", 2),
    ("150.203.22.1", "Canberra", 0),
    ("14.139.34.1", "Delhi", 1),
    ("2001:638:607::1", "DFN", 2),
];
