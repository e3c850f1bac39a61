//! Tests of tenants with a primary, at an edge in `us` and a node in `eu`.

use std::sync::atomic::Ordering;

use graticule_node_link::testing::FLEET;
use graticule_node_mesh::mesh::Cost;
use graticule_node_policy::document;
use graticule_node_policy::document::changes::{Move, Moves};
use graticule_node_reader::source::Source;
use graticule_node_routing::fair::{Capacity, Ending};
use graticule_node_routing::placement::{PlacementOrder, Placements};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use super::*;

const PRIMARY: &str = "primary.region = 'eu'";
const WRITE: &str = "content-length: 3\r\n\r\nrow";

fn documents(keys: &str, us: SocketAddr, eu: SocketAddr) -> Policy {
    policy(&[format!("{keys}\n{}", tenant("acme", &["DE", "US"], &[("eu", eu), ("us", us)]))])
}

async fn start(keys: &str, us: SocketAddr, eu: SocketAddr) -> Fleet {
    let mut fleet = Box::pin(Fleet::new(documents(keys, us, eu), documents(keys, us, eu))).await;
    fleet.edge.gateway.shared.update(|snapshot| {
        Arc::make_mut(&mut snapshot.mesh).regions[snapshot.here.region.position()].cost = Cost(0);
    });
    for node in [&mut fleet.edge, &mut fleet.node] {
        node.tasks.push(task::spawn("reviewer", Reviewer::new(Rc::clone(&node.gateway)).run()));
    }
    fleet
}

/// `order` has the epoch, revision, region, pool and phase.
fn place(node: &TestNode, order: &str) {
    let placements = Placements::default().merged([format!("acme first {order}").parse().unwrap()]);
    node.gateway.shared.update(|snapshot| snapshot.placements = Arc::new(placements));
}

async fn writes(node: &TestNode) -> u64 {
    node.gateway.shared.revocations.writes_in_flight(&"acme".parse().unwrap()).await
}

async fn until_waiting(node: &TestNode) {
    eventually("it waits", || node.gateway.shared.counters.requests_held.load(Ordering::Relaxed) == 1).await;
}

/// Returns the region that has responded, and the epoch that its backend has got.
fn served(answer: &str) -> String {
    assert_eq!(status(answer), 200, "{answer}");
    let epochs = body(answer).lines().filter_map(|line| line.strip_prefix("x-graticule-epoch: "));
    values(answer, "x-graticule-region").into_iter().chain(epochs).collect::<Vec<_>>().join(" ")
}

#[test]
fn method_and_rules_decide_what_goes_to_the_primary_with_its_epoch() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let rules = "content = [{ path = '/query', primary = false }, { path = '/login', primary = true }]";
        for (requests, read) in [("writes", "us"), ("all", "eu 0")] {
            let keys = format!("{PRIMARY}\nprimary.requests = '{requests}'\n{rules}");
            let fleet = start(&keys, backend.address, backend.address).await;
            for (method, path, expected) in [
                ("GET", "/", read),
                ("DELETE", "/", "eu 0"),
                ("POST", "/query", "us"),
                ("GET", "/login", "eu 0"),
            ] {
                let answer = fleet.edge.ask(method, path, "x-graticule-epoch: 9\r\n").await;
                assert_eq!(served(&answer), expected, "{requests}: {method} {path}");
            }
        }
    });
}

#[test]
fn client_of_a_tenant_without_a_primary_cannot_send_an_epoch() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let fleet = start("", backend.address, backend.address).await;
        assert_eq!(served(&fleet.edge.get("/", "x-graticule-epoch: 9\r\n").await), "us");
    });
}

#[test]
fn write_never_fails_over_to_a_standby() {
    run(async {
        let standby = Backend::on_loopback(echo).await;
        let fleet = start(PRIMARY, standby.address, nowhere()).await;
        assert_refused(&fleet.edge.ask("PUT", "/", WRITE).await, Reason::BackendUnreachable);
        fleet.edge.gateway.shared.update(|snapshot| {
            Arc::make_mut(&mut snapshot.mesh).regions.iter_mut().for_each(|region| region.peers.clear());
        });
        assert_refused(&fleet.edge.ask("PUT", "/", WRITE).await, Reason::PrimaryUnavailable);
        assert_eq!(standby.seen.requests.get(), 0);
    });
}

