//! Tests that a POST without `accepted` counts as unprocessed only with a proof.

use super::*;

/// Sends a POST that the peer does not read, runs `accident` once it has arrived, and returns the failure.
async fn failure_after<T>(edge: &Edge, accident: impl Future<Output = T>) -> Failure {
    let upload = RequestBody::test(frames(vec![chunk(10), chunk(20)]), false);
    let meanwhile = async {
        let stream = edge.pair.node.connection.accept_bi().await.unwrap();
        (stream, accident.await)
    };
    let (result, _kept) = tokio::join!(edge.send(&Method::POST, &upload), meanwhile);
    assert!(upload.is_whole());
    result.unwrap_err()
}

/// Gives the edge a new tunnel, which `server` serves.
async fn reconnect(edge: &Edge, server: &Rc<Script>) -> (Pair, Task) {
    let pair = pair().await;
    let serving =
        serve_connection(pair.node.connection.clone(), "us".parse().unwrap(), Rc::clone(server), backlog());
    edge.tunnel.set_connection(Some(pair.edge.connection.clone()));
    (pair, task::spawn("serving", serving))
}

fn unused_server() -> Rc<Script> {
    script(|_, _| async { panic!("nothing is forwarded") })
}

fn stream(index: u64) -> StreamId {
    StreamId::new(quinn::Side::Client, quinn::Dir::Bi, index)
}

#[test]
fn post_to_a_silent_peer_waits_and_then_counts_as_processed() {
    run(async {
        let edge = Edge::of(None).await;
        let begun = Instant::now();
        assert_eq!(failure_after(&edge, async {}).await, LOST);
        assert!(begun.elapsed() >= WRITE_WAIT);
        assert_eq!((edge.suspected.get(), edge.tunnel.in_flight()), (1, 0));
    });
}

#[test]
fn idempotent_request_that_leaves_without_an_answer_may_have_been_processed() {
    run(async {
        let edge = Edge::of(None).await;
        edge.send(&Method::DELETE, &nothing()).await.unwrap_err();
        assert!(edge.is_unanswered.take());
        edge.tunnel.set_connection(None);
        edge.send(&Method::DELETE, &nothing()).await.unwrap_err();
        assert!(!edge.is_unanswered.get(), "it was never written");
    });
}

#[test]
fn only_the_same_process_can_prove_that_a_request_of_a_lost_tunnel_is_unprocessed() {
    run(async {
        for (is_restarted, was_forwarded, expected) in
            [(false, false, REPLACED), (false, true, LOST), (true, false, LOST)]
        {
            let edge = Edge::of(None).await;
            let server = unused_server();
            let watermark = server.watermarks.open(&edge.pair.node.connection);
            let accident = async {
                assert!(!was_forwarded || watermark.try_forward(stream(0)));
                edge.pair.node.connection.close(0u32.into(), b"bye");
                reconnect(&edge, &if is_restarted { unused_server() } else { Rc::clone(&server) }).await
            };
            assert_eq!(failure_after(&edge, accident).await, expected, "{is_restarted} {was_forwarded}");
        }
    });
}

#[test]
fn request_in_a_stuck_tunnel_is_refused_once_its_successor_has_sealed_it() {
    run(async {
        let edge = Edge::of(None).await;
        let server = unused_server();
        let watermark = server.watermarks.open(&edge.pair.node.connection);
        assert_eq!(failure_after(&edge, reconnect(&edge, &server)).await, REPLACED);
        assert!(!watermark.try_forward(stream(0)));
    });
}

#[test]
fn sealed_tunnel_serves_only_idempotent_requests() {
    run(async {
        let server = script(|_, _| async { Ok(Response::new(ResponseBody::own("ok".into()))) });
        let edge = Edge::of(Some(Rc::clone(&server))).await;
        edge.send(&Method::POST, &nothing()).await.unwrap();
        let id = graticule_node_link::tunnel::tunnel_id(&edge.pair.edge.connection).unwrap();
        assert_eq!(server.watermarks.seal(id), Some(1));
        assert_eq!(edge.send(&Method::POST, &nothing()).await.unwrap_err(), REPLACED);
        edge.send(&Method::GET, &nothing()).await.unwrap();
    });
}

#[test]
fn node_that_ends_proves_only_what_it_has_not_forwarded() {
    run(async {
        for (was_forwarded, expected) in [(false, Failure::unprocessed(Reason::Draining)), (true, LOST)] {
            let edge = Edge::of(None).await;
            let watermarks = Arc::new(Watermarks::default());
            let watermark = watermarks.open(&edge.pair.node.connection);
            let ending = async {
                assert!(!was_forwarded || watermark.try_forward(stream(0)));
                watermarks.close_all(ShutdownReason::Left);
            };
            assert_eq!(failure_after(&edge, ending).await, expected);
        }
        // A close without a stream number proves nothing.
        let edge = Edge::of(None).await;
        let leaving = async { edge.pair.node.connection.close(0x107u32.into(), b"the node has left") };
        assert_eq!(failure_after(&edge, leaving).await, LOST);
    });
}

#[test]
fn idempotent_request_leaves_a_stuck_tunnel_for_its_successor_without_a_proof() {
    run(async {
        let mut edge = Edge::of(None).await;
        edge.may_leave = false;
        let replacing = async {
            let unread = edge.pair.node.connection.accept_bi().await.unwrap();
            (unread, reconnect(&edge, &unused_server()).await)
        };
        let upload = nothing();
        let (result, _kept) = tokio::join!(edge.send(&Method::GET, &upload), replacing);
        assert_eq!(result.unwrap_err(), REPLACED);
    });
}
