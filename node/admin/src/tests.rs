//! Tests of the admin API, over its socket and through another node, and of its connection limits.

use std::net::SocketAddr;
use std::time::Duration;

use graticule_gossip_core::{Announcement, Generation, Member, MeshAddress, RefusedDocuments, View};
use graticule_node_api as api;
use graticule_node_atomics::PeerId;
use graticule_node_cache_purge::Purger;
use graticule_node_calls::fleet::FleetCalls;
use graticule_node_control::disks::{Disks, DisksSetup};
use graticule_node_control::own_certificates::OwnCertificates;
use graticule_node_control::peer_calls::{Peers, RemoteCall, TransportError};
use graticule_node_evidence::reports::Evidence;
use graticule_node_link::testing::{LOOPBACK, policy, run, tenant};
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_mesh::mesh::TunnelStatus;
use graticule_node_mesh::shutdown::ShutdownSettings;
use graticule_node_portal::secrets::PortalSecrets;
use graticule_node_portal::{Applications, NameStore};
use graticule_node_runtime::task::{self, Task, Threads};
use graticule_node_runtime::world::World;
use graticule_node_state::testing::{raw, snapshot, target};
use graticule_node_state::{ReloadRefusal, Reloadable};
use graticule_node_tenant_api::TenantApiState;
use graticule_node_tenant_api::served_domains::ServedDomains;
use graticule_node_tls::identity::PeerIdentity;
use graticule_node_tls::identity::testing::{authority, identity};
use graticule_node_usage::fleet::FleetUsage;
use graticule_node_webhooks::WebhooksSetup;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use super::server::Limits;
use super::*;

mod described;
mod errors;
mod events;
mod forecast;
mod shared_pools;
mod tls;
mod tokens;
mod usage;

/// An admin server of `node-1` in `eu`, with `edge-1` in `us` as a peer.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    pub(super) state: Arc<AdminState>,
    pub(super) calls: mpsc::Receiver<RemoteCall>,
    _task: Task,
}

pub(super) fn member(node: &str, region: &str, alive: bool) -> Member {
    let mesh = MeshAddress { base: "192.0.2.1:7400".parse().unwrap(), workers: 2 };
    let announcement = Announcement {
        software: "0.1.0".to_owned(),
        fleet_version: 3,
        policy_digest: "ab".repeat(32),
        ..Announcement::new(node.parse().unwrap(), region.parse().unwrap(), Generation(7), mesh)
    };
    Member { announcement, alive }
}

pub(super) fn state() -> (AdminState, mpsc::Receiver<RemoteCall>) {
    let backend = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let documents = [
        tenant("acme", &["DE"], &[("eu", backend(1))]),
        tenant("beta", &["US"], &[("us", backend(2))])
            + "[[route]]\npath_prefix = \"/eu\"\nresidency = { allow = [\"country:DE\"] }\n",
    ];
    let edge = target(0, "edge-1", "us", "192.0.2.1:7400".parse().unwrap());
    let (shared, _refusals) =
        NodeState::new(snapshot(policy(&documents), ("node-1", "eu"), std::slice::from_ref(&edge)), 1);
    let mut left = member("left-1", "us", false);
    left.announcement.draining = true;
    let members =
        [member("node-1", "eu", true), member("edge-1", "us", true), member("old-1", "us", false), left];
    let members = members.into_iter().map(|member| (member.announcement.node.clone(), member)).collect();
    let status = |id, reason: Option<&str>| TunnelStatus {
        is_dial_only: false,
        id: PeerId(id),
        node: format!("edge-{}", id + 1).parse().unwrap(),
        region: edge.region.clone(),
        address: edge.base,
        reason: reason.map(str::to_owned),
        is_silent: reason.is_some(),
        rtt: Some(std::time::Duration::from_micros(1_500)),
        loss: None,
        traffic: None,
        load: 0.5,
        detour: None,
    };
    let tunnels = vec![status(0, None), status(1, Some("no answer"))];
    let shared = Arc::new(shared);
    let store = MemberStore::open(&shared, "atlas".parse().unwrap(), &no_data());
    let view = watch::channel(Arc::new(View { members })).1;
    let tunnels = watch::channel(Arc::new(tunnels)).1;
    let (peers, calls) =
        Peers::new(Arc::clone(&shared), "eu".parse().unwrap(), Arc::clone(&store), view, tunnels);
    (admin_state(shared, peers, store), calls)
}

