//! The protocols of the registries, and their failures.

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

use super::*;

/// Starts a node whose only pool names `service`. Returns it with the addresses of two backends.
async fn single_node(service: &str, tables: &str) -> (Fleet, [SocketAddr; 2]) {
    let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL]).backends_per_region(2)).await;
    write_tenant(&fleet, "shop", 1, &format!("{IN_GERMANY}\nbackends = ['{service}']"));
    fs::write(fleet.scratch("token"), "user:first\n").unwrap();
    start(&mut fleet, &format!("{tables}token_file = '../token'")).await;
    let addresses = [0, 1].map(|at| fleet.backends[at].address);
    (fleet, addresses)
}

fn slice(pod: SocketAddr, version: &str) -> Value {
    let labels = json!({"kubernetes.io/service-name": "api"});
    let metadata =
        json!({"namespace": "shop", "name": "api-1", "resourceVersion": version, "labels": labels});
    json!({"metadata": metadata, "ports": [{"port": pod.port()}], "endpoints": [{"addresses": [pod.ip()]}]})
}

fn list(pod: SocketAddr, version: &str) -> Value {
    json!({"metadata": {"resourceVersion": version}, "items": [slice(pod, "1")]})
}

#[test]
fn watch_resumes_with_the_rotated_token_and_lists_again_after_410() {
    run_test(LIMIT, async {
        let mut server = Registry::start().await;
        let (fleet, [old, new]) = single_node("kubernetes:shop/api", &server.table("kubernetes")).await;
        let node = &fleet.nodes[0];
        let page = json!({"metadata": {"resourceVersion": "5", "continue": "a+b"}, "items": null});
        server.expect("/namespaces/shop/endpointslices?limit=").await.respond("200 OK", page).await;
        let last_page = server.expect("&continue=a%2Bb ").await;
        assert!(!node.is_ready().await);
        last_page.respond("200 OK", list(old, "5")).await;
        node.until_ready().await;
        assert_eq!(get(node).await.status, StatusCode::OK);

        let mut watch = server.expect("resourceVersion=5&").await.respond("200 OK", "").await;
        assert!(watch.head.contains("Bearer user:first\r\n"));
        watch.send(json!({"type": "MODIFIED", "object": slice(new, "6")})).await;
        until_backends(node, &[new]).await;
        fs::write(fleet.scratch("token"), "second").unwrap();
        drop(watch);

        let watch = server.expect("resourceVersion=6&").await;
        assert!(watch.head.contains("Bearer second\r\n"));
        let _open = watch.respond("200 OK", json!({"type": "ERROR", "object": {"code": 410}})).await;
        server.expect("?limit=").await.respond("200 OK", list(old, "9")).await;
        assert_eq!(until_backends(node, &[old]).await.sources[0].last_error, None);
    });
}

#[test]
fn silent_watch_and_nonsense_keep_the_endpoints_and_are_shown() {
    run_test(LIMIT, async {
        let mut server = Registry::start().await;
        let (fleet, [old, new]) =
            single_node("kubernetes:shop/api", &(server.table("kubernetes") + "interval = '1s'\n")).await;
        let node = &fleet.nodes[0];
        server.expect("?limit=").await.respond("200 OK", list(old, "5")).await;
        let _silent = server.expect("watch=true").await.respond("200 OK", "").await;
        until_failing(node, "did not respond in time").await;
        server.expect("?limit=").await.respond("200 OK", "{}").await;
        until_failing(node, "not the expected JSON").await;
        server.expect("?limit=").await.respond("403 Forbidden", json!({"message": "no role"})).await;
        until_failing(node, "needs `list` and `watch`").await;
        let failing = r#"graticule_discovery_sources{kind="kubernetes",state="failing"}"#;
        assert_eq!(node.metric(failing).await, Some(1));
        server.expect("?limit=").await.respond("200 OK", list(new, "8")).await;
        let _watch = server.expect("watch=true").await.respond("200 OK", "").await;
        assert_eq!(until_backends(node, &[new]).await.sources[0].age_s, 0);
    });
}

#[test]
fn node_becomes_ready_without_a_registry_that_stays_silent() {
    run_test(LIMIT, async {
        let server = Registry::start().await;
        let (fleet, _) = single_node("kubernetes:shop/api", &server.table("kubernetes")).await;
        let node = &fleet.nodes[0];
        assert_eq!(get(node).await.status, StatusCode::SERVICE_UNAVAILABLE);
        until_pool(node, |pool| pool.sources[0].is_failing()).await;
        node.until_ready().await;
        for command in [&["status"][..], &["why", "--tenant", "shop"]] {
            let output = run(command.iter().copied().chain(["--admin", &node.admin.to_string()])).await;
            let is_shown =
                |line: &str| line.contains("kubernetes:shop/api") && line.contains("did not respond");
            assert!(output.stdout.lines().any(is_shown), "{output:?}");
        }
    });
}

