//! Checks that open connections follow a tenant's rules, and that neither its successor nor another consumer gets what
//! nodes keep for it.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_policy::policy::Digest;
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::{Stream, sha256};
use graticule_sim::fleet::{Answer, Fleet, FleetPlan, RegionPlan, TenantPlan};
use graticule_sim::{Process, Simulation};
use http_body_util::Full;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy, sink};
use tokio::time::sleep;

#[test]
fn open_connections_end_within_five_seconds_at_each_node_that_forbids_them() {
    let moved = Shop { country: "US", ..SHOP };
    let revoked = Shop { key_of_ann: "rotated", ..SHOP };
    let suspended = Shop { is_suspended: true, ..SHOP };
    let successor = Shop { life: 2, ..SHOP };
    for change in [Some(moved), Some(revoked), Some(suspended), Some(successor), None] {
        assert_eq!(open_after(SERVING, change), [false; 4], "{change:?} at the serving node");
        assert_eq!(open_after(EDGE, change), [true, true, false, false], "{change:?} at the edge");
    }
}

#[test]
fn other_changes_leave_connections_open() {
    for node in NODES {
        assert_eq!(open_after(node, Some(Shop { key_of_bob: "rotated", ..SHOP })), [true; 4], "{node}");
    }
}

#[test]
fn cached_responses_buckets_and_counts_belong_to_one_life() {
    for (life, is_kept) in [(1, true), (2, false)] {
        simulate(async move |fleet| {
            for edge in NODES {
                assert_eq!(fetched_by(&get(&fleet, edge, "/public", Some("ann"), "first").await), "first");
                for path in ["/rate", "/quota"] {
                    let mut statuses = Vec::new();
                    for _ in 0..5 {
                        statuses.push(get(&fleet, edge, path, Some("ann"), "first").await.status.as_u16());
                    }
                    assert_eq!([statuses[0], statuses[4]], [200, 429], "{path} at {edge}");
                }
            }
            for node in NODES {
                publish(&fleet, node, Some(Shop { life, ..SHOP })).await;
            }
            for edge in NODES {
                let source = fetched_by(&get(&fleet, edge, "/public", Some("ann"), "second").await);
                assert_eq!(source, if is_kept { "first" } else { "second" }, "life {life} at {edge}");
                for path in ["/rate", "/quota"] {
                    let status = get(&fleet, edge, path, Some("ann"), "second").await.status;
                    assert_eq!(status, if is_kept { 429 } else { 200 }, "life {life}: {path} at {edge}");
                }
            }
        });
    }
}

#[test]
fn response_that_varies_by_key_reaches_only_its_caller() {
    for edges in [[SERVING, EDGE], [EDGE, SERVING]] {
        simulate(async move |fleet| {
            for edge in edges {
                for key in [Some("ann"), Some("bob"), None] {
                    let caller = key.unwrap_or("nobody");
                    assert_eq!(
                        fetched_by(&get(&fleet, edge, "/account", key, caller).await),
                        caller,
                        "at {edge}"
                    );
                }
            }
            let requests = fleet.received().len();
            get(&fleet, EDGE, "/account", Some("ann"), "ann").await;
            assert_eq!(fleet.received().len(), requests, "the response is cached");
        });
    }
}

/// One version of the tenant's document.
#[derive(Debug, Clone, Copy)]
struct Shop {
    life: u32,
    country: &'static str,
    key_of_ann: &'static str,
    key_of_bob: &'static str,
    is_suspended: bool,
}

impl Shop {
    fn plan(self) -> TenantPlan {
        let [ann, bob] = [self.key_of_ann, self.key_of_bob].map(|key| Digest(sha256(key.as_bytes())));
        let gate = format!(
            "access = 'anyone'
suspended = {}
consumers = {{ ann.keys = ['{ann}'], bob.keys = ['{bob}'] }}
cache = true
route = [{{ path_prefix = '/live', access = 'consumers' }}]
budgets.rate = {{ path_prefix = '/rate', rate = '1/h', burst = 2, per = 'consumer' }}
budgets.quota = {{ path_prefix = '/quota', quota = '4/month' }}
content = [{{ path_prefix = '/live', pool = 'live' }}]
named_pools.live = {{ eu.backends = ['{LIVE_BACKEND}'], us.backends = ['{LIVE_BACKEND}'] }}",
            self.is_suspended
        );
        TenantPlan {
            id: "shop".to_owned(),
            residency: format!("allow = ['country:{}']", self.country),
            pools: vec!["eu".to_owned(), "us".to_owned()],
            gate,
            response_timeout: None,
            budget: None,
            shared_weight: None,
        }
    }
}

/// Opens an upgraded connection and an event stream at each node, and gives one node a change; `None` is a removal.
/// Returns which connections are open 5 s later.
fn open_after(node: &'static str, change: Option<Shop>) -> Vec<bool> {
    simulate(async move |fleet| {
        let _backend = start_live_backend(fleet.simulation());
        let mut connections = Vec::new();
        for edge in NODES {
            for upgrade in ["connection: upgrade\r\nupgrade: ticks\r\n", ""] {
                connections.push(connect(&fleet, edge, upgrade).await);
            }
        }
        sleep(10 * SECOND).await;
        assert!(!connections.iter().any(Task::has_ended));
        publish(&fleet, node, change).await;
        sleep(5 * SECOND).await;
        connections.iter().map(|connection| !connection.has_ended()).collect()
    })
}