/// Returns a directory in which nothing can be written.
fn no_data() -> DataDirectory {
    DataDirectory::new(&World::system(), "/dev/null".as_ref(), Threads::Own)
}

fn tenant_api(shared: &Arc<NodeState>, peers: &Peers, background: &Arc<Background>) -> TenantApiState {
    let world = World::system();
    let disks = Disks::open(DisksSetup {
        peers: peers.clone(),
        history: None,
        clock: Arc::clone(&world.clock),
        background: Arc::clone(background),
        data: &no_data(),
        generation: graticule_gossip_core::Generation(1),
        is_restart: false,
        figures: None,
    });
    TenantApiState {
        shared: Arc::clone(shared),
        peers: peers.clone(),
        background: Arc::clone(background),
        history: None,
        publisher: None,
        placements: graticule_node_control::placements::PlacementStore::open(peers.clone(), None, &no_data()),
        placement_calls: Arc::default(),
        domains: Arc::new(ServedDomains {
            shared: Arc::clone(shared),
            background: Arc::clone(background),
            certificates: OwnCertificates::default(),
            acme: None,
            uploads: graticule_node_acme::Uploads::new(graticule_node_acme::UploadsSetup {
                world: &World::system(),
                shared,
                data: &no_data(),
                region: "eu".parse().unwrap(),
                certificates: None,
                has_history: false,
            }),
            name_server: Arc::default(),
        }),
        usage: FleetUsage { disks: Arc::clone(&disks), log: None },
        disks: Arc::clone(&disks),
        calls: Arc::new(FleetCalls {
            disks: Arc::clone(&disks),
            shared: Arc::clone(shared),
            peers: peers.clone(),
            background: Arc::clone(background),
            log: None,
        }),
        evidence: Arc::new(Evidence::new(
            Arc::clone(shared),
            Arc::clone(&world.clock),
            peers.clone(),
            disks,
            None,
        )),
        portal_secrets: Arc::new(PortalSecrets::new(
            None,
            Arc::clone(&world.disk),
            Threads::Own,
            Arc::clone(background),
        )),
        http_port: 8080,
        has_https: true,
        world,
    }
}

fn portal(tenants: &Arc<TenantApiState>) -> PortalServer {
    let TenantApiState { shared, world, peers, background, portal_secrets, .. } = &**tenants;
    let names =
        NameStore::new(Arc::clone(shared), world.clone(), peers.clone(), Arc::clone(background), &no_data());
    let applications = Applications { names, publisher: tenants.clone() };
    PortalServer::new(
        Arc::clone(shared),
        world.clone(),
        peers.clone(),
        Arc::clone(portal_secrets),
        applications,
        tenants.clone(),
    )
}

