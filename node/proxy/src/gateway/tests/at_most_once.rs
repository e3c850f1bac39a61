//! Tests of what clients get for requests that are not safe to repeat, and of `idempotency_keys`.

use std::cell::Cell;

use graticule_node_mesh::framing::ACCEPTED;
use graticule_node_mesh::mesh::Condition;
use graticule_node_state::testing::channel;
use http::StatusCode;
use tokio::time::sleep;

use super::*;

const PAYMENT: &str = "content-length: 8\r\n\r\namount=5";
const KEYED_PAYMENT: &str = "idempotency-key: 7\r\ncontent-length: 8\r\n\r\namount=5";
const WITH_KEY: &str = "idempotency_keys = true";
const WITHOUT_KEY: &str = "idempotency_keys = true\nheaders.request.idempotency-key = false";

fn policy_with(keys: &str, backends: &[SocketAddr]) -> Policy {
    let document = tenant("acme", &["DE"], &[("eu", backends[0])]);
    let all: Vec<_> = backends.iter().map(|address| format!("\"{address}\"")).collect();
    policy(&[format!("{keys}\n{}", document.replace(&all[0], &all.join(", ")))])
}

#[test]
fn post_is_repeated_only_with_a_key_that_its_tenant_honours() {
    run(async {
        let seen = Rc::new(Cell::new(0));
        let failing_first = || {
            let seen = Rc::clone(&seen);
            Backend::on_loopback(move |request: Request<Incoming>| {
                let is_first = seen.replace(seen.get() + 1) == 0;
                async move {
                    let mut response = echo(request).await;
                    if is_first {
                        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
                    }
                    response
                }
            })
        };
        let backends = [failing_first().await, failing_first().await];
        for (keys, header, expected) in [
            ("", "idempotency-key: 7\r\n", (503, 1)),
            ("idempotency_keys = true", "", (503, 1)),
            ("idempotency_keys = true", "idempotency-key: \r\n", (503, 1)),
            ("idempotency_keys = true", "idempotency-key: 7\r\n", (200, 2)),
            (WITHOUT_KEY, "idempotency-key: 7\r\n", (503, 1)),
            (&WITHOUT_KEY.replace("false", "'fixed'"), "idempotency-key: 7\r\n", (503, 1)),
        ] {
            let policy = policy_with(keys, &[backends[0].address, backends[1].address]);
            let fleet = Fleet::new(policy.clone(), policy).await;
            for site in [&fleet.node, &fleet.edge] {
                seen.set(0);
                let answer = site.ask("POST", "/", &format!("{header}{PAYMENT}")).await;
                assert_eq!((status(&answer), seen.get()), expected, "{keys} {header}");
                assert!(body(&answer).ends_with("amount=5"), "{answer}");
            }
        }
    });
}

#[test]
fn repeatable_post_that_may_have_run_is_not_refused_as_untried() {
    run(async {
        let backend = Backend::on_loopback(|_| std::future::pending()).await;
        let policy = policy_with("idempotency_keys = true", &[backend.address]);
        let fleet = Fleet::new(policy.clone(), policy).await;
        let losing = async {
            eventually("the backend gets the request", || backend.seen.requests.get() == 1).await;
            fleet.pair.node.connection.close(0u32.into(), b"bye");
        };
        let request = format!("idempotency-key: 7\r\n{PAYMENT}");
        let (answer, ()) = tokio::join!(fleet.edge.ask("POST", "/", &request), losing);
        assert_refused(&answer, Reason::TunnelLost);
        assert!(values(&answer, "retry-after").is_empty(), "{answer}");
    });
}