#[test]
fn client_reads_its_write_past_the_cache_where_residency_permits() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let route = "route = [{ path_prefix = '/us', residency.allow = ['country:US'] }]";
        let keys = format!("{PRIMARY}\ncache.default_ttl = '1m'\n{route}");
        let fleet = start(&keys, backend.address, backend.address).await;
        assert_eq!(served(&fleet.edge.get("/list", "").await), "us");
        let written = fleet.edge.ask("POST", "/", WRITE).await;
        assert_eq!(values(&written, "set-cookie"), ["graticule-primary=0; Max-Age=5; Path=/; HttpOnly"]);
        let cookie = "cookie: graticule-primary=0\r\n";
        let read = fleet.edge.get("/list", cookie).await;
        assert_eq!(served(&read), "eu 0");
        assert!(values(&read, "cache-status").concat().contains("primary"), "{read}");
        assert!(values(&read, "set-cookie").is_empty());
        assert_eq!(served(&fleet.edge.get("/us", cookie).await), "us");
        assert_refused(&fleet.edge.ask("POST", "/us", "").await, Reason::PrimaryUnavailable);
    });
}

#[test]
fn consumer_without_cookies_reads_its_write_and_no_other_client_follows_it() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let consumers = ["ann", "bob"]
            .map(|name| format!("consumers.{name}.keys = ['{}']", document::testing::key_digest(name)));
        let keys = format!("{PRIMARY}\naccess = 'consumers'\n{}", consumers.join("\n"));
        let fleet = start(&keys, backend.address, backend.address).await;
        let (ann, bob) = ("x-api-key: ann\r\n", "x-api-key: bob\r\nx-graticule-written: 0\r\n");
        assert_eq!(served(&fleet.edge.get("/", ann).await), "us");
        assert_eq!(served(&fleet.edge.ask("POST", "/", &format!("{ann}{WRITE}")).await), "eu 0");
        assert_eq!(served(&fleet.edge.get("/", ann).await), "eu 0");
        assert_eq!(served(&fleet.edge.get("/", bob).await), "us");
        for node in [&fleet.edge, &fleet.node] {
            place(node, "0 1 eu - held:20");
        }
        assert_eq!(served(&fleet.edge.get("/", ann).await), "eu 0", "a hold does not stop reads");
    });
}

#[test]
fn request_waits_for_the_move_whichever_node_knows_of_the_hold() {
    run(async {
        let (us, eu) = (Backend::on_loopback(echo).await, Backend::on_loopback(echo).await);
        let long = format!("content-length: 200000\r\n\r\n{}", "x".repeat(200_000));
        for (method, more) in [("POST", long.as_str()), ("GET", "cookie: graticule-primary=1\r\n")] {
            for is_known_to_edge in [true, false] {
                let fleet = start(PRIMARY, us.address, eu.address).await;
                place(if is_known_to_edge { &fleet.edge } else { &fleet.node }, "0 1 eu - held:20");
                let (answer, ()) = tokio::join!(fleet.edge.ask(method, "/", more), async {
                    until_waiting(&fleet.edge).await;
                    assert_eq!(served(&fleet.edge.get("/", "").await), "us");
                    assert_eq!(writes(&fleet.node).await, 0);
                    tokio::time::sleep(BODY_TIMEOUT * 2).await;
                    place(&fleet.edge, "1 2 us - open");
                });
                assert_eq!(served(&answer), "us 1");
            }
        }
        assert_eq!(eu.seen.requests.get(), 0);
    });
}

