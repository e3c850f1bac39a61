//! Tests of nodes with real listeners, tunnels and backends, from a client's point of view.

use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_atomics::PeerId;
use graticule_node_base::Reason;
use graticule_node_config::config;
use graticule_node_http::headers::ClientAddressHeader;
use graticule_node_link::testing::{LOOPBACK, Pair, backlog, eventually, pair, policy, run, tenant};
use graticule_node_policy::policy::{Policy, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::request_counters::RequestCounters;
use graticule_node_runtime::task::{self, Task};
use graticule_node_state::testing::{AnyBody, Backend, full, raw, snapshot, target};
use graticule_node_state::{PeerTarget, Phase};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;

use super::*;
use crate::ingress::{self, IngressLimits, ListenerConfig};
use crate::relay::serve_connection;

mod accounts;
mod at_most_once;
mod heads;
mod identity;
mod pins;
mod portals;
mod primary;
mod readiness;
mod relaying;
mod shared_pools;
mod spill;
mod stories;
mod streams;

mod fairness;

/// One node: a worker's gateway behind a real listener.
struct TestNode {
    address: SocketAddr,
    gateway: Rc<Gateway>,
    tasks: Vec<Task>,
    refusals: tokio::sync::mpsc::Receiver<(PeerId, graticule_node_policy::policy::TenantId)>,
    _phase: watch::Sender<Phase>,
}

impl TestNode {
    fn new(snapshot: Snapshot) -> Self {
        Self::with_limit(snapshot, 100)
    }

    fn with_limit(snapshot: Snapshot, requests_in_flight_max: u32) -> Self {
        Self::with(snapshot, requests_in_flight_max, Recorders::default())
    }

    fn with(snapshot: Snapshot, requests_in_flight_max: u32, recorders: Recorders) -> Self {
        Self::with_body_timeout(snapshot, requests_in_flight_max, recorders, BODY_TIMEOUT)
    }

    /// Starts a node whose clients may pause for `body_timeout`.
    fn with_body_timeout(
        snapshot: Snapshot,
        requests_in_flight_max: u32,
        recorders: Recorders,
        body_timeout: Duration,
    ) -> Self {
        let world = World::system();
        let request_counters = Arc::new(RequestCounters::new(&snapshot.policy, 1));
        let snapshot = Snapshot { request_counters, ..snapshot };
        let name = snapshot.here.node.clone();
        let (shared, refusals) = NodeState::new(snapshot, 1);
        let in_flight = shared.capacity.in_flight.worker(0).unwrap();
        let connections = shared.capacity.connections.worker(0).unwrap();
        let settings = GatewaySettings {
            encoders_max: 256,
            buffered_bytes_max: 1 << 20,
            tcp_timeout: Duration::from_secs(10),
            admin_port: 0,
            certificates: None,
            alt_svc: None,
            listeners: Vec::new(),
            client_address: ClientAddressRule {
                header: ClientAddressHeader::XForwardedFor,
                trusted: Vec::new(),
                trusted_headers: Vec::new(),
            },
            body_timeout,
            open_timeout: Duration::from_millis(500),
            requests_in_flight_max,
            worker: 0,
            ready_path: Some("/.graticule/ready".to_owned()),
            https_port: Some(8443),
            name,
        };
        let backends = Connections::new(&world, crate::upstream::testing::links());
        let tunnels = Rc::new(Tunnels::new(backlog()));
        let gateway =
            Gateway::new(Arc::new(shared), world.clone(), backends, tunnels, settings, in_flight, recorders);
        let gateway = Rc::new(gateway);
        let listener = world.net.listen(LOOPBACK, false).unwrap();
        let address = listener.local_address().unwrap();
        let client = config::IngressLimits {
            connections_max: 10,
            header_bytes_max: 32 * 1024,
            headers_max: 50,
            body_timeout,
            tcp_timeout: Duration::from_secs(10),
            buffered_bytes_max: 1 << 20,
            upgrade_timeout: Duration::from_secs(10),
            dns_connections_max: 1,
            dns_responses_per_second_max: 0,
            sniff_timeout: Duration::from_secs(5),
            proxy_timeout: Duration::from_millis(300),
            handshake_timeout: Duration::from_secs(5),
            header_timeout: Duration::from_secs(5),
            idle_timeout: Duration::from_secs(5),
        };
        let limits = IngressLimits {
            client,
            http2: config::Http2Limits::unconfigured().unwrap(),
            growth_bytes_max: config::WorkerLimits::default().growth_bytes_max,
        };
        let (phase, phases) = watch::channel(Phase::Serving);
        let serving = ingress::run(
            vec![ListenerConfig {
                index: None,
                listener,
                proxy_protocol_networks: Arc::default(),
                protocol: ingress::ListenerProtocol::Http,
            }],
            None,
            limits,
            Rc::clone(&gateway),
            connections,
            phases,
        );
        Self { address, gateway, tasks: vec![task::spawn("ingress", serving)], refusals, _phase: phase }
    }

    async fn get(&self, path: &str, more: &str) -> String {
        self.ask("GET", path, more).await
    }

    /// Sends a request to `acme.example`, and returns the response. `more` contains header lines, and
    /// then a body.
    async fn ask(&self, method: &str, path: &str, more: &str) -> String {
        let separator = if more.contains("\r\n\r\n") { "" } else { "\r\n" };
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: acme.example\r\nconnection: close\r\n{more}{separator}"
        );
        raw(self.address, &request).await
    }
}