fn admin_state(shared: Arc<NodeState>, peers: Peers, store: Arc<MemberStore>) -> AdminState {
    let settings = ShutdownSettings { delay: Duration::from_secs(5), deadline: Duration::from_secs(25) };
    let background = Arc::new(Background::start("admin", Threads::Own).unwrap());
    let tenants = Arc::new(tenant_api(&shared, &peers, &background));
    AdminState {
        domains: Arc::clone(&tenants.domains),
        evidence: Arc::clone(&tenants.evidence),
        portal: Arc::new(portal(&tenants)),
        purger: Purger::open(Arc::clone(&shared), World::system(), peers.clone(), &no_data(), false),
        webhooks: Webhooks::new(WebhooksSetup {
            shared: Arc::clone(&shared),
            world: World::system(),
            peers: peers.clone(),
            history: None,
            config: None,
            data: no_data(),
            reports: Arc::default(),
        }),
        tenants,
        peers,
        background,

        world: World::system(),
        drain_control: Arc::new(DrainControl::new(&World::system(), Arc::clone(&shared), settings)),
        cordons: graticule_node_control::cordons::CordonStore::open(&World::system(), &shared, &no_data()),
        members: store,
        shared,
        clock: World::system().clock,
        http: "127.0.0.1:8080".parse().unwrap(),
        https: Some("127.0.0.1:8443".parse().unwrap()),
        http3: None,
        documents: DocumentDirectory { path: "documents".into(), disk: World::system().disk },
        settings: ArcSwap::default(),
        metrics: MetricsPage::new(|| "graticule_ready 1\n".to_owned()),
        problem_metrics: Arc::default(),
        data: no_data(),
        starts: Arc::new(StartLog::begin(&World::system(), &no_data())),
        delegation: None,
        source_reader: super::SourceReader(Box::new(|| {
            Ok(vec![("fleet.toml".into(), "version = 1".into())])
        })),
        access: Arc::new(ApiAccess::new(Vec::new(), None)),
        subscribers: Arc::default(),
        own_lists: Arc::default(),
        fleet_lists: Arc::default(),
        watchers: watchers(),
        history: None,
        usage: None,
    }
}

/// Responds to a call of `edge-1` in `us`.
pub(super) async fn answer_remote(state: Arc<AdminState>, call: AdminCall) -> AdminAnswer {
    call_router(&state).answer(&peer_in("us"), call).await
}

pub(super) fn peer_in(region: &str) -> PeerIdentity {
    identity(&authority("atlas"), region, "edge-1").own()
}

pub(super) fn start() -> Server {
    start_within(LIMITS)
}

fn start_within(limits: Limits) -> Server {
    start_with(limits, |_| {})
}

pub(super) fn start_with(limits: Limits, change: impl FnOnce(&mut AdminState)) -> Server {
    start_secured(None, limits, change)
}

fn start_secured(
    tls: Option<Arc<ServerConfig>>,
    limits: Limits,
    change: impl FnOnce(&mut AdminState),
) -> Server {
    let (mut state, calls) = state();
    change(&mut state);
    let state = Arc::new(state);
    let listener = World::system().net.listen(LOOPBACK, false).unwrap();
    let address = listener.local_address().unwrap();
    let server = server::Server::new(router(Arc::clone(&state)), state.access.tokens.clone(), tls, limits);
    let sampled = state.observer();
    let task = task::spawn("admin", async move {
        tokio::join!(server.serve(listener), lists::sample_rates(&sampled));
    });
    Server { address, state, calls, _task: task }
}

impl Server {
    pub(super) async fn get(&self, path: &str) -> (u16, Value) {
        self.ask("GET", path).await
    }

    pub(super) async fn ask(&self, method: &str, path: &str) -> (u16, Value) {
        let request = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        let answer = raw(self.address, &request).await;
        let status = answer.split(' ').nth(1).unwrap().parse().unwrap();
        let body = answer.split_once("\r\n\r\n").unwrap().1;
        (status, serde_json::from_str(body).unwrap_or(Value::Null))
    }
}

#[test]
fn health_names_node_and_readiness_has_reasons() {
    run(async {
        let server = start();
        let (status, health) = server.get("/v1/health").await;
        assert_eq!((status, &health["node"], &health["region"]), (200, &"node-1".into(), &"eu".into()));
        assert_eq!(server.get("/v1/ready").await, (200, serde_json::json!({"ready": true, "reasons": []})));
        server.state.shared.drain.begin();
        let draining = serde_json::json!({"ready": false, "reasons": ["draining"]});
        assert_eq!(server.get("/v1/ready").await, (503, draining));
        server.state.shared.drain.end();
        server.state.shared.readiness.joining.send_replace(true);
        let joining = serde_json::json!({"ready": false, "reasons": ["joining"]});
        assert_eq!(server.get("/v1/ready").await, (503, joining));
    });
}