#[test]
fn requests_wait_at_a_primary_whose_lease_has_expired_until_it_knows_of_the_failover() {
    run(async {
        let (us, eu) = (Backend::on_loopback(echo).await, Backend::on_loopback(echo).await);
        for (method, more, is_relayed) in [("POST", WRITE, true), ("POST", WRITE, false), ("GET", "", false)]
        {
            let fleet = start(PRIMARY, us.address, eu.address).await;
            let shared = &fleet.node.gateway.shared;
            shared.placement_lease.set_expiry(Some(fleet.node.gateway.world.clock.now()));
            let site = if is_relayed { &fleet.edge } else { &fleet.node };
            let (answer, ()) = tokio::join!(site.ask(method, "/", more), async {
                until_waiting(site).await;
                let order: PlacementOrder = "acme first 1 9 us - open".parse().unwrap();
                let order = order.retiring(&"eu".parse().unwrap());
                for node in [&fleet.edge, &fleet.node] {
                    let placements = Arc::new(Placements::default().merged([order.clone()]));
                    node.gateway.shared.update(|snapshot| snapshot.placements = placements);
                }
            });
            // The node in `eu` has no tunnel to `us`.
            assert_eq!(status(&answer), if is_relayed { 200 } else { 503 }, "{answer}");
        }
        assert_eq!((eu.seen.requests.get(), us.seen.requests.get()), (0, 1));
    });
}

/// Tells a node that a change of its documents moves the tenant out of `eu`, or that the change has ended.
fn set_moving(node: &TestNode, is_moving: bool) {
    let [before, after] = [("DE", "eu"), ("US", "us")]
        .map(|(country, region)| policy(&[tenant("acme", &[country], &[(region, nowhere())])]));
    let tenants = Move::between(&before, &after).map(|found| (found.tenant.to_string(), found)).collect();
    let moves = if is_moving { Moves([(3, Arc::new(tenants))].into()) } else { Moves::default() };
    node.gateway.shared.update(|snapshot| Arc::make_mut(&mut snapshot.placements).moves = moves);
}

#[test]
fn write_of_a_tenant_without_a_primary_waits_for_a_move_whichever_node_knows_of_it() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let rules = || policy(&[tenant("acme", &["DE"], &[("eu", backend.address)])]);
        for is_known_to_edge in [true, false] {
            let fleet = Box::pin(Fleet::new(rules(), rules())).await;
            let holder = if is_known_to_edge { &fleet.edge } else { &fleet.node };
            let earlier = backend.seen.requests.get();
            set_moving(holder, true);
            let (answer, ()) = tokio::join!(fleet.edge.ask("POST", "/", WRITE), async {
                until_waiting(&fleet.edge).await;
                assert_eq!(status(&fleet.edge.get("/", "").await), 200);
                assert_eq!(backend.seen.requests.get(), earlier + 1);
                set_moving(holder, false);
            });
            assert_eq!((status(&answer), backend.seen.requests.get()), (200, earlier + 2));
        }
    });
}

#[test]
fn move_counts_a_write_that_has_begun_before_it() {
    run(async {
        let listener = TcpListener::bind(LOOPBACK).await.unwrap();
        let fleet = start("", nowhere(), listener.local_addr().unwrap()).await;
        let (answer, ()) = tokio::join!(fleet.node.ask("POST", "/", WRITE), async {
            let (mut backend, _) = listener.accept().await.unwrap();
            read_until(&mut backend, b"\r\n\r\nrow").await;
            // This reviews the request, which must not be the last time.
            assert_eq!(writes(&fleet.node).await, 0);
            set_moving(&fleet.node, true);
            let shared = &fleet.node.gateway.shared;
            let tenants = Arc::clone(&shared.snapshot().placements.moves.0[&3]);
            assert_eq!(shared.revocations.held_writes_in_flight(tenants).await, 1);
            backend.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
        });
        assert_eq!(status(&answer), 204);
    });
}