/// An edge in `us` with a tunnel to a node in `eu`.
struct Fleet {
    edge: TestNode,
    node: TestNode,
    pair: Pair,
}

impl Fleet {
    async fn new(at_edge: Policy, at_node: Policy) -> Self {
        Self::with_body_timeout(at_edge, at_node, BODY_TIMEOUT).await
    }

    /// Starts nodes whose clients may pause for `body_timeout`.
    async fn with_body_timeout(at_edge: Policy, at_node: Policy, body_timeout: Duration) -> Self {
        Self::with_edge_in("us", at_edge, at_node, body_timeout).await
    }

    async fn with_edge_in(region: &str, at_edge: Policy, at_node: Policy, body_timeout: Duration) -> Self {
        let site = |snapshot| TestNode::with_body_timeout(snapshot, 100, Recorders::default(), body_timeout);
        let pair = pair().await;
        let peer = target(0, "node-1", "eu", pair.node.endpoint.local_addr().unwrap());
        let edge = site(snapshot(at_edge, ("edge-1", region), std::slice::from_ref(&peer)));
        let mut node = site(snapshot(at_node, ("node-1", "eu"), &[]));
        keep(&edge, &[peer], &pair);
        let serving = serve_connection(
            pair.node.connection.clone(),
            region.parse().unwrap(),
            Rc::clone(&node.gateway),
            backlog(),
        );
        node.tasks.push(task::spawn("serving", serving));
        Self { edge, node, pair }
    }
}

/// Creates a tunnel from the edge to each peer. All of them use the pair's connection.
fn keep(edge: &TestNode, peers: &[PeerTarget], pair: &Pair) {
    edge.gateway.tunnels.retarget(peers, 0, 1, |tunnel, _| {
        tunnel.set_connection(Some(pair.edge.connection.clone()));
        task::spawn("kept", std::future::pending())
    });
}

fn acme(countries: &[&str], pools: &[(&str, SocketAddr)]) -> Policy {
    policy(&[tenant("acme", countries, pools)])
}

fn status(answer: &str) -> u16 {
    answer.split(' ').nth(1).unwrap_or_else(|| panic!("no answer: {answer:?}")).parse().unwrap()
}

/// Returns the values of a header, in order.
fn values<'a>(answer: &'a str, name: &str) -> Vec<&'a str> {
    let head = answer.split("\r\n\r\n").next().unwrap();
    let lines = head.lines().filter_map(|line| line.split_once(": "));
    lines.filter(|(line, _)| line.eq_ignore_ascii_case(name)).map(|(_, value)| value).collect()
}

fn body(answer: &str) -> &str {
    answer.split_once("\r\n\r\n").unwrap().1
}