#[test]
fn nodes_lists_members_of_gossip_view() {
    run(async {
        let (status, nodes) = start().get("/v1/nodes").await;
        let nodes: Vec<api::Node> = serde_json::from_value(nodes).unwrap();
        assert_eq!(status, 200);
        let summaries: Vec<_> = nodes
            .iter()
            .map(|node| (node.name.as_str(), node.state.as_str(), node.alive, node.this))
            .collect();
        assert_eq!(
            summaries,
            [
                ("edge-1", "alive", true, false),
                ("left-1", "left", false, false),
                ("node-1", "alive", true, true),
                ("old-1", "dead", false, false)
            ]
        );
        assert_eq!((nodes[0].generation, nodes[0].workers), (7, 2));
    });
}

#[test]
fn nodes_report_refused_documents() {
    run(async {
        let server = start_with(LIMITS, |state| {
            let mut view = (**state.peers.view.borrow()).clone();
            let mut refusing = member("edge-1", "us", true);
            refusing.announcement.refused = RefusedDocuments::new(["tenants/acme.toml"]);
            view.members.insert(refusing.announcement.node.clone(), refusing);
            state.peers.view = watch::channel(Arc::new(view)).1;
        });
        let (_, nodes) = server.get("/v1/nodes").await;
        let reported = |at: usize| (nodes[at]["documents_refused"].clone(), nodes[at]["refused"].clone());
        assert_eq!(reported(0), (1.into(), serde_json::json!(["tenants/acme.toml"])));
        assert_eq!(reported(2), (0.into(), serde_json::json!([])));
    });
}

#[test]
fn untrusted_host_is_refused_without_tokens() {
    run(async {
        let server = start();
        let get = async |path: &str, host: &str| {
            let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
            raw(server.address, &request).await
        };
        let refused = get("/v1/nodes", "evil.example:9901").await;
        assert!(
            refused.starts_with("HTTP/1.1 421") && refused.contains("urn:graticule:admin:unknown-host"),
            "{refused}"
        );
        for host in ["127.0.0.1:9901", "localhost"] {
            assert!(get("/v1/nodes", host).await.starts_with("HTTP/1.1 200"), "{host}");
        }
        assert!(
            get("/v1/ready", "probe.example").await.starts_with("HTTP/1.1 200"),
            "readiness probes expose nothing secret"
        );
    });
}

#[test]
fn regions_have_distance_cost_and_peers() {
    run(async {
        let (_, regions) = start().get("/v1/regions").await;
        let regions: Vec<api::Region> = serde_json::from_value(regions).unwrap();
        let summaries: Vec<_> = regions
            .iter()
            .map(|region| (region.name.as_str(), region.this, region.peers, region.peers_usable))
            .collect();
        assert_eq!(summaries, [("asia", false, 0, 0), ("eu", true, 0, 0), ("us", false, 1, 1)]);
        assert!(regions[1].distance_km.abs() < 0.001);
        assert!((6_000.0..7_500.0).contains(&regions[2].distance_km), "{}", regions[2].distance_km);
        assert!((regions[2].cost_ms - 1.0).abs() < 0.001);
    });
}

