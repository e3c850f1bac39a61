//! What load balancers and Prometheus can request without a PROXY header or a token.

use std::net::SocketAddr;
use std::time::Duration;

use graticule_tests::{EU_CENTRAL, Fleet, Node, Plan, TestRequest, ask, consecutive_ports, run, run_test};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[test]
fn load_balancer_may_check_readiness_without_a_proxy_header() {
    run_test(LIMIT, async {
        let mut fleet = Fleet::prepare(plan()).await;
        let node = fleet.node_mut("eu-central-1");
        for setting in ["ingress.proxy_protocol=127.0.0.0/8", "ingress.ready_path=/ready", "drain.delay=20s"]
        {
            node.set(setting);
        }
        node.start();
        node.until_ready().await;
        for line in ["GET /ready HTTP/1.1", "GET /ready?a HTTP/1.0", "PROXY UNKNOWN\r\nGET /ready HTTP/1.1"] {
            let response = exchange(node, line).await;
            assert!(
                response.starts_with("HTTP/1.1 200") && response.ends_with("\r\nready\n"),
                "{line}: {response}"
            );
        }
        assert!(exchange(node, "HEAD /ready HTTP/1.1").await.ends_with("content-length: 6\r\n\r\n"));
        for line in ["GET / HTTP/1.1", "GET /ready/ HTTP/1.1", "POST /ready HTTP/1.1"] {
            assert_eq!(exchange(node, line).await, "", "{line}");
        }
        node.signal("TERM");
        while node.is_ready().await {}
        assert!(exchange(node, "GET /ready HTTP/1.1").await.starts_with("HTTP/1.1 503"));
    });
}

#[test]
fn listener_for_metrics_needs_no_token_and_has_nothing_else() {
    run_test(LIMIT, async {
        let mut fleet = Fleet::prepare(plan()).await;
        let address = SocketAddr::from(([127, 0, 0, 1], consecutive_ports(1)));
        let node = fleet.node_mut("eu-central-1");
        node.configure_also(&run(["token", "--name", "a", "--role", "viewer"]).await.succeeded().stdout);
        node.set(&format!("metrics.listen={address}"));
        node.start();
        node.until_ready().await;
        let get = async |address, path| ask(address, &TestRequest::get("node.example", path)).await;
        assert_eq!(get(node.admin, "/metrics").await.status, 401);
        let page = get(address, "/metrics").await;
        assert!(str::from_utf8(&page.body).unwrap().contains("\ngraticule_ready 1\n"), "{page:?}");
        for path in ["/v1/tenants", "/v1/ready", "/v1/drain", "/"] {
            assert_eq!(get(address, path).await.status, 404, "{path}");
        }
    });
}

fn plan() -> Plan {
    Plan::new([EU_CENTRAL])
        .tenant("shop", "[[match]]\nhost = \"shop.example\"\n[residency]\nallow = [\"any\"]")
}

/// Sends a request that begins with `line`, and returns all that the node sends.
async fn exchange(node: &Node, line: &str) -> String {
    let mut stream = TcpStream::connect(node.http).await.expect("a connection");
    stream
        .write_all(format!("{line}\r\nhost: shop.example\r\nconnection: close\r\n\r\n").as_bytes())
        .await
        .expect("the request is sent");
    let mut response = String::new();
    // A refused connection may be reset.
    let _ = stream.read_to_string(&mut response).await;
    response
}

const LIMIT: Duration = Duration::from_mins(1);
