//! Tests of responses, which `hickory-proto` reads, and of the directory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use graticule_geo::{Coordinates, Location, Locator};
use graticule_node_mesh::mesh::Condition;
use graticule_node_policy::document::load;
use graticule_node_policy::document::testing::{FLEET, tenant};
use graticule_node_policy::policy::Policy;
use graticule_node_reader::source::Source;
use graticule_node_shared::Moment;
use hickory_proto::op::ResponseCode::{FormErr, NXDomain, NoError, NotImp, Refused, ServFail};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::RecordType::{self, A, AAAA, ANY, AXFR, CAA, HTTPS, IXFR, NS, SOA, TXT};
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use hickory_proto::rr::{DNSClass, Name, RData};

use super::Standing::{Cordoned, Draining, Healthy, Overloaded, Starting, Unreachable};
use super::*;

mod https_records;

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
        tenant("berlin", "allow = ['country:DE']"),
        service("own", "mode = 'tls'\nmatch = [{ host = 'own.example' }]"),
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
        ports: None,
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

#[test]
fn client_gets_its_nearest_receiving_region() {
    let server = server();
    for (tenant, subnet, address, prefix) in [
        ("globe", GERMANY, "1.0.0.49", 24),
        ("globe", "2001:638:607::/56", "1.0.0.49", 56),
        ("globe", SPAIN, "1.0.0.33", 16),
        ("globe", USA, "1.0.0.1", 24),
        ("globe", "198.51.100.0/23", "1.0.0.1", 23),
        ("union", USA, "1.0.0.33", 24),
        ("split", GERMANY, "1.0.0.33", 24),
        ("split", SPAIN, "1.0.0.1", 16),
    ] {
        let response = ask(&server, tenant, A, subnet);
        assert_eq!(values(&response), [address], "{tenant} {subnet}");
        assert_eq!((response.answers[0].ttl, scope(&response)), (30, prefix));
        assert!(response.metadata.authoritative && !response.metadata.recursion_available);
    }
}

#[test]
fn own_region_wins_within_a_country_unless_the_client_has_coordinates() {
    let nodes = [("us", "1.0.0.1", Healthy), ("west", "1.0.0.2", Healthy)];
    for (here, subnet, address) in
        [("us", USA, "1.0.0.1"), ("west", USA, "1.0.0.2"), ("us", "10.9.0.0/24", "1.0.0.2")]
    {
        assert_eq!(values(&ask(&server_in(here, &nodes), "globe", A, subnet)), [address]);
    }
}

#[test]
fn empty_or_private_subnet_uses_the_address_of_the_resolver() {
    for subnet in ["0.0.0.0/0", "::/0", "192.168.1.0/24", "100.64.0.0/24", "fd00::/56"] {
        assert_eq!(values(&ask(&server(), "globe", A, subnet)), ["1.0.0.49"], "{subnet}");
    }
}

#[test]
fn unfit_nodes_are_the_last_resort_and_outside_ones_none() {
    for unfit in [Overloaded, Cordoned, Starting, Draining, Unreachable] {
        for (second, expected) in
            [(("de", Healthy), "1.0.0.2"), (("fr", Healthy), "1.0.0.2"), (("fr", Unreachable), "1.0.0.1")]
        {
            let nodes =
                [("de", "1.0.0.1", unfit), (second.0, "1.0.0.2", second.1), ("ch", "1.0.0.3", Healthy)];
            assert_eq!(values(&ask(&server_in("ch", &nodes), "union", A, GERMANY)), [expected], "{nodes:?}");
        }
    }
    let outside = server_in("ch", &[("ch", "1.0.0.3", Healthy)]);
    for kind in [A, AAAA] {
        assert_eq!(ask(&outside, "union", kind, GERMANY).metadata.response_code, ServFail);
    }
}

