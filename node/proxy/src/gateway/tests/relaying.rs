//! Tests of requests that another region serves, or refuses.

use std::cell::Cell;

use graticule_node_atomics::Moment;
use graticule_node_mesh::mesh::Condition;
use graticule_node_policy::policy::HealthCheck;
use graticule_node_routing::confirmations::Confirmations;
use graticule_node_routing::pool::{CheckFailure, CheckTarget, PoolStates, Pools, Sources};

use super::*;

#[test]
fn request_is_relayed_to_the_region_that_may_serve_it() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let policy = || acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(policy(), policy()).await;
        let answer = fleet.edge.ask("POST", "/x?y", "content-length: 4\r\n\r\nbody").await;
        assert_eq!(status(&answer), 200, "{answer}");
        assert_eq!(values(&answer, "x-graticule-region"), ["eu"]);
        assert_eq!(values(&answer, "via"), ["1.1 node-1", "1.1 edge-1"]);
        let seen = body(&answer);
        assert!(seen.starts_with("POST /x?y\n") && seen.ends_with("\n\nbody"), "{seen}");
        assert!(seen.contains("host: acme.example\n"));
        assert!(seen.contains("via: 1.1 edge-1\nvia: 1.1 node-1\n"), "{seen}");
        eventually("no request is in flight", || fleet.node.gateway.slots.in_flight.count() == 0).await;
    });
}

#[test]
fn chunked_body_and_response_to_head_cross_a_tunnel() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let policy = || acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(policy(), policy()).await;
        let chunked = "transfer-encoding: chunked\r\n\r\n3\r\nbod\r\n1\r\ny\r\n0\r\n\r\n";
        let answer = fleet.edge.ask("PUT", "/", chunked).await;
        assert!(body(&answer).ends_with("\n\nbody"), "{answer}");
        let head = fleet.edge.ask("HEAD", "/", "").await;
        assert_eq!((status(&head), body(&head)), (200, ""));
        assert_eq!(values(&head, "content-length").len(), 1);
    });
}

#[test]
fn serving_node_applies_its_own_rules_and_the_edge_passes_on_its_refusal() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let at_edge = acme(&["DE"], &[("eu", backend.address)]);
        let at_node = acme(&["SG"], &[("eu", backend.address), ("asia", nowhere())]);
        let fleet = Fleet::new(at_edge, at_node).await;
        let answer = fleet.edge.ask("POST", "/", "content-length: 4\r\n\r\nbody").await;
        // No other region may serve the request, so the client receives this refusal.
        assert_refused(&answer, Reason::NoCompliantRegion);
        assert_eq!(backend.seen.requests.get(), 0);
    });
}

#[test]
fn refused_request_is_sent_to_the_next_region_with_its_whole_body() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        // The node refuses the request, and the edge's own region is the fallback.
        let document = tenant("acme", &["DE"], &[("eu", nowhere()), ("us", backend.address)]);
        let document = document.replace("allow = ", "fallback = [[\"country:US\"]]\nallow = ");
        let at_node = acme(&["SG"], &[("asia", nowhere())]);
        let fleet = Fleet::new(policy(&[document]), at_node).await;
        let answer = fleet.edge.ask("POST", "/", "content-length: 4\r\n\r\nbody").await;
        assert_eq!(status(&answer), 200, "{answer}");
        assert!(body(&answer).ends_with("\n\nbody"), "{answer}");
        assert!(body(&answer).contains("via: 1.1 edge-1\n") && !body(&answer).contains("node-1"), "{answer}");
    });
}

#[test]
fn accepted_post_that_no_backend_has_seen_fails_over_with_its_whole_body() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let document = tenant("acme", &["DE"], &[("eu", nowhere()), ("us", backend.address)]);
        let documents = [document.replace("allow = ", "fallback = [[\"country:US\"]]\nallow = ")];
        let fleet = Fleet::new(policy(&documents), policy(&documents)).await;
        for bytes in [4, 65_536, 200_000] {
            let sent: String = ('a'..='z').cycle().take(bytes).collect();
            let answer = fleet.edge.ask("POST", "/", &format!("content-length: {bytes}\r\n\r\n{sent}")).await;
            assert_eq!(status(&answer), 200, "{bytes}: {answer}");
            assert!(body(&answer).ends_with(&format!("\n\n{sent}")), "{bytes}");
        }
        assert_eq!(backend.seen.requests.get(), 3);
    });
}