#[test]
fn write_that_may_have_run_is_not_refused_as_untried() {
    run(async {
        for (method, expected) in
            [("DELETE", Reason::TunnelLost), ("PUT", Reason::TunnelLost), ("GET", Reason::NoCompliantRegion)]
        {
            for is_accepted in [false, true] {
                let fleet = SilentPeer::new("", 1).await;
                let losing = async {
                    let _stream = fleet.receive(is_accepted).await;
                    fleet.lose_tunnel();
                };
                let (answer, ()) = tokio::join!(fleet.edge.ask(method, "/", ""), losing);
                assert_refused(&answer, expected);
            }
        }
    });
}

#[test]
fn keyed_post_waits_for_a_suspect_peer_and_is_repeated_once_that_is_lost() {
    run(async {
        for is_accepted in [false, true] {
            let fleet = SilentPeer::new(WITH_KEY, 2).await;
            let losing = async {
                let _stream = fleet.receive(is_accepted).await;
                let mut suspecting = Snapshot::clone(&fleet.edge.gateway.shared.snapshot());
                let regions = &mut Arc::make_mut(&mut suspecting.mesh).regions;
                let mut peers = regions.iter_mut().flat_map(|region| &mut region.peers);
                peers.find(|peer| peer.id == PeerId(0)).unwrap().condition = Condition::Suspect;
                fleet.edge.gateway.tunnels.refresh(&suspecting);
                sleep(fleet.edge.gateway.tunnels.get(PeerId(0)).unwrap().acceptance_timeout() * 3).await;
                assert_eq!(fleet.backend.seen.requests.get(), 0, "{is_accepted}");
                fleet.lose_tunnel();
            };
            let (answer, ()) = tokio::join!(fleet.edge.ask("POST", "/", KEYED_PAYMENT), losing);
            assert!(status(&answer) == 200 && body(&answer).contains("idempotency-key: 7"), "{answer}");
            assert!(!body(&answer).contains("+idempotency-key"), "{answer}");
            assert_eq!(fleet.backend.seen.requests.get(), 1);
        }
    });
}

#[test]
fn keyed_post_is_not_repeated_under_new_documents_that_remove_its_key() {
    run(async {
        let fleet = SilentPeer::new(WITH_KEY, 2).await;
        let losing = async {
            let _stream = fleet.receive(true).await;
            let next = Arc::new(policy_with(WITHOUT_KEY, &[fleet.backend.address]));
            fleet.edge.gateway.shared.update(|snapshot| snapshot.policy = next);
            fleet.lose_tunnel();
        };
        let (answer, ()) = tokio::join!(fleet.edge.ask("POST", "/", KEYED_PAYMENT), losing);
        assert_refused(&answer, Reason::TunnelLost);
        assert_eq!(fleet.backend.seen.requests.get(), 0);
    });
}

#[test]
fn serving_node_does_not_remove_a_key_that_the_edge_relies_on() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let mut newer = policy_with(WITHOUT_KEY, &[backend.address]);
        Arc::make_mut(&mut newer.tenants[0]).version.0 += 1;
        for (at_edge, expected) in [(WITH_KEY, (503, 0)), ("", (200, 1))] {
            let fleet = Fleet::new(policy_with(at_edge, &[backend.address]), newer.clone()).await;
            let answer = fleet.edge.ask("POST", "/", KEYED_PAYMENT).await;
            assert_eq!((status(&answer), backend.seen.requests.get()), expected, "{answer}");
        }
    });
}

/// An edge whose first choice is a peer that never responds. A second peer, if it has one, serves.
struct SilentPeer {
    edge: TestNode,
    silent: Pair,
    backend: Backend,
    _second: (Pair, TestNode, Task),
}