#[test]
fn node_that_reaches_no_region_of_a_tenant_is_not_named_for_it() {
    let nodes = [
        ("us", "1.0.0.1", Healthy),
        ("us", "1.0.0.2", Healthy),
        ("fr", "1.0.0.33", Healthy),
        ("de", "1.0.0.49", Healthy),
    ];
    for (cuts, expected) in [
        (&[(0, "fr")][..], &["1.0.0.1", "1.0.0.2"][..]),
        (&[(0, "de")], &["1.0.0.2"]),
        (&[(0, "de"), (1, "de ch")], &["1.0.0.33"]),
        (&[(0, "de"), (1, "de"), (2, "de"), (3, "de")], &["1.0.0.49"]),
    ] {
        let server = server_with_cuts("us", &nodes, cuts);
        assert_eq!(values(&ask(&server, "berlin", A, USA)), expected, "{cuts:?}");
    }
    let server = server_with_cuts("us", &nodes, &[(0, "de")]);
    assert_eq!(values(&ask(&server, "globe", A, USA)), ["1.0.0.1", "1.0.0.2"]);
    let explanation = server.served.as_ref().unwrap().explain(&"berlin".parse().unwrap(), None).unwrap();
    let verdicts: Vec<_> = explanation.edges.iter().map(|edge| edge.verdict).collect();
    assert_eq!(verdicts, ["cut-off", "chosen", "farther", "farther"]);
}

#[test]
fn node_is_not_named_for_a_tenant_whose_limit_has_passed_there_unless_no_other_is_left() {
    let server = |expired_s: [Option<u64>; 2]| {
        let mut edges: Vec<_> = server().served.unwrap().edges().iter().skip(1).cloned().collect();
        for (edge, expired_s) in edges.iter_mut().zip(expired_s) {
            edge.expired_limit = expired_s.map(Duration::from_secs);
        }
        server_with_edges("us", edges)
    };
    for (expired_s, expected) in [
        ([None, Some(59)], "1.0.0.1"),
        ([None, Some(60)], "1.0.0.33"),
        ([Some(5), Some(3_600)], "1.0.0.33"),
        ([Some(60), Some(60)], "1.0.0.1"),
    ] {
        let server = server(expired_s);
        assert_eq!(values(&ask(&server, "bank", A, USA)), [expected], "{expired_s:?}");
        assert_eq!(values(&ask(&server, "globe", A, USA)), ["1.0.0.1"], "{expired_s:?}");
    }
    let zone = server([None, Some(60)]).served.unwrap();
    let explanation = zone.explain(&"bank".parse().unwrap(), None).unwrap();
    let verdicts: Vec<_> = explanation.edges.iter().map(|edge| edge.verdict).collect();
    assert_eq!(verdicts, ["rules-unconfirmed", "chosen"]);
}

#[test]
fn isolated_name_server_names_the_region_of_the_tenant_or_else_itself() {
    let nodes =
        [("us", "1.0.0.1", Healthy), ("fr", "1.0.0.33", Unreachable), ("de", "1.0.0.49", Unreachable)];
    for (known, expected) in [(3, "1.0.0.49"), (2, "1.0.0.1")] {
        let server = server_with_cuts("us", &nodes[..known], &[(0, "de fr")]);
        assert_eq!(values(&ask(&server, "berlin", A, USA)), [expected]);
    }
}

#[test]
fn only_node_with_ipv6_is_not_named_while_it_is_cut_off() {
    let server =
        server_with_cuts("us", &[("us", "1.0.0.1 ::1", Healthy), ("de", "1.0.0.49", Healthy)], &[(0, "de")]);
    let response = ask(&server, "berlin", AAAA, USA);
    assert_eq!((response.metadata.response_code, response.answers.len()), (NoError, 0));
}

#[test]
fn region_is_unreached_after_three_seconds_of_silence() {
    let policy = policy();
    let de = policy.fleet.region_by_name(&"de".parse().unwrap()).unwrap();
    let mut reach = Reach::default();
    for (second, responds, is_unreached) in [
        (0, false, false),
        (2, true, false),
        (3, false, false),
        (5, false, false),
        (6, false, true),
        (7, true, false),
    ] {
        let unreached = reach.update(
            &policy.fleet,
            |region| responds || region != de,
            Moment::from_millis(second * 1_000),
        );
        assert_eq!(unreached, Vec::from_iter(is_unreached.then(|| key("de"))), "at {second} s");
    }
}

#[test]
fn key_of_a_region_is_the_same_in_every_release() {
    assert_eq!(format!("{:x?}", key("foobar")), "RegionKey(bf9cf968)");
}