fn assert_refused(answer: &str, reason: Reason) {
    let row = reason.row();
    assert_eq!(status(answer), row.status, "{answer}");
    assert_eq!(values(answer, "content-type"), ["application/problem+json"]);
    let problem: serde_json::Value = serde_json::from_str(body(answer)).unwrap();
    assert_eq!(problem["reason"], row.label, "{answer}");
    assert_eq!(problem["status"], row.status);
    assert_eq!(problem["type"], format!("urn:graticule:refusal:{}", row.label));
    assert_eq!(problem["title"], row.title);
    let proxy_status = values(answer, "proxy-status").join(",");
    assert!(proxy_status.contains(&format!("error={}", row.proxy_error)), "{proxy_status}");
    assert!(proxy_status.contains(&format!("details=\"{}\"", row.label)), "{proxy_status}");
    let wait: Vec<_> = row.retry_after.iter().map(|wait| wait.as_secs().to_string()).collect();
    assert_eq!(values(answer, "retry-after"), wait);
}

/// Responds with the received request as text, with the body last.
async fn echo(request: Request<Incoming>) -> Response<AnyBody> {
    let (parts, body) = request.into_parts();
    let mut said = format!("{} {}\n", parts.method, parts.uri);
    for (name, value) in &parts.headers {
        writeln!(said, "{name}: {}", value.to_str().unwrap()).unwrap();
    }
    let body = body.collect().await.unwrap().to_bytes();
    write!(said, "\n{}", String::from_utf8_lossy(&body)).unwrap();
    Response::new(full(said))
}

/// The maximum pause between two chunks of a body.
const BODY_TIMEOUT: Duration = Duration::from_millis(300);

fn nowhere() -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap()
}

#[test]
fn request_is_forwarded_to_local_backend_with_proxy_headers() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let site = TestNode::new(snapshot(acme(&["DE"], &[("eu", backend.address)]), ("node-1", "eu"), &[]));
        let more = "connection: x-private\r\nx-private: 1\r\nkeep-alive: 5\r\nte: trailers\r\nupgrade: h2c\r\n\
                    x-forwarded-for: 198.51.100.9\r\nx-request-id: id-1\r\nx-kept: yes\r\n";
        let answer = site.get("/public//x?q=%41", more).await;
        assert_eq!(status(&answer), 200, "{answer}");
        let seen = body(&answer);
        assert!(seen.contains("GET /public//x?q=%41\n"), "the target is passed on unchanged: {seen}");
        for line in [
            "host: acme.example",
            "x-kept: yes",
            "x-request-id: id-1",
            "via: 1.1 node-1",
            "x-forwarded-for: 127.0.0.1",
            "connection: te",
        ] {
            assert!(seen.contains(&format!("{line}\n")), "{line} in {seen}");
        }
        assert!(seen.contains("traceparent: 00-"));
        for gone in ["x-private", "keep-alive", "upgrade", "198.51.100.9"] {
            assert!(!seen.contains(gone), "{gone} in {seen}");
        }
        assert_eq!(values(&answer, "via"), ["1.1 node-1"]);
        assert_eq!(values(&answer, "proxy-status"), ["node-1"]);
    });
}

#[test]
fn host_is_the_authority_of_an_absolute_target() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let site = TestNode::new(snapshot(acme(&["DE"], &[("eu", backend.address)]), ("node-1", "eu"), &[]));
        let answer = site.get("http://acme.example:8080/x", "").await;
        assert!(body(&answer).contains("GET /x\n"), "{answer}");
        assert!(body(&answer).contains("host: acme.example:8080\n"), "{answer}");
    });
}

#[test]
fn absolute_target_without_path_is_forwarded_locally_and_through_a_tunnel() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let acme = acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(acme.clone(), acme).await;
        for site in [&fleet.node, &fleet.edge] {
            for (target, sent) in [("http://acme.example?q=1", "/?q=1"), ("http://acme.example", "/")] {
                let answer = site.get(target, "").await;
                assert!(body(&answer).contains(&format!("GET {sent}\n")), "{answer}");
            }
        }
    });
}

