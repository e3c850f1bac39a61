//! Socket activation: a supervisor keeps the listener open while a node restarts.

use std::cell::Cell;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::time::Duration;

use graticule_tests::{
    Connection, EU_CENTRAL, Fleet, Plan, TestRequest, US_EAST, ask, eventually, run_test, run_timing_test,
};

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn no_request_fails_while_the_only_edge_restarts() {
    run_timing_test(Duration::from_mins(2), async {
        let mut fleet = prepared().await;
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        fleet.node_mut("eu-central-1").start();
        let edge = fleet.node_mut("us-east-1");
        edge.set(&format!("ingress.http={address}"));
        edge.set("drain.delay=0ms");
        edge.start_with_socket(socket.try_clone().unwrap());
        edge.until_ready().await;

        let is_done = Cell::new(false);
        let restarts = async {
            for _ in 0..3 {
                edge.signal("TERM");
                assert!(edge.until_ended(Duration::from_secs(20)).await.success());
                edge.start_with_socket(socket.try_clone().unwrap());
                edge.until_ready().await;
            }
            is_done.set(true);
        };
        // Each request opens a connection, ignores readiness, and needs a tunnel.
        let requests = async {
            while !is_done.get() {
                let response = ask(address, &TestRequest::get("berlin.example", "/")).await;
                assert_eq!(response.status, 200, "{response:?}");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::join!(restarts, requests);
    });
}

#[test]
fn node_serves_on_while_a_slow_request_is_in_flight() {
    run_test(Duration::from_mins(1), async {
        let rules = "[[match]]\nhost = \"globe.example\"\n[residency]\nallow = [\"any\"]";
        let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL]).tenant("globe", rules)).await;
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let node = &mut fleet.nodes[0];
        node.set(&format!("ingress.http={address}"));
        node.set("drain.delay=0ms");
        node.start_with_socket(socket);
        node.until_ready().await;

        let slow = TestRequest::get("globe.example", "/?wait_ms=5000").named("slow");
        let others = async {
            let limit = Duration::from_secs(5);
            let has_arrived = async || (!fleet.seen("slow").is_empty()).then_some(()).ok_or("not yet");
            eventually("the slow request arrives", limit, has_arrived).await;
            fleet.nodes[0].signal("TERM");
            tokio::time::sleep(Duration::from_secs(1)).await;
            let mut connection = Connection::open(address).await.expect("the node still listens");
            connection.ask(&TestRequest::get("globe.example", "/")).await.expect("a response")
        };
        let (slow, other) = tokio::join!(ask(address, &slow), others);
        assert_eq!((slow.status.as_u16(), other.status.as_u16()), (200, 200));
        assert!(fleet.nodes[0].until_ended(Duration::from_secs(5)).await.success());
    });
}

#[test]
fn unusable_socket_prevents_the_start() {
    run_test(Duration::from_mins(1), async {
        let mut fleet = prepared().await;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let cases: [(OwnedFd, _); 3] = [
            (UdpSocket::bind("127.0.0.1:0").unwrap().into(), "cannot use the sockets in LISTEN_FDS"),
            (TcpStream::connect(listener.local_addr().unwrap()).unwrap().into(), "set Accept=no"),
            (listener.into(), "correct ListenStream="),
        ];
        let node = &mut fleet.nodes[0];
        for (socket, error) in cases {
            node.start_with_socket(socket);
            assert_eq!(node.until_ended(Duration::from_secs(10)).await.code(), Some(2));
            assert!(node.log().contains(error), "{}", node.log());
        }
    });
}

async fn prepared() -> Fleet {
    let berlin = "[[match]]\nhost = \"berlin.example\"\n[residency]\nallow = [\"country:DE\"]";
    Fleet::prepare(Plan::new([EU_CENTRAL, US_EAST]).tenant("berlin", berlin)).await
}
