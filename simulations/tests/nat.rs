//! Tests of sites behind NAT, which serve through the tunnels that they have dialled.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::future::poll_fn;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use graticule_geo::Coordinates;
use graticule_node_api::client;
use graticule_node_api::history::VoterQuery;
use graticule_node_runtime::task;
use graticule_node_runtime::world::Stream;
use graticule_sim::fleet::{Fleet, Machine};
use graticule_sim::generated::parse;
use graticule_sim::outcome::Outcome;
use graticule_sim::run::run;
use graticule_sim::scenario::Scenario;
use graticule_sim::{NatFault, Process, Simulation};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, copy, split};
use tokio::time::{sleep, timeout};

use crate::tenant_isolation::read_head;
use crate::three_nodes::reason;

const SECOND: Duration = Duration::from_secs(1);
const EDGE: &str = "edge-1";
const ECHO_BACKEND: &str = "10.9.0.1:8080";

/// A public region without backends, a site near it, and a distant one with random ports. Only the office serves `desk`.
const STAGE: [&str; 8] = [
    "title = 'Sites behind NAT'",
    "duration = '4s'",
    "convergence = '20s'",
    "regions.edge = { country = 'NL', latitude = 52.37, longitude = 4.9 }",
    "regions.office = { country = 'DE', latitude = 50.11, longitude = 8.68, nat = {} }",
    "regions.plant = { country = 'US', latitude = 39.04, longitude = -77.49, nat.ports = 'random' }",
    "tenants.shop = { pools = ['region:office', 'region:plant'], residency.allow = ['any'] }",
    "tenants.desk = { pools = ['region:office'], residency.allow = ['any'] }",
];
const TWO_EDGES: &str = "regions.edge = { country = 'NL', latitude = 52.37, longitude = 4.9, nodes = 2 }";
/// Two nodes behind one address, which keep their ports where they can.
const LARGE_OFFICE: &str =
    "regions.office = { country = 'DE', latitude = 50.11, longitude = 8.68, nodes = 2, nat = {} }";
const RANDOM_OFFICE: &str =
    "regions.office = { country = 'DE', latitude = 50.11, longitude = 8.68, nat.ports = 'random' }";
const ALL_SERVED: &str = "objective = [{ kind = 'availability', least = 1 }]";

#[test]
fn every_node_of_a_site_serves_every_worker_of_the_edges() {
    let mut scenario = scenario(&[
        TWO_EDGES,
        LARGE_OFFICE,
        "load.reads = { tenant = 'desk', edges = ['any'], per_second = 20 }",
        "load.writes = { tenant = 'desk', edges = ['any'], method = 'POST', per_second = 20 }",
        "objective = [{ kind = 'availability', least = 1 }, { kind = 'latency', quantile = 1, most = '20ms' }]",
    ]);
    // The edges have more workers than the site, and then fewer.
    for workers in [[3, 1, 1], [2, 3, 1]] {
        for (region, workers) in scenario.fleet.regions.iter_mut().zip(workers) {
            region.workers = workers;
        }
        let outcome = assert_passes(&scenario);
        for node in ["office-1", "office-2"] {
            assert!(
                outcome.trace.iter().any(|line| line.kind == "serve" && line.what.ends_with(node)),
                "{node}"
            );
        }
    }
}

#[test]
fn residency_binds_sites_also_when_the_allowed_one_is_lost() {
    assert_passes(&scenario(&[
        "duration = '14s'",
        "tenants.shop = { pools = ['region:office', 'region:plant'], residency.allow = ['country:US'] }",
        "load.reads = { tenant = 'shop', edges = ['any'], per_second = 10 }",
        "fault = [{ kind = 'crash', at = '3s', nodes = ['region:plant'] }]",
        "objective = [
            { kind = 'availability', least = 1, until = '2s' },
            { kind = 'served', by = ['region:plant'] },
            { kind = 'refusals', only = ['no-compliant-region'], from = '5s' },
        ]",
    ]));
}