#[test]
fn invalid_or_late_body_is_a_client_error_locally_and_through_a_tunnel() {
    run(async {
        let backend = Backend::on_loopback(|request: Request<Incoming>| async {
            let whole = request.into_body().collect().await.is_ok();
            Response::new(full(if whole { "whole" } else { "broken" }))
        })
        .await;
        let acme = acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(acme.clone(), acme).await;
        for site in [&fleet.node, &fleet.edge] {
            for broken in ["-1\r\nabc\r\n0\r\n\r\n", "3;x\nabc\r\n0\r\n\r\n", "3\r\nabcd\r\n0\r\n\r\n"] {
                for method in ["POST", "PUT"] {
                    let more = format!("transfer-encoding: chunked\r\n\r\n{broken}");
                    assert_refused(&site.ask(method, "/", &more).await, Reason::BadRequest);
                }
            }
            // The next chunk arrives too late.
            let slow = format!("content-length: 9\r\n\r\n{}", "abc");
            assert_refused(&site.ask("POST", "/", &slow).await, Reason::RequestTimeout);
        }
    });
}

#[test]
fn slow_body_succeeds_if_each_chunk_is_in_time() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let acme = acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(acme.clone(), acme).await;
        for site in [&fleet.node, &fleet.edge] {
            let mut stream = tokio::net::TcpStream::connect(site.address).await.unwrap();
            let head =
                "POST / HTTP/1.1\r\nhost: acme.example\r\nconnection: close\r\ncontent-length: 5\r\n\r\n";
            stream.write_all(head.as_bytes()).await.unwrap();
            for piece in ["a", "b", "c", "d", "e"] {
                tokio::time::sleep(BODY_TIMEOUT / 3).await;
                stream.write_all(piece.as_bytes()).await.unwrap();
            }
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            assert!(answer.ends_with("\n\nabcde"), "{answer}");
        }
    });
}

#[test]
fn trailers_contain_no_header_that_is_removed_from_the_head() {
    run(async {
        let backend = Backend::on_loopback(|request: Request<Incoming>| async {
            let came = request.into_body().collect().await.unwrap().trailers().cloned().unwrap_or_default();
            let names: Vec<_> = came.keys().map(http::HeaderName::as_str).collect();
            let sent = graticule_node_link::testing::fields(&[
                ("x-sum", "9"),
                ("x-real-ip", "1"),
                ("set-cookie", "a=b"),
            ]);
            let frames = vec![Ok(Frame::data(Bytes::from(names.join(",")))), Ok(Frame::trailers(sent))];
            let declared = Response::builder().header("trailer", "x-sum, x-real-ip, set-cookie");
            declared
                .body(graticule_node_state::testing::frames(frames).map_err(Into::into).boxed_unsync())
                .unwrap()
        })
        .await;
        let acme = acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(acme.clone(), acme).await;
        for site in [&fleet.node, &fleet.edge] {
            let more = "te: trailers\r\ntrailer: x-sum, x-forwarded-for, x_real_ip, x-forwarded-host, authorization\r\n\
                        transfer-encoding: chunked\r\n\r\n0\r\nx-sum: 9\r\nx-forwarded-for: 192.0.2.1\r\nx_real_ip: 192.0.2.1\r\n\
                        x-forwarded-host: b\r\nauthorization: c\r\n\r\n";
            let answer = site.ask("POST", "/", more).await;
            assert!(answer.contains("\r\nx-sum\r\n"), "only that one reached the backend: {answer}");
            assert!(answer.ends_with("0\r\nx-sum: 9\r\n\r\n"), "and the client: {answer}");
        }
    });
}

/// Returns pseudorandom bytes, the same in every run.
fn noise() -> impl Iterator<Item = u8> {
    let mut state = 7_u64;
    std::iter::repeat_with(move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    })
}