#[test]
fn consul_index_may_fall_and_only_a_real_empty_list_empties_the_pool() {
    run_test(LIMIT, async {
        const UNBLOCKED: &str = "/v1/health/service/api?tag=v2 ";
        let mut consul = Registry::start().await;
        let (fleet, [old, new]) = single_node("consul:api:v2", &consul.table("consul")).await;
        let node = &fleet.nodes[0];
        consul
            .expect("x-consul-token: user:first\r\n")
            .await
            .respond_with_index(70, consul_instances(&[old]))
            .await;
        consul.expect("index=70&").await.respond_with_index(3, consul_instances(&[new])).await;
        until_backends(node, &[new]).await;
        consul.expect(UNBLOCKED).await.respond_with_index(3, " ".repeat(9 << 20) + "[]").await;
        until_failing(node, "more than 8 MiB").await;
        let filtered = "200 OK\r\nx-consul-index: 4\r\nx-consul-results-filtered-by-acls: true";
        consul.expect(UNBLOCKED).await.respond(filtered, "[]").await;
        until_failing(node, "service:read").await;
        consul.expect(UNBLOCKED).await.respond_with_index(5, "[]").await;
        until_backends(node, &[]).await;
        assert_eq!(get(node).await.status, StatusCode::SERVICE_UNAVAILABLE);
    });
}

#[test]
fn eureka_is_asked_for_json_and_its_404_empties_the_pool_unless_it_has_restarted() {
    run_test(LIMIT, async {
        let mut eureka = Registry::start().await;
        let (fleet, [backend, _]) =
            single_node("eureka:api", &(eureka.table("eureka") + "interval = '1s'\n")).await;
        let node = &fleet.nodes[0];
        let instance = json!({"ipAddr": backend.ip(), "status": "UP", "port": {"$": backend.port(), "@enabled": "true"}});
        eureka
            .expect("accept: application/json\r\n")
            .await
            .respond("200 OK", json!({"application": {"instance": [instance]}}))
            .await;
        eureka.expect("Basic dXNlcjpmaXJzdA==\r\n").await.respond("503 Service Unavailable", "").await;
        until_failing(node, "status 503").await;
        for path in ["GET /eureka/apps/API ", "GET /eureka/apps/delta "] {
            eureka.expect(path).await.respond("404 Not Found", "").await;
        }
        until_failing(node, "as in a restart").await;
        let listed = json!({"application": {"instance": [instance]}});
        eureka.expect("GET /eureka/apps/API ").await.respond("200 OK", listed).await;
        for path in ["GET /eureka/apps/API ", "GET /eureka/apps/delta "] {
            eureka.expect(path).await.respond("404 Not Found", "").await;
        }
        until_backends(node, &[]).await;
    });
}

/// Responds with an SRV record for each port, with rising priorities. Like Consul, it never reports truncation.
fn dns_response(query: &[u8], ports: &[u16]) -> Vec<u8> {
    let name_end = 13 + query[12..].iter().position(|byte| *byte == 0).unwrap();
    let kind = query[name_end + 1];
    let srv = |(priority, port): (u8, &u16)| {
        [&[0, priority, 0, 5][..], &port.to_be_bytes(), b"\x03pod\x08internal\0"].concat()
    };
    let records: Vec<_> = match kind {
        1 => vec![vec![127, 0, 0, 1]],
        33 => (1..).zip(ports).map(srv).collect(),
        _ => Vec::new(),
    };
    let mut response =
        [&query[..2], &[0x81, 0x80, 0, 1, 0, records.len() as u8, 0, 0, 0, 0], &query[12..name_end + 4]]
            .concat();
    for data in records {
        response.extend([0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 1, 0, data.len() as u8]);
        response.extend(data);
    }
    response
}

#[test]
fn srv_finds_all_records_and_uses_the_lowest_priority_that_works() {
    run_test(LIMIT, async {
        let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL]).backends_per_region(4)).await;
        let addresses: Vec<_> = fleet.backends.iter().map(|backend| backend.address).collect();
        let ports = [0, 1, 2, 3].map(|at| addresses[at].port());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = UdpSocket::bind(listener.local_addr().unwrap()).await.unwrap();
        tokio::task::spawn_local(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                while let Ok(length) = stream.read_u16().await {
                    let mut query = vec![0; usize::from(length)];
                    stream.read_exact(&mut query).await.unwrap();
                    let response = dns_response(&query, &ports);
                    stream.write_u16(response.len() as u16).await.unwrap();
                    stream.write_all(&response).await.unwrap();
                }
            }
        });
        let tables = format!("[dns]\nservers = ['{}']", socket.local_addr().unwrap());
        tokio::task::spawn_local(async move {
            let mut query = [0; 512];
            while let Ok((length, node)) = socket.recv_from(&mut query).await {
                socket.send_to(&dns_response(&query[..length], &ports[..3]), node).await.unwrap();
            }
        });
        write_tenant(
            &fleet,
            "shop",
            1,
            &format!("{IN_GERMANY}\nbackends = ['srv:_http._tcp.api.internal.']"),
        );
        start(&mut fleet, &tables).await;
        until_backends(&fleet.nodes[0], &addresses).await;
        for serving in &mut fleet.backends[..2] {
            for _ in 0..8 {
                assert_eq!(get(&fleet.nodes[0]).await.status, StatusCode::OK);
            }
            assert_eq!(serving.received().len(), 8);
            serving.stop();
        }
    });
}