#[test]
fn tenants_pools_and_tunnels_are_listed() {
    run(async {
        let server = start();
        let (_, tenants) = server.get("/v1/tenants").await;
        assert_eq!(tenants[0]["id"], "acme");
        assert_eq!(tenants[0]["tiers"], serde_json::json!([["eu"]]));
        assert_eq!(tenants[1]["pools"], serde_json::json!(["us"]));
        let (_, pools) = server.get("/v1/pools").await;
        let expected = serde_json::json!([{
            "tenant": "acme", "name": null, "panic": false, "sharing": null,
            "sources": [], "waiting": 0, "scaled_to_zero": false,
            "requests": 0, "requests_max": 1_000_000, "connecting": 0, "connecting_max": 256,
            "backends": [{
                "address": "127.0.0.1:1", "weight": 1, "healthy": true,
                "condition": "usable", "ejected_for_ms": null, "failures": 0,
                "last_failure": null,
            }],
        }]);
        assert_eq!(pools, expected, "only those of this region");
        let (_, tunnels) = server.get("/v1/tunnels").await;
        assert_eq!((&tunnels[0]["condition"], &tunnels[0]["rtt_ms"]), (&"usable".into(), &1.5.into()));
        assert_eq!(
            (&tunnels[1]["condition"], &tunnels[1]["reason"]),
            (&"unreachable".into(), &"no answer".into())
        );
        assert_eq!((tunnels[0].get("silent"), &tunnels[1]["silent"]), (None, &true.into()));
    });
}

#[test]
fn refused_reload_is_reported_with_errors_and_kept_tenants() {
    run(async {
        let server = start();
        let (status, reloads) = server.get("/v1/reloads").await;
        assert_eq!(
            (status, &reloads[1]["what"], &reloads[1]["successful"]),
            (200, &"documents".into(), &true.into())
        );
        let refusal = ReloadRefusal {
            kept: vec!["beta".parse().unwrap()],
            ..ReloadRefusal::of(["beta.toml:1:1: error: x"])
        };
        server.state.shared.reloads.record(Reloadable::Documents, server.state.clock.now(), Some(refusal));
        let (_, reloads) = server.get("/v1/reloads").await;
        let reload = &reloads[1];
        assert_eq!((&reload["successful"], &reload["kept"]), (&false.into(), &serde_json::json!(["beta"])));
        assert_eq!(reload["errors"], serde_json::json!(["beta.toml:1:1: error: x"]));
        assert!(reload["refused_for_ms"].as_u64().unwrap() < 60_000, "{reload}");
        let (_, tenants) = server.get("/v1/tenants").await;
        assert_eq!((&tenants[0]["kept"], &tenants[1]["kept"]), (&false.into(), &true.into()));
    });
}

#[test]
fn unusable_provider_key_is_no_refusal_of_the_documents() {
    run(async {
        let server = start();
        let shared = &server.state.shared;
        let cause = "providers/a: the key is in quotes";
        let mut keys = graticule_node_models::KeyTable::default();
        keys.errors.insert((1, None), cause.to_owned());
        shared.models.keys.replace(keys, Vec::new());
        for (errors, are_documents_in_force) in [(vec![cause], true), (vec!["beta.toml: x", cause], false)] {
            shared.reloads.record(
                Reloadable::Documents,
                server.state.clock.now(),
                Some(ReloadRefusal::of(errors)),
            );
            let (_, reloads) = server.get("/v1/reloads").await;
            assert_eq!(reloads[1]["successful"], are_documents_in_force);
            assert_eq!(reloads[5]["what"], "provider-keys");
            assert_eq!(reloads[5]["errors"], serde_json::json!([cause]));
        }
    });
}

#[test]
fn unknown_path_and_wrong_method_return_errors() {
    run(async {
        let server = start();
        let (status, problem) = server.get("/v2/health").await;
        assert_eq!((status, &problem["type"]), (404, &"urn:graticule:admin:unknown-path".into()));
        assert!(problem["detail"].as_str().unwrap().contains("/v2/health"));
        assert_eq!(server.ask("POST", "/v1/health").await.0, 405);
        assert_eq!(server.ask("DELETE", "/v1/tenants").await.0, 405);
    });
}

