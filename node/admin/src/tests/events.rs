//! Tests of events, as subscribers receive them.

use super::*;

async fn subscribe(server: &Server) -> TcpStream {
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"GET /v1/events HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    stream
}

/// Reads until `expected` has been received.
async fn until(stream: &mut TcpStream, expected: &str) -> String {
    let mut text = String::new();
    let reading = async {
        while !text.contains(expected) {
            let mut piece = [0; 1024];
            let read = stream.read(&mut piece).await.unwrap();
            assert!(read > 0, "ended with {text}");
            text.push_str(&String::from_utf8_lossy(&piece[..read]));
        }
    };
    tokio::time::timeout(Duration::from_secs(5), reading).await.expect("the event");
    text
}

#[test]
fn change_is_sent_to_subscriber() {
    run(async {
        let server = start();
        let mut stream = subscribe(&server).await;
        let head = until(&mut stream, ": from now on").await;
        assert!(head.contains("200") && head.contains("text/event-stream"), "{head}");
        server.state.shared.drain.begin();
        let event = until(&mut stream, "\n\n").await;
        assert!(event.contains("event: ready\n"), "{event}");
        let data = event.lines().find_map(|line| line.strip_prefix("data: ")).unwrap();
        let change: api::Change = serde_json::from_str(data).unwrap();
        assert_eq!((change.was.as_deref(), change.is.as_deref()), (Some("ready"), Some("draining")));
        assert_eq!(change.subject, "node-1");
    });
}

#[test]
fn all_subscribers_get_same_events_and_none_from_the_past() {
    run(async {
        let server = start();
        let mut one = subscribe(&server).await;
        let mut other = subscribe(&server).await;
        for stream in [&mut one, &mut other] {
            until(stream, ": from now on").await;
        }
        server.state.shared.drain.begin();
        let events = (until(&mut one, "\n\n").await, until(&mut other, "\n\n").await);
        assert!(events.0.contains("event: ready\n"), "{}", events.0);
        assert_eq!(events.0, events.1);
        drop((one, other));
        server.state.shared.drain.end();
        // Longer than it takes to detect that the subscribers have disconnected.
        tokio::time::sleep(Duration::from_millis(600)).await;
        let mut late = subscribe(&server).await;
        until(&mut late, ": from now on").await;
        server.state.shared.readiness.joining.send_replace(true);
        let event = until(&mut late, "\n\n").await;
        assert!(event.contains(r#""was":"ready","is":"joining""#), "{event}");
        assert_eq!(event.matches("event: ").count(), 1, "{event}");
    });
}

#[test]
fn subscriber_limit_counts_only_connected_clients() {
    run(async {
        let server = start();
        let mut streams = Vec::new();
        for _ in 0..super::super::events::SUBSCRIBERS_MAX {
            let mut stream = subscribe(&server).await;
            until(&mut stream, ": from now on").await;
            streams.push(stream);
        }
        assert_eq!(server.get("/v1/events").await.0, 429);
        streams.clear();
        let mut tries = 0;
        loop {
            let mut stream = subscribe(&server).await;
            if until(&mut stream, "\r\n").await.contains("200") {
                break;
            }
            tries += 1;
            assert!(tries < 200, "no room");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
}

#[test]
fn drained_node_is_reported_as_left_and_failed_node_as_dead() {
    run(async {
        let (state, _calls) = state();
        let (views, view) = watch::channel(Arc::new(View::clone(&state.peers.view.borrow())));
        let server = start_with(LIMITS, |state| state.peers.view = view);
        let mut stream = subscribe(&server).await;
        until(&mut stream, ": from now on").await;
        let change_member = |node: &str, change: fn(&mut Member)| {
            views.send_modify(|view| {
                let mut changed = View::clone(view);
                changed.members.get_mut(&node.parse().unwrap()).into_iter().for_each(change);
                *view = Arc::new(changed);
            });
        };
        change_member("edge-1", |member| member.announcement.draining = true);
        until(&mut stream, r#""subject":"edge-1","was":"alive","is":"draining""#).await;
        change_member("edge-1", |member| member.alive = false);
        until(&mut stream, r#""subject":"edge-1","was":"draining","is":"left""#).await;
        change_member("node-1", |member| member.alive = false);
        until(&mut stream, r#""subject":"node-1","was":"alive","is":"dead""#).await;
    });
}