#[test]
fn requests_fail_over_between_sites_and_return() {
    assert_passes(&scenario(&[
        "duration = '30s'",
        "load.reads = { tenant = 'shop', edges = ['any'], per_second = 10 }",
        "fault = [{ kind = 'partition', at = '3s', for = '5s', groups = [['office-1'], ['edge-1', 'plant-1']] }]",
        "objective = [
            { kind = 'availability', least = 1 },
            { kind = 'served', by = ['region:office'], until = '2s' },
            { kind = 'served', by = ['region:plant'], from = '4s', until = '7s' },
            { kind = 'served', by = ['region:office'], from = '26s' },
        ]",
    ]));
}

#[test]
fn clients_at_a_site_are_served_there_and_in_public_regions() {
    assert_passes(&scenario(&[
        "tenants.shop = { pools = ['region:edge'], residency.allow = ['any'] }",
        "load.desk = { tenant = 'desk', edges = ['region:office'], per_second = 10 }",
        "load.shop = { tenant = 'shop', edges = ['region:office'], per_second = 10 }",
        ALL_SERVED,
    ]));
}

/// The invariant `at-most-once` judges every POST.
#[test]
fn post_runs_at_most_once_under_flushes_new_addresses_and_cuts() {
    assert_passes(&scenario(&[
        "duration = '20s'",
        TWO_EDGES,
        "regions.office = { country = 'DE', latitude = 50.11, longitude = 8.68, nodes = 2, backend_latency = '50ms', nat = {} }",
        "load.orders = { tenant = 'shop', edges = ['any'], method = 'POST', body_bytes = 300, per_second = 30, timeout = '30s' }",
        "fault = [
            { kind = 'nat', at = '1s', region = 'office', how = 'flush' },
            { kind = 'nat', at = '4s', region = 'office', how = 'new-address' },
            { kind = 'cut', at = '7s', for = '1500ms', from = ['region:office'], to = ['region:edge'] },
            { kind = 'partition', at = '11s', for = '5s', groups = [['region:office'], ['region:edge']] },
            { kind = 'nat', at = '13s', region = 'plant', how = 'flush' },
            { kind = 'nat', at = '14s', region = 'office', how = 'new-address' },
        ]",
        "objective = [{ kind = 'availability', least = 1, until = '6s' }, { kind = 'availability', least = 0.95 }]",
    ]));
}

#[test]
fn flush_and_new_address_cost_less_than_two_seconds() {
    for (office, how) in [(LARGE_OFFICE, "flush"), (LARGE_OFFICE, "new-address"), (RANDOM_OFFICE, "flush")] {
        assert_passes(&scenario(&[
            "duration = '7s'",
            office,
            "load.orders = { tenant = 'desk', edges = ['any'], method = 'POST', per_second = 20 }",
            &format!("fault = [{{ kind = 'nat', at = '2s', region = 'office', how = '{how}' }}]"),
            "objective = [
                { kind = 'availability', least = 1 },
                { kind = 'latency', quantile = 1, most = '2s' },
                { kind = 'recovery', from = '2s', within = '2s', slower_than = '50ms' },
            ]",
        ]));
    }
}

/// No request is under way, so the site cannot notice the change by a response that is not acknowledged.
#[test]
fn idle_site_is_reached_two_seconds_after_its_address_has_changed() {
    assert_passes(&scenario(&[
        "duration = '9s'",
        "load.orders = { tenant = 'desk', edges = ['any'], method = 'POST', per_second = 20, from = '7s' }",
        "fault = [{ kind = 'nat', at = '5s', region = 'office', how = 'new-address' }]",
        "objective = [{ kind = 'availability', least = 1 }, { kind = 'latency', quantile = 1, most = '50ms' }]",
    ]));
}