#[test]
fn why_explains_decision_of_this_node() {
    run(async {
        let server = start();
        let (status, why) = server.get("/v1/why?tenant=acme").await;
        assert_eq!((status, &why["decision"], &why["region"]), (200, &"local".into(), &"eu".into()));
        assert_eq!(why["candidates"].as_array().unwrap().len(), 3, "every region");
        let (_, why) = server.get("/v1/why?tenant=beta&ip=198.51.100.7&edge=node-1&path=/x").await;
        assert_eq!(
            (&why["decision"], &why["region"], &why["path"]),
            (&"relay".into(), &"us".into(), &"/x".into())
        );
        assert_eq!(why["record_here"], false);
        for path in ["/eu/x", "/%65u", "//eu", "/eu?q"] {
            let (_, why) = server
                .get(&format!("/v1/why?tenant=beta&path={}", path.replace('%', "%25").replace('?', "%3F")))
                .await;
            assert_eq!(why["reason"], "no-compliant-region", "{path}: {why}");
        }
    });
}

#[test]
fn why_rejects_invalid_queries() {
    run(async {
        let server = start();
        for (query, status, kind) in [
            ("tenant=unknown", 404, "unknown-tenant"),
            ("tenant=No%20body", 404, "unknown-tenant"),
            ("", 400, "bad-query"),
            ("tenant=acme&ip=x", 400, "bad-query"),
            ("tenant=acme&edge=No%20body", 400, "bad-query"),
            ("tenant=acme&path=x", 400, "bad-query"),
            ("tenant=acme&path=/a/../../b", 400, "bad-query"),
        ] {
            let (got, problem) = server.get(&format!("/v1/why?{query}")).await;
            assert_eq!(
                (got, &problem["type"]),
                (status, &format!("urn:graticule:admin:{kind}").into()),
                "{query}"
            );
        }
    });
}

#[test]
fn why_describes_invalid_queries_without_library_terms() {
    run(async {
        let mut server = start();
        for (query, summaries) in [
            ("", "missing field `tenant`; expected tenant=ID"),
            ("tenant=acme&ip=x", "invalid IP address"),
            (
                &*format!("tenant=acme&edge=edge-1&path=/{}", "a".repeat(2_048)),
                "too long to be passed on to `edge-1`",
            ),
        ] {
            let (status, problem) = server.get(&format!("/v1/why?{query}")).await;
            let detail = problem["detail"].as_str().unwrap();
            assert_eq!(
                (status, &problem["type"]),
                (400, &"urn:graticule:admin:bad-query".into()),
                "{detail}"
            );
            assert!(detail.contains(summaries) && !detail.contains("deserialize"), "{detail}");
        }
        assert!(server.calls.try_recv().is_err(), "no node is called");
    });
}

#[test]
fn why_for_another_edge_is_forwarded() {
    run(async {
        let mut server = start();
        let there = Arc::new(state().0);
        let answering = async {
            let RemoteCall { node, call, answer, .. } = server.calls.recv().await.unwrap();
            assert_eq!(node.as_str(), "edge-1");
            assert_eq!(call.path, "/v1/why?tenant=acme&edge=edge-1&path=/x");
            answer.send(Ok(answer_remote(there, call).await)).unwrap();
        };
        let calling = raw(
            server.address,
            "GET /v1/why?tenant=acme&edge=edge-1&path=/x HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n",
        );
        let (answer, ()) = tokio::join!(calling, answering);
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"decision\":\"local\""), "{answer}");
    });
}