#[test]
fn distinct_addresses_take_turns_in_fours() {
    let server = server_in("de", &[("de", "::1 ::2 ::3 1.0.0.1", Healthy), ("de", "::3 ::4 ::5", Healthy)]);
    let query = query("globe", AAAA, GERMANY).to_vec().unwrap();
    let answers = (0..5).map(|random| exchange(&server, &query, Transport::Tcp, random).unwrap());
    let sets: BTreeSet<_> =
        answers.map(|bytes| BTreeSet::from_iter(values(&Message::from_vec(&bytes).unwrap()))).collect();
    assert_eq!(sets.iter().map(BTreeSet::len).collect::<Vec<_>>(), [4; 5]);
}

#[test]
fn negative_answers_have_the_soa_a_short_ttl_and_no_scope() {
    let server = server();
    for (name, kind, code, ttl) in [
        ("globe", AAAA, NoError, 30),
        ("globe", CAA, NoError, 30),
        ("globe", HTTPS, NoError, 30),
        ("globe", NS, NoError, 30),
        ("edge.test.", A, NoError, 30),
        (CHALLENGE, TXT, NoError, 1),
        (CHALLENGE, A, NoError, 1),
        ("nobody", A, NXDomain, 30),
        ("no_label", A, NXDomain, 30),
        ("www.globe", A, NXDomain, 30),
        ("_acme-challenge.nobody", TXT, NXDomain, 1),
    ] {
        let response = ask(&server, name, kind, GERMANY);
        assert_eq!(
            (response.metadata.response_code, response.answers.len(), scope(&response)),
            (code, 0, 0),
            "{name}"
        );
        let record = &response.authorities[0];
        assert_eq!((record.name.to_ascii().as_str(), record.ttl), ("edge.test.", ttl), "{name}");
        assert!(matches!(&record.data, RData::SOA(soa) if soa.minimum == ttl));
    }
}

#[test]
fn lack_of_a_family_does_not_depend_on_the_client() {
    let server = server_in("us", &[("fr", "1.0.0.33 ::33", Healthy), ("us", "1.0.0.1", Healthy)]);
    for subnet in [GERMANY, USA] {
        let response = ask(&server, "split", AAAA, subnet);
        assert_eq!((response.metadata.response_code, response.answers.len()), (NoError, 0));
        assert_eq!(values(&ask(&server, "globe", AAAA, subnet)), ["::33"]);
    }
    let server = server_in("us", &[("fr", "::33", Healthy), ("us", "1.0.0.1", Healthy)]);
    assert_eq!(values(&ask(&server, "split", AAAA, GERMANY)), ["::33"]);
    assert_eq!(ask(&server, "split", A, GERMANY).metadata.response_code, ServFail);
    assert_eq!(ask(&server, "union", A, GERMANY).metadata.response_code, NoError);
}

#[test]
fn only_node_with_ipv6_is_no_last_resort_while_others_serve() {
    for unfit in [Cordoned, Draining, Unreachable] {
        let server = server_in("us", &[("de", "1.0.0.49 ::49", unfit), ("us", "1.0.0.1", Healthy)]);
        let response = ask(&server, "globe", AAAA, GERMANY);
        assert_eq!((response.metadata.response_code, response.answers.len()), (NoError, 0));
        assert_eq!(values(&ask(&server, "union", AAAA, GERMANY)), ["::49"]);
    }
}

#[test]
fn names_match_in_any_case_and_the_question_is_echoed() {
    let query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x05gLoBe\x04EDge\x04teST\0\0\x01\0\x01";
    let response = exchange(&server(), query, Transport::Tcp, 0).unwrap();
    assert_eq!((&response[..2], &response[12..query.len()]), (&query[..2], &query[12..]));
    let response = Message::from_vec(&response).unwrap();
    assert_eq!(values(&response), ["1.0.0.49"]);
    assert!(response.edns.is_none() && response.metadata.recursion_desired);
}