/// Returns a task that reads a response until its connection is closed.
async fn connect(fleet: &Fleet, edge: &str, upgrade: &str) -> Task {
    let machine = fleet.machine(edge).unwrap();
    let world = fleet.client(machine.region()).unwrap().world();
    let stream = world.net.connect(SocketAddr::new(machine.host().addresses()[0], 80)).await.unwrap();
    let mut stream = BufReader::new(stream);
    // Without `close`, the connection could outlast an event stream that the node ends in order.
    let headers = if upgrade.is_empty() { "connection: close\r\n" } else { upgrade };
    let head = format!("GET /live HTTP/1.1\r\nhost: shop.example\r\nx-api-key: ann\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let head = read_head(&mut stream).await.unwrap();
    assert!(head.starts_with(if upgrade.is_empty() { "HTTP/1.1 200" } else { "HTTP/1.1 101" }), "{head}");
    task::spawn("client", async move { drop(copy(&mut stream, &mut sink()).await) })
}

/// Starts a backend whose responses never end.
fn start_live_backend(simulation: &Simulation) -> Process {
    let place = Coordinates::new(50.11, 8.68).unwrap();
    let host = simulation.host("live.example", place, &[LIVE_BACKEND.ip()]).unwrap();
    let listener =
        host.world().net.listen((Ipv4Addr::UNSPECIFIED, LIVE_BACKEND.port()).into(), false).unwrap();
    Process::spawn(host.name(), async move {
        while let Ok(arrival) = poll_fn(|cx| listener.poll_accept(cx)).await {
            task::spawn_detached("ticks", async move { drop(send_ticks(arrival.stream).await) });
        }
    })
}

async fn send_ticks(stream: Stream) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let head = if read_head(&mut stream).await?.contains("upgrade: ticks") {
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: ticks\r\n\r\n"
    } else {
        "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n"
    };
    stream.write_all(head.as_bytes()).await?;
    loop {
        stream.write_all(b"data: tick\n\n").await?;
        sleep(SECOND / 2).await;
    }
}

pub(crate) async fn read_head(stream: &mut BufReader<Stream>) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// Writes the second version of the document, or removes it, and waits until the node uses that.
async fn publish(fleet: &Fleet, node: &str, shop: Option<Shop>) {
    let text = shop.map(|shop| {
        let name = if shop.life == SHOP.life { String::new() } else { format!("# life: {}\n", shop.life) };
        name + &fleet.plan().tenant_document(&shop.plan(), 2)
    });
    fleet.put_text(node, "shop", text).unwrap();
    let has_first_version = || {
        let snapshot = fleet.machine(node).unwrap().snapshot().unwrap();
        snapshot.policy.tenants.iter().any(|tenant| tenant.id.as_str() == "shop" && tenant.version.0 == 1)
    };
    let deadline = fleet.simulation().elapsed() + 30 * SECOND;
    while has_first_version() {
        assert!(fleet.simulation().elapsed() < deadline, "{node} does not read {shop:?}");
        sleep(SECOND / 100).await;
    }
}

/// The backend puts `marker` into its response.
async fn get(fleet: &Fleet, edge: &str, path: &str, key: Option<&str>, marker: &str) -> Answer {
    let mut request = http::Request::get(path)
        .header("host", "shop.example")
        .header("x-response-header", format!("x-fetched-by: {marker}"));
    if matches!(path, "/public" | "/account") {
        request = request.header("x-response-header", "cache-control: public, max-age=3600");
    }
    if path == "/account" {
        request = request.header("x-response-header", "vary: x-api-key");
    }
    if let Some(key) = key {
        request = request.header("x-api-key", key);
    }
    fleet.send(edge, request.body(Full::default()).unwrap()).await.unwrap()
}

fn fetched_by(answer: &Answer) -> String {
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.headers["x-fetched-by"].to_str().unwrap().to_owned()
}

/// Runs a test once the nodes know each other.
fn simulate<T: Send + 'static>(test: impl AsyncFnOnce(Fleet) -> T + Send + 'static) -> T {
    let region = |name, country: &str, latitude, longitude| {
        RegionPlan::new(name, country.parse().unwrap(), Coordinates::new(latitude, longitude).unwrap())
    };
    let plan = FleetPlan {
        regions: vec![region("eu", "DE", 50.11, 8.68), region("us", "US", 39.04, -77.49)],
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        history_voters: 0,
        acme: false,
        dns: false,
        collector: None,
        detours: None,
        stand_ins: None,
        issuers: Vec::new(),
        tenants: vec![SHOP.plan()],
    };
    crate::logging::init();
    let run = Simulation::run(1, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        fleet.wait_until_connected(10 * SECOND).await.unwrap();
        sleep(3 * SECOND).await;
        test(fleet).await
    });
    run.unwrap()
}

const SHOP: Shop = Shop { life: 1, country: "DE", key_of_ann: "ann", key_of_bob: "bob", is_suspended: false };
const SERVING: &str = "eu-1";
const EDGE: &str = "us-1";
const NODES: [&str; 2] = [SERVING, EDGE];
const LIVE_BACKEND: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(10, 9, 0, 1)), 8080);
const SECOND: Duration = Duration::from_secs(1);