#[test]
fn edge_fails_over_from_an_unconfirmed_node_and_refuses_when_it_is_unconfirmed_itself() {
    run(async {
        let far = Backend::on_loopback(echo).await;
        let near = Backend::on_loopback(echo).await;
        let document = tenant("acme", &["DE"], &[("eu", far.address), ("us", near.address)]);
        let document = document.replace("allow = ", "fallback = [[\"country:US\"]]\nallow = ");
        let documents = [format!("unconfirmed_max = \"1m\"\n{document}")];
        let fleet = Fleet::new(policy(&documents), policy(&documents)).await;
        let post = async || fleet.edge.ask("POST", "/", "content-length: 4\r\n\r\nbody").await;

        let now = fleet.node.gateway.world.clock.now();
        fleet.node.gateway.shared.confirmations.replace(Confirmations::default().confirmed(now, []));
        assert_eq!(values(&post().await, "x-graticule-region"), ["eu"]);

        fleet.node.gateway.shared.confirmations.replace(Confirmations::default());
        let answer = post().await;
        assert!(body(&answer).ends_with("\n\nbody"), "{answer}");
        assert_eq!(values(&answer, "x-graticule-region"), ["us"]);

        fleet.edge.gateway.shared.confirmations.replace(Confirmations::default());
        assert_refused(&post().await, Reason::RulesUnconfirmed);
        assert_eq!([far.seen.requests.get(), near.seen.requests.get()], [1, 1]);
    });
}

/// Returns the pools of a node whose backends have all failed their checks.
fn failed(snapshot: &Snapshot) -> PoolStates {
    let mut policy = Policy::clone(&snapshot.policy);
    let now = Moment::default();
    let pool = &mut Arc::make_mut(&mut Arc::make_mut(&mut policy.tenants[0]).pools)[0].1;
    let check = pool.check.insert(HealthCheck::http("/", "acme")).clone();
    let address = pool.backends[0].to_string().parse().unwrap();
    let mut pools = Pools::default();
    pools.adopt(&policy, Some(snapshot.here.region), &Sources::default(), now);
    let target = Arc::new(CheckTarget { address, check });
    pools.handle_result(&target, Err(CheckFailure::Broken), now).unwrap();
    pools.states()
}

#[test]
fn node_that_cannot_reach_its_backends_uses_a_neighbour() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let [cut_off, connected] =
            [nowhere(), backend.address].map(|address| acme(&["DE"], &[("eu", address)]));
        let fleet = Fleet::with_edge_in("eu", cut_off, connected, BODY_TIMEOUT).await;
        let shared = &fleet.edge.gateway.shared;
        assert!(!*shared.needs_neighbours.borrow());
        for has_failed_checks in [false, true] {
            if has_failed_checks {
                let none = Arc::new(failed(&shared.snapshot()));
                shared.update(|snapshot| snapshot.pools = none);
            }
            let answer = fleet.edge.ask("POST", "/", "content-length: 4\r\n\r\nbody").await;
            assert!(body(&answer).ends_with("\n\nbody"), "{answer}");
            assert_eq!(values(&answer, "via"), ["1.1 node-1", "1.1 edge-1"]);
        }
        assert!(*shared.needs_neighbours.borrow());
        assert_eq!(backend.seen.requests.get(), 2);
    });
}

#[test]
fn refusal_blames_the_backends_if_no_neighbour_reaches_them_either() {
    run(async {
        let policy = || acme(&["DE"], &[("eu", nowhere())]);
        let fleet = Fleet::with_edge_in("eu", policy(), policy(), BODY_TIMEOUT).await;
        assert_refused(&fleet.edge.get("/", "").await, Reason::BackendUnreachable);
    });
}

#[test]
fn peer_without_backend_is_remembered_only_if_it_reports_that() {
    run(async {
        let policy = || acme(&["DE"], &[("eu", nowhere())]);
        let mut fleet = Fleet::new(policy(), policy()).await;
        assert_refused(&fleet.edge.get("/", "").await, Reason::BackendUnreachable);
        assert_refused(&fleet.node.get("/", "").await, Reason::BackendUnreachable);
        assert!(fleet.edge.refusals.try_recv().is_err());
        let without = Snapshot::clone(&fleet.node.gateway.shared.snapshot());
        let none = Arc::new(failed(&without));
        fleet.node.gateway.shared.update(|snapshot| snapshot.pools = none);
        assert_refused(&fleet.edge.get("/", "").await, Reason::NoCompliantRegion);
        let (peer, tenant) = fleet.edge.refusals.try_recv().unwrap();
        assert_eq!((peer, tenant.as_str()), (PeerId(0), "acme"));
        drop(without);
    });
}