#[test]
fn mappings_outlast_a_pause_in_the_requests() {
    assert_passes(&scenario(&[
        "duration = '42s'",
        "regions.office = { country = 'DE', latitude = 50.11, longitude = 8.68, nat = { ports = 'random', idle = '15s' } }",
        "load.before = { tenant = 'desk', edges = ['any'], per_second = 10, until = '1s' }",
        "load.after = { tenant = 'desk', edges = ['any'], method = 'POST', per_second = 10, from = '40s' }",
        "objective = [{ kind = 'availability', least = 1 }, { kind = 'latency', quantile = 1, most = '20ms' }]",
    ]));
}

#[test]
fn large_bodies_pass_a_small_mtu() {
    assert_passes(&scenario(&[
        "regions.office = { country = 'DE', latitude = 50.11, longitude = 8.68, nat.mtu = 1280 }",
        "load.files = { tenant = 'desk', edges = ['any'], method = 'POST', body_bytes = 200000, response_bytes = 200000, per_second = 2, arrivals = 'constant' }",
        "objective = [{ kind = 'availability', least = 1 }, { kind = 'latency', quantile = 1, most = '500ms' }]",
    ]));
}

#[test]
fn websocket_outlasts_a_flush_and_a_new_address() {
    let mut scenario = scenario(&[RANDOM_OFFICE]);
    let desk = scenario.fleet.tenants.iter_mut().find(|tenant| tenant.id == "desk").unwrap();
    desk.gate = format!(
        "content = [{{ path_prefix = '/live', pool = 'live' }}]\nnamed_pools.live.office.backends = ['{ECHO_BACKEND}']"
    );
    with_fleet(scenario, async |fleet| {
        let _backend = start_echo_backend(fleet.simulation());
        fleet.wait_until_connected(10 * SECOND).await.unwrap();
        let edge = SocketAddr::new(fleet.machine(EDGE).unwrap().host().addresses()[0], 80);
        let mut stream =
            BufReader::new(fleet.client("edge").unwrap().world().net.connect(edge).await.unwrap());
        let head = format!(
            "GET /live HTTP/1.1\r\nhost: desk.example\r\n{UPGRADE}sec-websocket-version: 13\r\n\
             sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let head = read_head(&mut stream).await.unwrap();
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");
        for fault in [None, Some(NatFault::Flush), Some(NatFault::NewAddress)] {
            if let Some(fault) = fault {
                fleet.simulation().disturb_nat("office", fault).unwrap();
            }
            stream.write_all(&MASKED_PING).await.unwrap();
            let mut echo = [0; MASKED_PING.len()];
            timeout(2 * SECOND, stream.read_exact(&mut echo)).await.unwrap().unwrap();
            assert_eq!(echo, MASKED_PING, "{fault:?}");
            sleep(3 * SECOND).await;
        }
    });
}

/// The site has to get its certificate through the edge, which may not have the key.
#[test]
fn edge_forwards_encrypted_connections_to_the_site_that_may_decrypt() {
    assert_passes(&scenario(&[
        "fleet.acme = true",
        "tenants.desk = { pools = ['region:office'], residency = { allow = ['country:DE'], receive = 'allowed' } }",
        "load.reads = { tenant = 'desk', edges = ['any'], per_second = 5 }",
        ALL_SERVED,
    ]));
}

#[test]
fn rate_limit_is_shared_by_the_edge_and_two_sites() {
    for budget in ["{ per_second = 20 }", "{ per_second = 20, strict = true }"] {
        assert_passes(&scenario(&[
            "duration = '12s'",
            "fleet.history.voters = 1",
            &format!(
                "tenants.shop = {{ pools = ['region:office', 'region:plant'], residency.allow = ['any'], budget = {budget} }}"
            ),
            "load.reads = { tenant = 'shop', edges = ['any', 'office-1', 'plant-1'], per_second = 60 }",
            "objective = [{ kind = 'throughput', from = '4s', least = 16, most = 24 }]",
        ]));
    }
}

#[test]
fn nodes_of_a_site_are_upgraded_without_a_failed_request() {
    assert_passes(&scenario(&[
        "duration = '24s'",
        LARGE_OFFICE,
        "load.orders = { tenant = 'desk', edges = ['any'], method = 'POST', per_second = 10 }",
        "fault = [{ kind = 'upgrade', at = '1s', nodes = ['region:office'], pause = '2s' }]",
        ALL_SERVED,
    ]));
}

/// A restarted edge cannot dial the site, which has to notice the restart by itself.
#[test]
fn site_serves_again_after_its_own_crash_and_after_that_of_the_edge() {
    for node in ["office-1", EDGE] {
        assert_passes(&scenario(&[
            "duration = '10s'",
            "load.orders = { tenant = 'desk', edges = ['any'], method = 'POST', per_second = 10, from = '8s' }",
            &format!("fault = [{{ kind = 'crash', at = '1s', for = '2s', nodes = ['{node}'] }}]"),
            ALL_SERVED,
        ]));
    }
}

#[test]
fn sites_get_documents_but_never_a_vote() {
    let edges = "regions.edge = { country = 'NL', latitude = 52.37, longitude = 4.9, nodes = 3 }";
    with_fleet(scenario(&[edges, "fleet.history.voters = 1"]), async |fleet| {
        let voters = async || fleet.call(EDGE, &client::history()).await.unwrap().voters;
        let automatic = VoterQuery { auto: true, ..VoterQuery::default() };
        fleet.call(EDGE, &client::change_voters(&automatic).without_waiting()).await.unwrap();
        // The leader prefers voters in different regions, and only the sites are in others.
        sleep(20 * SECOND).await;
        assert_eq!(voters().await, ["edge-1", "edge-2", "edge-3"]);
    });
}

#[test]
fn sites_are_alive_and_get_changed_documents() {
    with_fleet(scenario(&[LARGE_OFFICE, "fleet.history.voters = 1"]), async |fleet| {
        fleet.simulation().disturb_nat("office", NatFault::NewAddress).unwrap();
        sleep(3 * SECOND).await;
        fleet.edit_now(EDGE, "desk", |text| format!("suspended = true\n{text}")).await.unwrap();
        sleep(3 * SECOND).await;
        assert!(fleet.views_agree());
        for node in fleet.machines().map(Machine::name) {
            assert_eq!(
                reason(&fleet.get(node, "desk.example", "/").await.unwrap()),
                "tenant-suspended",
                "{node}"
            );
        }
    });
}

#[test]
fn name_server_names_only_the_edge_although_it_has_no_backends() {
    with_fleet(scenario(&["fleet.dns = true"]), async |fleet| {
        sleep(10 * SECOND).await;
        let dns = fleet.why(EDGE, "shop").await.unwrap().dns.unwrap();
        assert_eq!(dns.addresses, fleet.machine(EDGE).unwrap().host().addresses());
        let verdicts: Vec<_> = dns.nodes.iter().map(|node| (&*node.node, &*node.verdict)).collect();
        assert_eq!(verdicts, [(EDGE, "chosen")]);
    });
}

#[test]
fn sites_without_a_link_between_them_are_no_problem() {
    with_fleet(scenario(&[LARGE_OFFICE]), async |fleet| {
        sleep(30 * SECOND).await;
        for node in fleet.machines().map(Machine::name) {
            let problems = fleet.call(node, &client::problems()).await.unwrap();
            let summaries: Vec<_> =
                problems.iter().map(|problem| format!("{}: {}", problem.kind, problem.summary)).collect();
            assert_eq!(summaries, [""; 0], "{node}");
            for member in fleet.call(node, &client::nodes()).await.unwrap() {
                assert_eq!(member.dial_only, member.name.as_str() != EDGE, "{} at {node}", member.name);
            }
            for tunnel in fleet.call(node, &client::tunnels()).await.unwrap() {
                let is_at_site = tunnel.node.as_str() != EDGE;
                let is_between_sites =
                    is_at_site && node != EDGE && !node.starts_with(tunnel.region.as_str());
                assert_eq!(
                    (&*tunnel.condition, tunnel.dial_only),
                    ("usable", is_at_site),
                    "{node}: {tunnel:?}"
                );
                assert_eq!(
                    tunnel.detour_cause.as_deref(),
                    is_between_sites.then_some("dial-only"),
                    "{node}: {tunnel:?}"
                );
            }
        }
    });
}

#[test]
fn rehearsal_moves_requests_between_sites_and_refuses_them_without_the_edge() {
    let directory = tempfile::tempdir().unwrap();
    let fleet = scenario(&[]).fleet;
    fs::create_dir(directory.path().join("tenants")).unwrap();
    fs::write(directory.path().join("fleet.toml"), fleet.document()).unwrap();
    let shop = fleet.tenant_document(fleet.tenant("shop").unwrap(), 1);
    fs::write(directory.path().join("tenants/shop.toml"), shop).unwrap();
    let rehearse = |sites: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_graticule-sim"));
        command.arg("rehearse").arg(directory.path());
        command.args(["--json", "--nodes-per-region=1", "--behind-nat", sites]).output().unwrap()
    };
    for invalid in ["edge,office,plant", "cellar"] {
        let output = rehearse(invalid);
        assert_eq!(output.status.code(), Some(2), "{invalid}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("--behind-nat"), "{output:?}");
    }

    let output = rehearse("office,plant");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let outcome = |title: &str| {
        let incident =
            report["incidents"].as_array().unwrap().iter().find(|incident| incident["title"] == title)?;
        Some(incident["effects"][0]["outcome"].as_str().unwrap_or("unaffected"))
    };
    assert_eq!(["office lost", "office cut off"].map(outcome), [Some("moved"); 2]);
    assert_eq!(["edge lost", "edge cut off"].map(outcome), [Some("refused"); 2]);
    assert_eq!(outcome("office - plant cut"), None);
}

/// Returns the stage. Each change is a line that replaces the one with the same key, or is added.
fn scenario(changes: &[&str]) -> Scenario {
    let key = |line: &str| line.split(" = ").next().map(str::to_owned);
    let unchanged = STAGE.iter().filter(|line| changes.iter().all(|change| key(change) != key(line)));
    let lines: Vec<_> = unchanged.chain(changes).copied().collect();
    parse(1, lines.join("\n")).unwrap()
}

#[track_caller]
fn assert_passes(scenario: &Scenario) -> Outcome {
    let outcome = run(scenario, 1).unwrap();
    assert_eq!(outcome.findings(), [""; 0], "with the faults {:?}", scenario.faults);
    outcome
}

/// Runs a test in the fleet of a scenario, once all nodes know each other.
fn with_fleet(scenario: Scenario, test: impl AsyncFnOnce(&Fleet) + Send + 'static) {
    crate::logging::init();
    Simulation::run(1, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &scenario.fleet).await.unwrap();
        fleet.wait_until_agreed(20 * SECOND).await.unwrap();
        test(&fleet).await;
    })
    .unwrap();
}

/// Starts a backend in the office that accepts upgrades, and returns the bytes that it gets.
fn start_echo_backend(simulation: &Simulation) -> Process {
    let address: SocketAddr = ECHO_BACKEND.parse().unwrap();
    let host = simulation.host("echo", Coordinates::new(50.11, 8.68).unwrap(), &[address.ip()]).unwrap();
    let listener = host.world().net.listen(address, false).unwrap();
    Process::spawn(host.name(), async move {
        while let Ok(arrival) = poll_fn(|cx| listener.poll_accept(cx)).await {
            task::spawn_detached("echo", async move { drop(echo(arrival.stream).await) });
        }
    })
}

async fn echo(stream: Stream) -> io::Result<u64> {
    let mut stream = BufReader::new(stream);
    read_head(&mut stream).await?;
    let head = format!(
        "HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    let (mut reader, mut writer) = split(stream);
    copy(&mut reader, &mut writer).await
}

const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\n";
/// A WebSocket frame without a payload.
const MASKED_PING: [u8; 6] = [0x89, 0x80, 1, 2, 3, 4];
