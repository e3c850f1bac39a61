//! Requests that wait for a pool to scale from zero, and the demand that autoscalers read.

use graticule_node_api::{Demand, DemandQuery};
use graticule_tests::{raw_backend, read_head};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, spawn_local};

use super::*;

const WAITING: &str = "backends = ['consul:api']\nwait_for_backends = '2m'";

/// Starts the fleet with a service that has these instances. Only the nodes in Germany ask for it.
async fn start_with(fleet: &mut Fleet, instances: &[SocketAddr]) -> Registry {
    let mut consul = Registry::start().await;
    start(fleet, &(consul.table("consul") + "interval = '5m'")).await;
    let mut queries = Vec::new();
    for _ in fleet.nodes_in("eu-central") {
        queries.push(consul.expect("/v1/health/service/api ").await);
    }
    for query in queries {
        query.respond_with_index(1, consul_instances(instances)).await;
    }
    fleet.until_connected().await;
    consul
}

fn upload(edge: SocketAddr) -> JoinHandle<TestResponse> {
    spawn_local(async move {
        ask(edge, &TestRequest::with(Method::POST, "shop.example", "/", vec![7; 300_000])).await
    })
}

async fn send_head(node: &Node, headers: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.http).await.unwrap();
    stream
        .write_all(format!("GET / HTTP/1.1\r\nhost: shop.example\r\n{headers}\r\n").as_bytes())
        .await
        .unwrap();
    stream
}

async fn until_demand(node: &Node, holds: impl Fn(&Demand) -> bool) -> Demand {
    let query = DemandQuery { tenant: Some("shop".to_owned()), pool: None };
    eventually("the demand is reported", SOON, async || match node.call(&client::demand(&query)).await {
        Ok(demand) if holds(&demand) => Ok(demand),
        other => Err(other),
    })
    .await
}

#[test]
fn uploads_wait_for_the_first_backend_to_listen_also_through_a_tunnel() {
    run_test(LIMIT, async {
        let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL, US_EAST])).await;
        write_tenant(&fleet, "shop", 1, &format!("{IN_GERMANY}\n{WAITING}"));
        fleet.backends[0].stop();
        let mut consul = start_with(&mut fleet, &[]).await;
        let node = &fleet.nodes[0];
        until_pool(node, |pool| pool.scaled_to_zero).await;
        assert_eq!(fleet.why(&node.name, "shop", None, "/").await.stages[0].stage, "wait_for_backends");
        let uploads = ["eu-central", "us-east"].map(|region| upload(fleet.edge(region)));
        until_demand(node, |demand| demand.waiting == 2).await;

        // This tenant takes the index of the one whose requests wait.
        write_tenant(
            &fleet,
            "bank",
            1,
            &format!("{IN_GERMANY}\nbackends = ['{}']", fleet.backends[1].address),
        );
        until_pool(node, |pool| pool.tenant == "bank").await;
        consul
            .expect("index=1")
            .await
            .respond_with_index(2, consul_instances(&[fleet.backends[0].address]))
            .await;
        until_pool(node, |pool| pool.backends.iter().any(|backend| backend.last_failure.is_some())).await;
        fleet.backends[0].resume();
        for upload in uploads {
            assert_eq!(upload.await.unwrap().status, StatusCode::OK);
        }
        let lengths: Vec<_> =
            fleet.backends[0].received().iter().map(|request| request.body.unwrap().bytes).collect();
        assert_eq!(lengths, [300_000; 2]);
    });
}

#[test]
fn waiting_request_leaves_when_the_region_is_forbidden_or_its_time_is_over() {
    run_test(LIMIT, async {
        let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL, US_EAST])).await;
        let pools = format!(
            "pools.us-east.backends = ['{}']\n[pools.eu-central]\n{WAITING}",
            fleet.backends[1].address
        );
        let both = format!("residency = {{ allow = ['country:DE'], fallback = [['country:US']] }}\n{pools}");
        write_tenant(&fleet, "shop", 1, &both);
        let _consul = start_with(&mut fleet, &[]).await;
        let waiting = upload(fleet.edge("eu-central"));
        until_demand(&fleet.nodes[0], |demand| demand.waiting == 1).await;
        write_tenant(&fleet, "shop", 2, &format!("residency.allow = ['country:US']\n{pools}"));
        assert_eq!(tokio::time::timeout(SOON, waiting).await.unwrap().unwrap().region(), Some("us-east"));

        write_tenant(&fleet, "shop", 3, &both.replace("2m", "200ms"));
        for node in &fleet.nodes {
            eventually("Germany is preferred again", SOON, async || {
                let region = fleet.why(&node.name, "shop", None, "/").await.region;
                region.filter(|region| region.as_str() == "eu-central").ok_or("another region")
            })
            .await;
            assert_eq!(get(node).await.region(), Some("us-east"));
        }
    });
}

#[test]
fn waiting_requests_are_limited_and_leave_with_their_clients() {
    run_test(LIMIT, async {
        let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL])).await;
        write_tenant(&fleet, "shop", 1, &format!("{IN_GERMANY}\n{WAITING}"));
        let _consul = start_with(&mut fleet, &[]).await;
        let node = &fleet.nodes[0];
        let mut clients = Vec::new();
        for _ in 0..128 {
            clients.push(send_head(node, "").await);
            let mut with_body = send_head(node, "content-length: 4\r\n").await;
            with_body.write_all(b"body").await.unwrap();
            clients.push(with_body);
        }
        until_demand(node, |demand| demand.waiting == 256).await;
        assert_eq!(get(node).await.refusal().as_deref(), Some("overloaded"));
        drop(clients);
        let demand = until_demand(node, |demand| demand.waiting == 0).await.demand;
        assert_eq!(demand, 257, "the refused request counts too");
    });
}

#[test]
fn open_websockets_of_all_nodes_count_as_demand() {
    run_test(LIMIT, async {
        const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\n";
        let backend = raw_backend(|mut stream| async move {
            read_head(&mut stream).await;
            stream
                .write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}\r\n").as_bytes())
                .await
                .unwrap();
            let _ = stream.read_u8().await;
        })
        .await;
        let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL]).nodes_per_region(2)).await;
        write_tenant(&fleet, "shop", 1, &format!("{IN_GERMANY}\n{WAITING}"));
        let _consul = start_with(&mut fleet, &[backend]).await;
        assert_eq!(until_demand(&fleet.nodes[0], |demand| demand.nodes == 2).await.demand, 0);
        let mut sockets = Vec::new();
        for at in [0, 1, 1] {
            let mut socket = send_head(&fleet.nodes[at], UPGRADE).await;
            assert!(read_head(&mut socket).await.starts_with("HTTP/1.1 101"));
            sockets.push(socket);
        }
        assert_eq!(until_demand(&fleet.nodes[0], |demand| demand.in_flight == 3).await.demand, 3);
        assert_eq!(
            fleet.nodes[1].metric(r#"graticule_pool_demand{tenant="shop",pool="default"}"#).await,
            Some(2)
        );
    });
}