#[test]
fn unreachable_edge_returns_bad_gateway() {
    run(async {
        let mut server = start();
        let failing = async {
            let call = server.calls.recv().await.unwrap();
            call.answer.send(Err(TransportError::NoTunnel("edge-9".parse().unwrap()))).unwrap();
            drop(server.calls.recv().await.unwrap());
            let call = server.calls.recv().await.unwrap();
            call.answer.send(Ok(AdminAnswer { status: 200, body: "nonsense".into() })).unwrap();
            let call = server.calls.recv().await.unwrap();
            call.answer.send(Ok(AdminAnswer { status: 404, body: b"{}"[..].into() })).unwrap();
        };
        let address = server.address;
        let calling = async {
            let request = "GET /v1/why?tenant=acme&edge=edge-9 HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
            let mut answers = Vec::new();
            for _ in 0..4 {
                answers.push(raw(address, request).await);
            }
            answers
        };
        let (answers, ()) = tokio::join!(calling, failing);
        assert!(answers[0].contains("no tunnel to `edge-9`"), "{}", answers[0]);
        for answer in answers {
            assert!(answer.starts_with("HTTP/1.1 502") && answer.contains("edge-unreachable"), "{answer}");
        }
    });
}

#[test]
fn remote_call_can_use_why_but_not_lists_and_is_not_forwarded() {
    run(async {
        let (state, mut calls) = state();
        let state = Arc::new(state);
        for path in ["/v1/nodes", "/v1/why", "why", "", "/v1/why?tenant=acme&ip=x"] {
            let answer =
                answer_remote(Arc::clone(&state), AdminCall { path: path.to_owned(), token: None }).await;
            assert_eq!(answer.status, 400, "{path}");
        }
        let why_call = AdminCall { path: "/v1/why?tenant=acme&edge=edge-9".to_owned(), token: None };
        assert_eq!(answer_remote(Arc::clone(&state), why_call).await.status, 200);
        assert!(calls.try_recv().is_err(), "no third node is called");
        let unknown = AdminCall { path: "/v1/why?tenant=unknown".to_owned(), token: None };
        assert_eq!(answer_remote(state, unknown).await.status, 404);
    });
}

#[test]
fn idle_connections_make_room_for_new_ones() {
    run(async {
        let limits = Limits { connections_max: 2, head_timeout: Duration::from_millis(300), ..LIMITS };
        let server = start_within(limits);
        let mut idle = Vec::new();
        for summaries in ["", "GET /v1/he"] {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            stream.write_all(summaries.as_bytes()).await.unwrap();
            idle.push(stream);
        }
        assert_eq!(server.get("/v1/health").await.0, 200);
        for mut stream in idle {
            let mut byte = [0; 1];
            let read = stream.read(&mut byte);
            read.await.unwrap_or_default();
        }
    });
}

#[test]
fn idle_connections_block_no_probe_and_interrupt_no_response() {
    run(async {
        // Longer than the test, so that the server closes no connection because of this timeout.
        let server = start_within(Limits { head_timeout: Duration::from_hours(1), ..LIMITS });
        let mut events = TcpStream::connect(server.address).await.unwrap();
        events.write_all(b"GET /v1/events HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let mut beginning = [0; 12];
        events.read_exact(&mut beginning).await.unwrap();
        let mut idle = Vec::new();
        for _ in 0..LIMITS.connections_max * 3 {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            stream.write_all(b"G").await.unwrap();
            idle.push(stream);
        }
        for _ in 0..5 {
            assert_eq!(server.get("/v1/health").await.0, 200);
        }
        server.state.shared.drain.begin();
        let mut reload = String::new();
        while !reload.contains("event: ready") {
            let mut piece = [0; 1024];
            let read = events.read(&mut piece).await.unwrap();
            assert!(read > 0, "ended with {reload}");
            reload.push_str(&String::from_utf8_lossy(&piece[..read]));
        }
        drop(idle);
    });
}

#[test]
fn client_that_reads_no_response_is_disconnected() {
    run(async {
        let limits = Limits { connections_max: 1, take_timeout: Duration::from_millis(300), ..LIMITS };
        let server = start_within(limits);
        let mut deaf = TcpStream::connect(server.address).await.unwrap();
        // More responses than all buffers on the way can hold.
        let why_call = "GET /v1/tenants HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(50_000);
        deaf.write_all(why_call.as_bytes()).await.unwrap();
        assert_eq!(server.get("/v1/health").await.0, 200);
    });
}