#[test]
fn random_data_from_a_peer_does_not_affect_requests() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let acme = acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(acme.clone(), acme).await;
        let mut noise = noise();
        let request = graticule_node_mesh::framing::StreamKind::Request.preface();
        for at in 0..2_000 {
            let (mut sender, receiver) = fleet.pair.edge.connection.open_bi().await.unwrap();
            let mut bytes: Vec<u8> = noise.by_ref().take(1 + at % 300).collect();
            if at % 3 > 0 {
                bytes.splice(..0, request);
            }
            // A stream that was already refused accepts no data.
            let _ = sender.write_all(&bytes).await;
            match at % 4 {
                0 => drop(sender.finish()),
                1 => drop(sender.reset(7_u32.into())),
                2 => drop(receiver),
                _ => std::mem::forget(sender),
            }
        }
        let answer = fleet.edge.get("/after", "").await;
        assert_eq!(status(&answer), 200, "{answer}");
        assert_eq!(backend.seen.requests.get(), 1, "nothing else reached the backend");
        eventually("none is in flight", || fleet.node.gateway.slots.in_flight.count() == 0).await;
    });
}

#[test]
fn region_header_is_sent_only_if_exposed_and_never_taken_from_backend() {
    run(async {
        let backend = Backend::on_loopback(|_| async {
            Response::builder().header("x-graticule-region", "mars").body(full("")).unwrap()
        })
        .await;
        let document = tenant("acme", &["DE"], &[("eu", backend.address)]);
        let secret = document.replace("[[match]]", "expose_region = false\n[[match]]");
        let hidden = TestNode::new(snapshot(policy(&[secret]), ("node-1", "eu"), &[]));
        assert!(values(&hidden.get("/", "").await, "x-graticule-region").is_empty());
        let shown = TestNode::new(snapshot(policy(&[document]), ("node-1", "eu"), &[]));
        assert_eq!(values(&shown.get("/", "").await, "x-graticule-region"), ["eu"]);
    });
}

#[test]
fn hop_by_hop_headers_of_backend_are_removed() {
    run(async {
        let backend = Backend::on_loopback(|_| async {
            let answer = Response::builder().header("connection", "x-private").header("x-private", "1");
            answer.header("keep-alive", "timeout=5").header("x-kept", "yes").body(full("ok")).unwrap()
        })
        .await;
        let site = TestNode::new(snapshot(acme(&["DE"], &[("eu", backend.address)]), ("node-1", "eu"), &[]));
        let answer = site.get("/", "").await;
        assert_eq!(values(&answer, "x-kept"), ["yes"]);
        assert!(values(&answer, "x-private").is_empty() && values(&answer, "keep-alive").is_empty());
    });
}

#[test]
fn http_1_0_response_is_sent_as_http_1_1() {
    run(async {
        let backend = Backend::on_loopback(|_| async {
            Response::builder().version(http::Version::HTTP_10).body(full("ok")).unwrap()
        })
        .await;
        let site = TestNode::new(snapshot(acme(&["DE"], &[("eu", backend.address)]), ("node-1", "eu"), &[]));
        let answer = site.get("/", "").await;
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        assert_eq!(body(&answer), "ok");
    });
}

#[test]
fn invalid_request_is_refused_with_its_reason() {
    run(async {
        let site = TestNode::new(snapshot(acme(&["DE"], &[("eu", nowhere())]), ("node-1", "eu"), &[]));
        assert_refused(&site.ask("CONNECT", "acme.example:443", "").await, Reason::NotSupported);
        let coded = "transfer-encoding: gzip, chunked\r\n\r\n0\r\n\r\n";
        assert_refused(&site.ask("POST", "/", coded).await, Reason::NotSupported);
        assert_refused(&site.get("acme.example", "").await, Reason::BadRequest);
        assert_refused(&site.ask("PRI", "/", "").await, Reason::BadRequest);
        for path in ["/a/../../b", "/%2e%2e/b", "/a%", "/a%00", "/a\\b"] {
            assert_refused(&site.get(path, "").await, Reason::BadRequest);
        }
        assert_refused(&site.get("/", "host: other.example\r\n").await, Reason::BadRequest);
        let looped = "via: 1.1 node-1, 1.1 edge-2, 1.1 node-1, 1.1 node-1, 1.1 node-1\r\n";
        assert_refused(&site.get("/", looped).await, Reason::BadRequest);
        let unknown = raw(site.address, "GET / HTTP/1.1\r\nhost: other.example\r\nconnection: close\r\n\r\n");
        assert_refused(&unknown.await, Reason::UnknownTenant);
        let long = format!("/{}", "x".repeat(17 * 1024));
        assert_refused(&site.get(&long, "").await, Reason::TargetTooLong);
    });
}