#[test]
fn any_gets_one_of_the_record_sets() {
    let server = server_in("de", &[("de", "1.0.0.1 ::1", Healthy)]);
    assert_eq!(values(&ask(&server, "secure", ANY, USA)), ["1.0.0.1"]);
    assert!(values(&ask(&server, "secure", HTTPS, USA))[0].starts_with("1 . alpn=h2"));
    assert_eq!(values(&ask(&server, "edge.test.", NS, USA)), ["ns1.test.", "ns2.test."]);
    let soa = values(&ask(&server, "edge.test.", SOA, USA));
    assert!(soa[0].starts_with("ns1.test. hostmaster.edge.test. 3 "));
    assert_eq!(values(&ask(&server, "edge.test.", ANY, USA)), soa);
}

#[test]
fn other_zones_transfers_updates_and_versions_are_rejected() {
    let server = server();
    let code = |query: &Message| send(&server, query).metadata.response_code;
    for (name, kind) in [(".", NS), ("test.", SOA), ("globe.hedge.test.", A), ("edge.test.", AXFR)] {
        assert_eq!(code(&query(name, kind, USA)), Refused, "{name}");
    }
    let mut transfer = query("edge.test.", IXFR, USA);
    transfer.authorities = ask(&server, "edge.test.", SOA, USA).answers;
    assert_eq!(code(&transfer), Refused);
    let changed = |change: fn(&mut Message)| {
        let mut query = query("globe", A, USA);
        change(&mut query);
        code(&query)
    };
    assert_eq!(changed(|query| _ = query.queries[0].set_query_class(DNSClass::CH)), Refused);
    let within_label = |query: &mut Message| {
        _ = query.queries[0].set_name(Name::from_labels([&b"x\x04edge"[..], b"test"]).unwrap());
    };
    assert_eq!(changed(within_label), Refused);
    assert_eq!(changed(|query| query.metadata.op_code = OpCode::Update), NotImp);
    assert_eq!(u16::from(changed(|query| _ = query.edns.as_mut().unwrap().set_version(1))), 16);
}

#[test]
fn malformed_queries_get_formerr_and_responses_nothing() {
    let server = server();
    let code = |bytes: &[u8]| {
        Some(Message::from_vec(&exchange(&server, bytes, Transport::Tcp, 0)?).unwrap().metadata.response_code)
    };
    let valid = query("globe", A, USA).to_vec().unwrap();
    for length in 0..valid.len() {
        assert_eq!(code(&valid[..length]), (length >= 12).then_some(FormErr), "{length}");
    }
    let prefix = valid.len() - 5;
    // The number of questions, a pointer in the question, the family, and prefixes that do not fit the address.
    for (at, byte) in [(5, 0), (5, 2), (12, 0xc0), (prefix - 1, 3), (prefix, 17), (prefix, 25), (prefix, 33)]
    {
        let mut query = valid.clone();
        query[at] = byte;
        assert_eq!(code(&query), Some(FormErr), "{byte} at {at}");
    }
    assert_eq!(code(&exchange(&server, &valid, Transport::Tcp, 0).unwrap()), None);
}

#[test]
fn node_that_is_not_ready_responds_with_servfail() {
    let server = Authority { is_ready: false, ..server() };
    for name in ["globe", "nobody"] {
        assert_eq!(ask(&server, name, A, USA).metadata.response_code, ServFail);
    }
}

#[test]
fn challenge_name_has_several_values_until_they_are_withdrawn_or_expire() {
    let mut server = server();
    let challenges = Arc::make_mut(&mut server.challenges);
    assert!([1, 2, 2, 3].into_iter().all(|number| challenges.add(&challenge(number), START)));
    assert!(!challenges.add(&Challenge { value: "v=spf1".to_owned(), ..challenge(0) }, START));
    challenges.remove(&challenge(3), START);
    assert_eq!(challenges.records(b"union", Moment::from_millis(300_000)).count(), 0);
    let response = ask(&server, "_ACME-challenge.Union", TXT, USA);
    assert_eq!(values(&response), [challenge(2).value, challenge(1).value]);
    assert_eq!((response.answers[0].ttl, scope(&response)), (1, 0));
    assert!(ask(&server, "_acme-challenge.globe", TXT, USA).answers.is_empty());
}

#[test]
fn only_receiving_regions_may_publish_a_challenge() {
    let permitted =
        ["de", "us", "mars"].map(|region| challenge(1).is_permitted(&policy(), &region.parse().unwrap()));
    assert_eq!(permitted, [true, false, false]);
}