#[test]
fn request_to_a_full_pool_is_refused_as_overloaded() {
    run(async {
        let (backend, waiting) = patient().await;
        let narrow = || {
            let mut policy = acme(&["DE"], &[("eu", backend.address)]);
            Arc::make_mut(&mut Arc::make_mut(&mut policy.tenants[0]).pools)[0].1.limits.requests_max =
                Some(1);
            policy
        };
        let fleet = Fleet::new(narrow(), narrow()).await;
        let refused = async {
            eventually("the first request arrives", || backend.seen.requests.get() == 1).await;
            assert_refused(&fleet.edge.get("/", "").await, Reason::Overloaded);
            assert_refused(&fleet.node.get("/", "").await, Reason::Overloaded);
            waiting.notify_one();
        };
        let (first, ()) = tokio::join!(fleet.edge.get("/", ""), refused);
        assert_eq!(body(&first), "done");
    });
}

#[test]
fn attempts_are_bounded() {
    run(async {
        let policy = acme(&["DE"], &[("eu", nowhere())]);
        let pair = pair().await;
        let base = pair.node.endpoint.local_addr().unwrap();
        let peers: Vec<_> = (0..20).map(|id| target(id, &format!("node-{id}"), "eu", base)).collect();
        let edge = TestNode::new(snapshot(policy, ("edge-1", "us"), &peers));
        keep(&edge, &peers, &pair);
        let streams = Rc::new(Cell::new(0));
        let seen = Rc::clone(&streams);
        let connection = pair.node.connection.clone();
        let _closing = task::spawn("closing", async move {
            while let Ok((mut sender, mut receiver)) = connection.accept_bi().await {
                seen.set(seen.get() + 1);
                let _ = receiver.stop(0u32.into());
                let _ = sender.reset(0u32.into());
            }
        });
        assert_refused(&edge.get("/", "").await, Reason::NoCompliantRegion);
        assert!((2..=8).contains(&streams.get()), "{} attempts", streams.get());
    });
}

#[test]
fn timed_out_request_is_not_sent_to_another_node_of_the_region() {
    run(async {
        let backend = Backend::on_loopback(|_| std::future::pending()).await;
        let document = tenant("acme", &["DE"], &[("eu", backend.address)]);
        let impatient = document.replace("[pools.eu]", "[pools.eu]\nresponse_timeout = \"50ms\"");
        assert_ne!(impatient, document);
        let policy = || policy(std::slice::from_ref(&impatient));
        let pair = pair().await;
        let base = pair.node.endpoint.local_addr().unwrap();
        let peers = ["node-1", "node-2"].map(|name| target(u32::from(name == "node-2"), name, "eu", base));
        let edge = TestNode::new(snapshot(policy(), ("edge-1", "us"), &peers));
        let node = TestNode::new(snapshot(policy(), ("node-1", "eu"), &[]));
        keep(&edge, &peers, &pair);
        let serving = serve_connection(
            pair.node.connection.clone(),
            "us".parse().unwrap(),
            Rc::clone(&node.gateway),
            backlog(),
        );
        let _serving = task::spawn("serving", serving);
        assert_refused(&edge.get("/", "").await, Reason::BackendTimeout);
        assert_eq!(backend.seen.requests.get(), 1, "it was not sent again");
        let snapshot = edge.gateway.snapshot();
        assert_eq!(snapshot.pools.of(TenantIndex(0)).unwrap().budget.taken(), 0, "and nothing was paid");
    });
}