#[test]
fn refusal_contains_request_id() {
    run(async {
        let site = TestNode::new(snapshot(acme(&["US"], &[("us", nowhere())]), ("node-1", "eu"), &[]));
        let answer = site.get("/", "x-request-id: id-7\r\n").await;
        assert_refused(&answer, Reason::NoCompliantRegion);
        assert_eq!(values(&answer, "x-request-id"), ["id-7"]);
        assert!(body(&answer).contains("\"request_id\":\"id-7\""), "{answer}");
    });
}

#[test]
fn body_is_not_read_where_the_tenant_may_not_be_received() {
    run(async {
        let document = tenant("acme", &["US"], &[("us", nowhere())]);
        let document = document.replace("[residency]\n", "[residency]\nreceive = \"allowed\"\n");
        let site = TestNode::new(snapshot(policy(&[document]), ("node-1", "eu"), &[]));
        // The body is never sent.
        let answer = site.ask("POST", "/", "content-length: 10\r\nexpect: 100-continue\r\n").await;
        assert_refused(&answer, Reason::ReceiveNotAllowed);
        assert!(!answer.starts_with("HTTP/1.1 100"));
    });
}

#[test]
fn node_responds_to_expect_continue_and_does_not_forward_it() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let site = TestNode::new(snapshot(acme(&["DE"], &[("eu", backend.address)]), ("node-1", "eu"), &[]));
        let answer = site.ask("POST", "/", "content-length: 4\r\nexpect: 100-continue\r\n\r\nbody").await;
        let answer = answer.strip_prefix("HTTP/1.1 100 Continue\r\n\r\n").expect("100 Continue");
        assert!(body(answer).ends_with("\n\nbody"), "{answer}");
        assert!(!body(answer).contains("expect"), "{answer}");
    });
}

/// Starts a backend that responds when it is notified.
async fn patient() -> (Backend, Rc<tokio::sync::Notify>) {
    let waiting = Rc::new(tokio::sync::Notify::new());
    let there = Rc::clone(&waiting);
    let backend = Backend::on_loopback(move |_| {
        let waiting = Rc::clone(&there);
        async move {
            waiting.notified().await;
            Response::new(full("done"))
        }
    });
    (backend.await, waiting)
}

#[test]
fn request_is_refused_at_the_limit() {
    run(async {
        let (backend, waiting) = patient().await;
        let policy = acme(&["DE"], &[("eu", backend.address)]);
        let site = TestNode::with_limit(snapshot(policy, ("node-1", "eu"), &[]), 1);
        let refused = async {
            eventually("the first request arrives", || backend.seen.requests.get() == 1).await;
            assert_refused(&site.get("/", "").await, Reason::Overloaded);
            waiting.notify_one();
        };
        let (first, ()) = tokio::join!(site.get("/", ""), refused);
        assert_eq!(body(&first), "done");
        eventually("no request is in flight", || site.gateway.slots.in_flight.count() == 0).await;
    });
}

#[test]
fn client_disconnect_closes_backend_connection_and_frees_the_slot() {
    run(async {
        let backend = Backend::on_loopback(|_| std::future::pending()).await;
        let site = TestNode::new(snapshot(acme(&["DE"], &[("eu", backend.address)]), ("node-1", "eu"), &[]));
        tokio::select! {
            _ = site.get("/", "") => panic!("the backend does not respond"),
            () = eventually("the request arrives", || backend.seen.open.get() == 1) => {}
        }
        eventually("the backend connection is closed", || backend.seen.open.get() == 0).await;
        eventually("no request is in flight", || site.gateway.slots.in_flight.count() == 0).await;
    });
}