impl SilentPeer {
    async fn new(keys: &str, peer_count: usize) -> Self {
        let backend = Backend::on_loopback(echo).await;
        let policy = policy_with(keys, &[backend.address]);
        let [silent, second] = [pair().await, pair().await];
        let address = silent.node.endpoint.local_addr().unwrap();
        let peers = &[target(0, "node-1", "eu", address), target(1, "node-2", "eu", address)][..peer_count];
        let edge = TestNode::new(snapshot(policy.clone(), ("edge-1", "us"), peers));
        keep(&edge, peers, &silent);
        // Requests prefer the peer with fewer in flight.
        let busy = edge.gateway.tunnels.get(PeerId(1)).map(|tunnel| {
            tunnel.set_connection(Some(second.edge.connection.clone()));
            tunnel.enter()
        });
        let node = TestNode::new(snapshot(policy, ("node-2", "eu"), &[]));
        let connection = second.node.connection.clone();
        let serving =
            serve_connection(connection, "us".parse().unwrap(), Rc::clone(&node.gateway), backlog());
        let serving = task::spawn("serving", async move {
            let _busy = busy;
            serving.await;
        });
        Self { edge, silent, backend, _second: (second, node, serving) }
    }

    /// Returns the stream of the next request, which stays open.
    async fn receive(&self, is_accepted: bool) -> (quinn::SendStream, quinn::RecvStream) {
        let (mut sender, receiver) = self.silent.node.connection.accept_bi().await.unwrap();
        if is_accepted {
            sender.write_all(&ACCEPTED).await.unwrap();
            sleep(Duration::from_millis(50)).await;
        }
        (sender, receiver)
    }

    fn lose_tunnel(&self) {
        self.silent.node.connection.close(0u32.into(), b"bye");
    }
}

#[test]
fn post_of_a_sealed_tunnel_is_sent_to_the_same_node_again() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let policy = policy_with("", &[backend.address]);
        let [stuck, successor] = [pair().await, pair().await];
        let peer = target(0, "node-1", "eu", stuck.node.endpoint.local_addr().unwrap());
        let edge = TestNode::new(snapshot(policy.clone(), ("edge-1", "us"), std::slice::from_ref(&peer)));
        let node = TestNode::new(snapshot(policy, ("node-1", "eu"), &[]));
        keep(&edge, &[peer], &stuck);
        let _watermark = node.gateway.shared.watermarks.open(&stuck.node.connection);
        let connection = successor.node.connection.clone();
        let serving =
            serve_connection(connection, "us".parse().unwrap(), Rc::clone(&node.gateway), backlog());
        let _serving = task::spawn("serving", serving);
        let replacing = async {
            let unread = stuck.node.connection.accept_bi().await.unwrap();
            edge.gateway
                .tunnels
                .get(PeerId(0))
                .unwrap()
                .set_connection(Some(successor.edge.connection.clone()));
            unread
        };
        let (answer, _unread) = tokio::join!(edge.ask("POST", "/", PAYMENT), replacing);
        assert!(status(&answer) == 200 && body(&answer).ends_with("amount=5"), "{answer}");
        assert_eq!(backend.seen.requests.get(), 1);
    });
}

#[test]
fn grpc_web_response_ends_with_unavailable_if_its_tunnel_is_lost() {
    run(async {
        let (_sender, messages) = channel();
        let messages = Cell::new(Some(messages));
        let backend = Backend::on_loopback(move |_| {
            let body = messages.take().unwrap().map_err(Into::into).boxed_unsync();
            async { Response::builder().header("content-type", "application/grpc-web").body(body).unwrap() }
        })
        .await;
        let policy = policy_with("", &[backend.address]);
        let fleet = Fleet::new(policy.clone(), policy).await;
        let mut client = tokio::net::TcpStream::connect(fleet.edge.address).await.unwrap();
        client
            .write_all(b"POST / HTTP/1.1\r\nhost: acme.example\r\nconnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut answer = vec![client.read_u8().await.unwrap()];
        fleet.pair.node.connection.close(0u32.into(), b"bye");
        client.read_to_end(&mut answer).await.unwrap();
        let answer = String::from_utf8_lossy(&answer);
        assert!(
            answer.contains("grpc-status:14\r\ngrpc-message:tunnel-lost") && answer.ends_with("0\r\n\r\n"),
            "{answer}"
        );
    });
}