#[test]
fn path_rules_apply_to_every_spelling_of_a_path() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        // This region may serve all paths, except those below /sg, which only Singapore may serve.
        let document = tenant("acme", &["DE", "SG"], &[("eu", backend.address)])
            + "[[route]]\npath_prefix = \"/sg\"\nresidency = { allow = [\"country:SG\"] }\n";
        let site = TestNode::new(snapshot(policy(std::slice::from_ref(&document)), ("node-1", "eu"), &[]));
        assert_eq!(status(&site.get("/public/x", "").await), 200);
        for path in ["/sg/x", "/%73g/x", "//sg/x", "/sg%2fx", "/sg/x;v=1", "/SG/x", "/sg.json"] {
            assert_refused(&site.get(path, "").await, Reason::NoCompliantRegion);
        }
        // Some backends read these paths as below /sg, and others do not.
        for path in ["/sg;v=1/x", "/;/s%67", "/sg%5Cx"] {
            assert_refused(&site.get(path, "").await, Reason::BadRequest);
        }
        // The serving node also checks requests from an edge with older rules.
        let plain = tenant("acme", &["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(policy(&[plain]), policy(&[document])).await;
        let before = backend.seen.requests.get();
        for path in ["/sg/x", "/%73g/x", "//sg/x", "/sg%2fx", "/sg;v=1/x", "/SG/x", "/sg.json"] {
            assert_refused(&fleet.edge.get(path, "").await, Reason::NoCompliantRegion);
        }
        assert_eq!(backend.seen.requests.get(), before, "no backend outside has seen them");
    });
}

#[test]
fn truncated_backend_response_is_truncated_for_the_client() {
    run(async {
        let backend = Backend::on_loopback(|_| async {
            let (sender, body) = graticule_node_state::testing::channel();
            sender.try_send(Ok(http_body::Frame::data(Bytes::from_static(b"some")))).unwrap();
            task::spawn_detached("breaking", async move {
                let error = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
                let _ = sender.send(Err(error)).await;
            });
            Response::new(body.map_err(Into::into).boxed_unsync())
        })
        .await;
        let policy = || acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(policy(), policy()).await;
        for site in [&fleet.node, &fleet.edge] {
            let answer = site.get("/", "").await;
            assert!(!answer.ends_with("0\r\n\r\n"), "it looks complete: {answer}");
        }
    });
}

#[test]
fn lost_tunnel_fails_a_request_that_may_not_be_repeated() {
    run(async {
        let backend = Backend::on_loopback(|_| std::future::pending()).await;
        let policy = || acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(policy(), policy()).await;
        let losing = async {
            eventually("the backend gets the request", || backend.seen.requests.get() == 1).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
            fleet.pair.node.connection.close(0u32.into(), b"bye");
        };
        let (answer, ()) = tokio::join!(fleet.edge.ask("POST", "/", "content-length: 1\r\n\r\nx"), losing);
        assert_refused(&answer, Reason::TunnelLost);
        assert_eq!(backend.seen.requests.get(), 1, "it was not sent again");
    });
}

/// Publishes a snapshot in which the edge's only peer is usable, or suspect and awaited for this long.
fn set_awaited(edge: &TestNode, awaited: Option<Duration>) {
    let gateway = &edge.gateway;
    gateway.shared.update(|snapshot| {
        for peer in Arc::make_mut(&mut snapshot.mesh).regions.iter_mut().flat_map(|region| &mut region.peers)
        {
            peer.condition = if awaited.is_some() { Condition::Suspect } else { Condition::Usable };
            peer.awaited_until = awaited.map(|awaited| gateway.world.clock.now() + awaited);
        }
    });
}

#[test]
fn request_waits_for_the_only_region_while_it_is_briefly_suspect() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let policy = || acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(policy(), policy()).await;
        set_awaited(&fleet.edge, Some(Duration::from_mins(1)));
        let recovering = async {
            eventually("the request waits", || fleet.edge.gateway.slots.in_flight.count() == 1).await;
            set_awaited(&fleet.edge, None);
        };
        let (answer, ()) =
            tokio::join!(fleet.edge.ask("POST", "/", "content-length: 4\r\n\r\nbody"), recovering);
        assert_eq!(status(&answer), 200, "{answer}");
        assert!(body(&answer).ends_with("body"), "{answer}");
    });
}

#[test]
fn request_is_refused_if_the_only_region_stays_suspect() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let document = tenant("acme", &["DE"], &[("eu", backend.address)]);
        let rules = || policy(&[format!("limits.request_timeout = '1s'\n{document}")]);
        let fleet = Fleet::new(rules(), rules()).await;
        // A request also has a limit of its own, in case the peer becomes suspect again and again.
        for awaited in [Duration::ZERO, Duration::from_millis(50), Duration::from_hours(1)] {
            set_awaited(&fleet.edge, Some(awaited));
            assert_refused(&fleet.edge.get("/", "").await, Reason::NoCompliantRegion);
        }
    });
}