#[test]
fn write_waits_until_the_serving_node_knows_the_new_cell() {
    run(async {
        let cell = Backend::on_loopback(echo).await;
        let keys = format!("{PRIMARY}\nnamed_pools.b.eu.backends = ['{}']", cell.address);
        let fleet = start(&keys, nowhere(), nowhere()).await;
        place(&fleet.edge, "1 2 eu =b open");
        let (answer, ()) = tokio::join!(fleet.edge.ask("POST", "/", WRITE), async {
            until_waiting(&fleet.edge).await;
            place(&fleet.node, "1 2 eu =b open");
        });
        assert_eq!(served(&answer), "eu 1");
        assert_eq!(served(&fleet.edge.get("/", "").await), "eu");
    });
}

#[test]
fn waiting_is_limited_in_time_and_number() {
    run(async {
        let fleet = start(&format!("{PRIMARY}\nlimits.request_timeout = '1s'"), nowhere(), nowhere()).await;
        place(&fleet.edge, "0 1 eu - held:20");
        assert_refused(&fleet.edge.ask("POST", "/", "").await, Reason::PrimaryHeld);
        let enter = |tenant: &str| fleet.edge.gateway.held.enter(&tenant.parse().unwrap());
        let permits: Vec<_> = std::iter::from_fn(|| enter("acme")).collect();
        assert_eq!((permits.len(), enter("other").is_some()), (20, true));
    });
}

#[test]
fn hold_counts_a_write_until_it_has_finished() {
    run(async {
        let commit = Rc::new(Notify::new());
        let committed = Rc::clone(&commit);
        let backend = Backend::on_loopback(move |request: Request<Incoming>| {
            let committed = Rc::clone(&committed);
            async move {
                committed.notified().await;
                echo(request).await
            }
        })
        .await;
        let fleet = start(PRIMARY, nowhere(), backend.address).await;
        for (site, requests) in [(&fleet.edge, 1), (&fleet.node, 2)] {
            place(&fleet.node, "0 0 eu - open");
            let (answer, ()) = tokio::join!(site.ask("POST", "/", WRITE), async {
                eventually("it has arrived", || backend.seen.requests.get() == requests).await;
                place(&fleet.node, "0 1 eu - draining:20");
                assert_eq!((writes(&fleet.edge).await, writes(&fleet.node).await), (0, 1));
                commit.notify_one();
            });
            assert_eq!(served(&answer), "eu 0");
            assert_eq!(writes(&fleet.node).await, 0);
        }
    });
}

#[test]
fn write_without_its_client_counts_until_the_backend_responds() {
    run(async {
        let listener = TcpListener::bind(LOOPBACK).await.unwrap();
        let fleet = start(PRIMARY, nowhere(), listener.local_addr().unwrap()).await;
        for site in [&fleet.edge, &fleet.node] {
            let mut client = TcpStream::connect(site.address).await.unwrap();
            let request = format!("POST / HTTP/1.1\r\nhost: acme.example\r\n{WRITE}");
            client.write_all(request.as_bytes()).await.unwrap();
            let (mut backend, _) = listener.accept().await.unwrap();
            read_until(&mut backend, b"\r\n\r\nrow").await;
            drop(client);
            tokio::time::sleep(BODY_TIMEOUT * 2).await;
            assert_eq!(writes(&fleet.node).await, 1);
            backend.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
            eventually("it has ended", || fleet.node.gateway.slots.usage().0 == 0).await;
        }
    });
}

#[test]
fn forced_move_or_new_primary_ends_a_write_in_flight_at_a_standby() {
    run(async {
        let listener = TcpListener::bind(LOOPBACK).await.unwrap();
        let (us, eu) = (nowhere(), listener.local_addr().unwrap());
        for (keys, order) in [(PRIMARY, "1 9 us - open"), ("", "0 0 us - open")] {
            let fleet = start(keys, us, eu).await;
            let (answer, ()) = tokio::join!(fleet.edge.ask("POST", "/", WRITE), async {
                let (mut backend, _) = listener.accept().await.unwrap();
                read_until(&mut backend, b"\r\n\r\nrow").await;
                add_primary(&fleet.node, us, eu);
                place(&fleet.node, order);
                assert_eq!(writes(&fleet.node).await, 1);
                // A hold would give it longer.
                let closed = tokio::time::timeout(Duration::from_secs(9), backend.read_u8()).await;
                assert!(closed.unwrap().is_err());
            });
            assert_eq!(status(&answer), 503);
            assert!(values(&answer, "proxy-status").concat().contains("primary-changed"), "{answer}");
            assert!(values(&answer, "retry-after").is_empty(), "{answer}");
            assert_eq!(writes(&fleet.node).await, 0);
        }
    });
}