#[test]
fn large_response_needs_tcp() {
    let limiter = RateLimiter::new(0, 0);
    for (count, has_edns, is_truncated) in
        [(8, false, false), (9, false, true), (20, true, false), (21, true, true), (300, true, true)]
    {
        let mut server = server();
        for number in 0..count {
            Arc::make_mut(&mut server.challenges).add(&challenge(number), START);
        }
        let mut query = query(CHALLENGE, TXT, USA);
        query.edns.take_if(|_| !has_edns);
        let bytes = exchange(&server, &query.to_vec().unwrap(), Transport::Udp(&limiter), 0).unwrap();
        let response = Message::from_vec(&bytes).unwrap();
        assert!(bytes.len() <= if has_edns { 1_232 } else { 512 });
        assert_eq!(
            (response.metadata.truncation, response.edns.is_some()),
            (is_truncated, has_edns),
            "{count}"
        );
        assert_eq!(send(&server, &query).answers.len(), count.min(64));
    }
}

#[test]
fn every_second_excess_response_is_truncated_and_no_larger_than_the_query() {
    let limiter = RateLimiter::new(2, 0x9e37_79b9_7f4a_7c15);
    let server = server();
    let query = query("globe", A, USA).to_vec().unwrap();
    let responses = [(); 6].map(|()| {
        let bytes = exchange(&server, &query, Transport::Udp(&limiter), 0)?;
        Some((Message::from_vec(&bytes).unwrap().metadata.truncation, bytes.len() - query.len()))
    });
    assert_eq!(
        responses,
        [Some((false, 16)), Some((false, 16)), Some((true, 0)), None, Some((true, 0)), None]
    );
}

#[test]
fn rate_is_limited_for_each_network_and_second() {
    let limiter = RateLimiter::new(1, 0x9e37_79b9_7f4a_7c15);
    for (source, millis, verdict) in [
        ("1.2.3.4", 0, Verdict::Respond),
        ("::ffff:1.2.3.200", 0, Verdict::Truncate),
        ("::ffff:1.2.4.4", 0, Verdict::Respond),
        ("2001:db8:0:100::1", 0, Verdict::Respond),
        ("2001:db8:0:1ff::2", 0, Verdict::Truncate),
        ("2001:db8:0:200::1", 0, Verdict::Respond),
        ("1.2.3.4", 999, Verdict::Drop),
        ("1.2.3.4", 1_000, Verdict::Respond),
    ] {
        assert_eq!(limiter.admit(source.parse().unwrap(), Moment::from_millis(millis)), verdict, "{source}");
    }
}

/// Returns the server in `us` for nodes in `us`, `fr` and `de`, each with its addresses, its standing and its ports.
/// 443 stands for `ingress.https`, and `?` for an earlier release.
fn server_with_ports(nodes: [(&str, Standing, &str); 3]) -> Authority {
    let edges =
        ["us", "fr", "de"].into_iter().zip(nodes).map(|(region, (addresses, standing, ports))| Edge {
            node: region.parse().unwrap(),
            region: region.parse().unwrap(),
            addresses: addresses.split(' ').map(|address| address.parse().unwrap()).collect(),
            standing,
            unreached: BTreeSet::new(),
            expired_limit: None,
            ports: (ports != "?").then(|| Ports {
                has_https: ports.contains("443"),
                tcp: ports.split_whitespace().map(|port| port.parse().unwrap()).collect(),
            }),
            http3_port: None,
        });
    server_with_edges("us", edges.collect())
}

#[test]
fn service_gets_only_nodes_with_its_ports() {
    for (name, [us, fr, de], expected) in [
        ("database", ["5432", "5432", "5432"], "1.0.0.1"),
        ("database", ["443", "25", "5432"], "1.0.0.49"),
        ("own", ["5432", "443", ""], "1.0.0.33"),
        ("globe", ["", "443", "443"], "1.0.0.1"),
        ("mail", ["25", "587", "25 587"], "1.0.0.49"),
        ("mail", ["", "25", "25"], "1.0.0.33"),
        ("database", ["?", "?", "5432"], "1.0.0.49"),
        ("database", ["", "?", "25"], "1.0.0.33"),
    ] {
        let server = server_with_ports([
            ("1.0.0.1", Healthy, us),
            ("1.0.0.33", Healthy, fr),
            ("1.0.0.49", Healthy, de),
        ]);
        assert_eq!(values(&ask(&server, name, A, USA)), [expected], "{name}: {us}, {fr}, {de}");
    }
}

