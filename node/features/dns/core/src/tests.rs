//! What the tests share: a fleet, its name servers, and queries, whose responses `hickory-proto` reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use graticule_geo::{Coordinates, Location, Locator};
use graticule_node_atomics::Moment;
use graticule_node_mesh::mesh::Condition;
use graticule_node_policy::document::load;
use graticule_node_policy::document::testing::{FLEET, tenant};
use graticule_node_policy::policy::Policy;
use graticule_node_reader::source::Source;
use hickory_proto::op::ResponseCode::{FormErr, NXDomain, NoError, NotImp, Refused, ServFail};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::RecordType::{self, A, AAAA, ANY, AXFR, CAA, HTTPS, IXFR, NS, SOA, TXT};
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use hickory_proto::rr::{DNSClass, Name, RData};

use super::Standing::{Cordoned, Draining, Healthy, Overloaded, Starting, Unreachable};
use super::*;

mod choice;
mod directory;
mod https_records;
mod protocol;

const GERMANY: &str = "134.76.10.0/24";
const SPAIN: &str = "150.214.0.0/16";
const USA: &str = "18.9.22.0/24";
const GERMAN_RESOLVER: [u8; 4] = [134, 76, 10, 46];
const CHALLENGE: &str = "_acme-challenge.union";
const START: Moment = Moment::from_millis(0);

fn policy() -> Arc<Policy> {
    let fleet = format!(
        "{FLEET}[regions.west]\ncountry = 'US'\nlatitude = 45.8\nlongitude = -119.7
        [dns]\nzone = 'Edge.Test.'\nname_servers = ['ns2.test', 'ns1.test']"
    );
    let secure = |id: &str, residency: &str| {
        let mut secure = tenant(id, residency);
        secure.text = [b"redirect_http = true\n", &secure.text[..]].concat();
        secure
    };
    let mut bank = tenant("bank", "allow = ['any']");
    bank.text = [b"unconfirmed_max = '1m'\n", &bank.text[..]].concat();
    let split = "allow = ['country:US']\nreceive = 'allowed'\nunknown = 'refuse'
        client = [{ when = ['set:EU'], allow = ['country:FR'] }]";
    let tenants = [
        tenant("globe", "allow = ['any']"),
        tenant("no_label", "allow = ['any']"),
        tenant("union", "allow = ['set:EU']\nreceive = 'allowed'"),
        tenant("split", split),
        secure("secure", "allow = ['any']"),
        secure("secure-union", "allow = ['set:EU']\nreceive = 'allowed'"),
        secure("secure-split", &split.replace("['country:US']", "['country:US', 'country:FR']")),
        bank,
        tenant("berlin", "allow = ['country:DE']\nreceive = 'any'"),
        tenant("munich", "allow = ['country:DE']"),
        service("own", "mode = 'tls'\nmatch = [{ host = 'own.example' }]"),
        service("inner", "listener = 'office'\nmatch = [{ host = 'inner.example' }]"),
        service("database", "mode = 'tcp'\nmatch = [{ port = 5432 }]"),
        service("mail", "mode = 'tcp'\nmatch = [{ port = 25 }, { port = 587 }]"),
    ];
    Arc::new(load(&Source::new("fleet.toml", fleet), &tenants).unwrap().policy)
}

fn service(id: &str, keys: &str) -> Source {
    let rest = "residency.allow = ['any']\npools.de.backends = ['10.0.0.1:1']";
    Source::new(format!("{id}.toml"), format!("version = 1\nid = '{id}'\n{keys}\n{rest}"))
}

/// Returns a name server in the region `here`. Each node is its region, its addresses and its standing.
fn server_in(here: &str, nodes: &[(&str, &str, Standing)]) -> Authority {
    server_with_cuts(here, nodes, &[])
}

/// Each cut is the position of a node, and the regions that it cannot reach.
fn server_with_cuts(here: &str, nodes: &[(&str, &str, Standing)], cuts: &[(usize, &str)]) -> Authority {
    let edges = nodes.iter().enumerate().map(|(at, (region, addresses, standing))| Edge {
        node: format!("n{at}").parse().unwrap(),
        region: region.parse().unwrap(),
        addresses: addresses.split(' ').map(|address| address.parse().unwrap()).collect(),
        standing: *standing,
        unreached: cuts.iter().filter(|cut| cut.0 == at).flat_map(|cut| cut.1.split(' ')).map(key).collect(),
        expired_limit: None,
        ports: Ports::default(),
        http3_port: None,
    });
    server_with_edges(here, edges.collect())
}

fn server_with_edges(here: &str, edges: Vec<Edge>) -> Authority {
    let policy = policy();
    let seattle =
        Location::Known { country: "US".parse().unwrap(), coordinates: Coordinates::new(47.6, -122.3).ok() };
    let locator = Locator::builder().with_override("10.9.0.0/16".parse().unwrap(), seattle).build().unwrap();
    let here = policy.fleet.region_by_name(&here.parse().unwrap()).unwrap();
    let served = ServedZone::new(Zone::new(&policy).unwrap().into(), locator.into(), here, edges);
    Authority { is_ready: true, served: Some(served.into()), ..Authority::default() }
}

fn key(region: &str) -> RegionKey {
    RegionKey::of(&region.parse().unwrap())
}

/// The last byte of each address is the calling code of its country.
fn server() -> Authority {
    server_in("us", &[("de", "1.0.0.49", Healthy), ("fr", "1.0.0.33", Healthy), ("us", "1.0.0.1", Healthy)])
}

/// Names without a trailing dot are relative to the zone.
fn query(name: &str, kind: RecordType, subnet: &str) -> Message {
    let name = if name.ends_with('.') { name.to_owned() } else { format!("{name}.edge.test.") };
    let mut message = Message::new(77, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    let edns = message.edns.insert(Edns::new()).set_max_payload(4_096);
    edns.options_mut().insert(EdnsOption::Subnet(subnet.parse().unwrap()));
    message
}

fn exchange(server: &Authority, message: &[u8], transport: Transport<'_>, random: u32) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let arrival = Arrival { resolver: GERMAN_RESOLVER.into(), transport, now: START, random };
    server.respond(message, &arrival, &mut bytes).has_response().then_some(bytes)
}

fn send(server: &Authority, query: &Message) -> Message {
    Message::from_vec(&exchange(server, &query.to_vec().unwrap(), Transport::Tcp, 0).unwrap()).unwrap()
}

fn ask(server: &Authority, name: &str, kind: RecordType, subnet: &str) -> Message {
    send(server, &query(name, kind, subnet))
}

fn values(response: &Message) -> Vec<String> {
    response.answers.iter().map(|record| record.data.to_string()).collect()
}

fn scope(response: &Message) -> u8 {
    match response.edns.as_ref().unwrap().option(EdnsCode::Subnet) {
        Some(EdnsOption::Subnet(subnet)) => subnet.scope_prefix(),
        other => panic!("{other:?}"),
    }
}

fn challenge(number: usize) -> Challenge {
    Challenge { tenant: "union".parse().unwrap(), value: format!("{number:043}") }
}