#[test]
fn write_that_was_queued_before_the_primary_is_counted_there_and_stopped_elsewhere() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let pool = format!("{{ backends = ['{}'], limits.requests_max = 1 }}", backend.address);
        let fleet = Source::new("fleet.toml", format!("{FLEET}[pools.app]\neu = {pool}\nus = {pool}\n"));
        let sharing = |keys: &str| {
            let text = format!("{keys}\npools = 'app'\n{}", tenant("acme", &["DE", "US"], &[]));
            document::load(&fleet, &[Source::new("acme.toml", text)]).unwrap().policy
        };
        for (region, expected) in [("eu", 200), ("us", 503)] {
            let node = TestNode::new(snapshot(sharing(""), ("node-1", region), &[]));
            let gateway = &node.gateway;
            let _reviewer = task::spawn("reviewer", Reviewer::new(Rc::clone(gateway)).run());
            let (policy, capacity) = (sharing(""), Capacity::Fixed(1));
            let queue =
                gateway.shared.capacity.fair_queues.get(&"app".parse().unwrap(), capacity, &policy.fleet);
            let taken = queue.enter(&policy.tenants[0], capacity, &*gateway.world.clock).await.unwrap();
            let (answer, ()) = tokio::join!(node.ask("POST", "/", WRITE), async {
                eventually("it is queued", || gateway.slots.in_flight.count() == 1).await;
                gateway.shared.update(|snapshot| snapshot.policy = Arc::new(sharing(PRIMARY)));
                place(&node, "0 1 eu - draining:20");
                assert_eq!(writes(&node).await, 1);
                taken.release(Ending::Abandoned);
            });
            assert_eq!((status(&answer), backend.seen.requests.get()), (expected, 1), "{answer}");
        }
    });
}

fn add_primary(node: &TestNode, us: SocketAddr, eu: SocketAddr) {
    node.gateway.shared.update(|snapshot| snapshot.policy = Arc::new(documents(PRIMARY, us, eu)));
}

async fn read_until(stream: &mut TcpStream, end: &[u8]) {
    let mut read = Vec::new();
    while !read.ends_with(end) {
        read.push(stream.read_u8().await.unwrap());
    }
}

#[test]
fn hold_closes_a_websocket_with_1012_even_if_it_is_older_than_the_primary() {
    run(async {
        let listener = TcpListener::bind(LOOPBACK).await.unwrap();
        let (us, eu) = (nowhere(), listener.local_addr().unwrap());
        for keys in [PRIMARY, ""] {
            let fleet = start(keys, us, eu).await;
            let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
            let mut client = TcpStream::connect(fleet.edge.address).await.unwrap();
            let request = format!("GET / HTTP/1.1\r\nhost: acme.example\r\n{upgrade}\r\n");
            client.write_all(request.as_bytes()).await.unwrap();
            let (mut backend, _) = listener.accept().await.unwrap();
            read_until(&mut backend, b"\r\n\r\n").await;
            let response = format!("HTTP/1.1 101 OK\r\n{upgrade}sec-websocket-accept: a\r\n\r\n");
            backend.write_all(response.as_bytes()).await.unwrap();
            read_until(&mut client, b"\r\n\r\n").await;

            add_primary(&fleet.node, us, eu);
            assert_eq!(writes(&fleet.node).await, 1);
            place(&fleet.node, "0 1 eu - draining:20");
            read_until(&mut client, b"\x03\xf4primary-changed").await;
            assert_eq!(backend.read_u8().await.unwrap(), 0x88);
        }
    });
}