#[test]
fn node_without_the_port_is_no_last_resort() {
    let answer = |fr: &str, standing, de: &str| {
        let server = server_with_ports([
            ("1.0.0.1", Healthy, ""),
            ("1.0.0.33", Healthy, fr),
            ("1.0.0.49", standing, de),
        ]);
        ask(&server, "database", A, USA)
    };
    assert_eq!(values(&answer("", Unreachable, "5432")), ["1.0.0.49"]);
    assert_eq!(values(&answer("?", Cordoned, "5432")), ["1.0.0.49"]);
    assert_eq!(values(&answer("?", Unreachable, "5432")), ["1.0.0.33"]);
    assert_eq!(answer("", Healthy, "").metadata.response_code, ServFail);
}

#[test]
fn service_has_ipv6_only_from_nodes_with_its_port() {
    for (standing, ports, expected) in [
        (Healthy, "", &[][..]),
        (Healthy, "?", &[]),
        (Draining, "5432", &[]),
        (Overloaded, "5432", &["2001:db8::1"]),
    ] {
        let server = server_with_ports([
            ("1.0.0.1 2001:db8::1", standing, ports),
            ("1.0.0.33", Healthy, ""),
            ("1.0.0.49", Healthy, "5432"),
        ]);
        let response = ask(&server, "database", AAAA, USA);
        assert_eq!(response.metadata.response_code, NoError);
        assert_eq!(values(&response), expected, "{standing:?} with {ports}");
    }
}

#[test]
fn explanation_names_missing_and_unknown_ports() {
    let server = server_with_ports([
        ("1.0.0.1", Healthy, "443"),
        ("1.0.0.33", Healthy, "?"),
        ("1.0.0.49", Healthy, "5432"),
    ]);
    let explanation = server.served.as_ref().unwrap().explain(&"database".parse().unwrap(), None).unwrap();
    let verdicts: Vec<_> = explanation.edges.iter().map(|edge| edge.verdict).collect();
    assert_eq!(verdicts, ["no-port", "ports-unknown", "chosen"]);
}

#[test]
fn standing_follows_lasting_changes_only() {
    let policy = policy();
    let mut directory = Directory::default();
    // The fleet document revokes `eu-1`, and lacks `mars`.
    for (node, region) in [("n", "de"), ("eu-1", "de"), ("m", "mars")] {
        let description = Description {
            addresses: vec![GERMAN_RESOLVER.into()],
            has_joined: true,
            ..Description::default()
        };
        directory.handle_description(&node.parse().unwrap(), &region.parse().unwrap(), description, START);
    }
    for (second, condition, region_load, expected) in [
        (0, Condition::Usable, 0.0, Some(Healthy)),
        (2, Condition::Suspect, 0.0, Some(Healthy)),
        (3, Condition::Suspect, 0.0, Some(Unreachable)),
        (4, Condition::Usable, 0.9, Some(Healthy)),
        (6, Condition::Usable, 1.0, Some(Healthy)),
        (7, Condition::Usable, 1.0, Some(Overloaded)),
        (8, Condition::Usable, 0.9, Some(Overloaded)),
        (9, Condition::Usable, 0.7, Some(Healthy)),
        (10, Condition::Draining, 0.0, Some(Draining)),
        (11, Condition::Unreachable, 0.0, Some(Draining)),
        (12, Condition::Usable, 0.0, Some(Starting)),
        (3_611, Condition::Unreachable, 0.0, Some(Unreachable)),
        (3_612, Condition::Unreachable, 0.0, None),
    ] {
        let observation = Observation { condition, is_cordoned: false, region_load };
        directory.update(&policy.fleet, |_, _| Some(observation), Moment::from_millis(second * 1_000));
        assert_eq!(
            directory.edges().map(|edge| edge.standing).collect::<Vec<_>>(),
            expected.as_slice(),
            "at {second} s"
        );
    }
}
