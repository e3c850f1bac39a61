//! Tests of readers that take little or nothing, and must not affect others in the same tunnel.

use std::task::{Context, Waker};

use graticule_node_link::tunnel::AbortedStreamCount;

use super::*;

/// Returns a node that responds endlessly, but to PUT with the length of the request body, and a counter
/// of chunks.
fn endless() -> (Rc<Script>, Arc<Mutex<usize>>) {
    let polled = Arc::new(Mutex::new(0));
    let polls = Arc::clone(&polled);
    let server = script(move |head, body| {
        let endless = Endless(Arc::clone(&polls));
        async move {
            if head.method != Method::PUT {
                return Ok(Response::new(ResponseBody::test(endless)));
            }
            let (data, _) = read(&body).await.map_err(|_| Reason::BackendFailed)?;
            Ok(Response::new(ResponseBody::own(data.len().to_string().into())))
        }
    });
    (server, polled)
}

/// Checks that a small exchange works.
async fn passes(edge: &Edge) {
    let mut answer = edge.send(&Method::PUT, &of_bytes(5)).await.unwrap();
    assert_eq!(collect(answer.body_mut()).await.unwrap().0, b"5");
    assert_eq!(edge.suspected.get(), 0, "nor was the peer silent");
}

type Answers = Vec<Response<Box<TunnelBody>>>;

/// Sends `count` requests, and returns the unread responses.
async fn unread(edge: &Edge, count: usize) -> Answers {
    let mut answers = Vec::new();
    for _ in 0..count {
        answers.push(edge.send(&Method::GET, &nothing()).await.unwrap());
    }
    answers
}

/// Reads at least this many bytes.
async fn take(
    answer: &mut Response<Box<TunnelBody>>,
    mut bytes: usize,
) -> Result<(), graticule_node_base::BodyError> {
    while bytes > 0 {
        let frame = answer.body_mut().frame().await.ok_or("the body has ended")??;
        bytes = bytes.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
    }
    Ok(())
}

/// Returns for each response whether it continues, because it was not cut off.
async fn going_on(answers: &mut Answers) -> Vec<bool> {
    let mut going_on = Vec::new();
    for answer in answers {
        // More than what is buffered here when a response is cut off.
        going_on.push(take(answer, 300_000).await.is_ok());
    }
    going_on
}

/// Returns backlogs of edge and node with room for this many full streams, and the counters of their
/// evictions.
fn backlogs(streams: u64) -> ([Backlog; 2], [Arc<AbortedStreamCount>; 2]) {
    let counts: [Arc<AbortedStreamCount>; 2] = Default::default();
    let backlog = |count: &Arc<AbortedStreamCount>| {
        Backlog::new(streams * STREAM_BYTES, World::system().clock, Arc::clone(count))
    };
    ([backlog(&counts[0]), backlog(&counts[1])], counts)
}

/// The maximum amount of data that is buffered for one reader.
const STREAM_BYTES: u64 = 512 * 1024;

#[test]
fn clients_that_read_nothing_do_not_block_others() {
    run(async {
        let (server, polled) = endless();
        let edge = Edge::of(Some(server)).await;
        let answers = unread(&edge, 64).await;
        let pieces = until_still(&polled).await;
        assert!(pieces > 64 * 16, "every window is full: {pieces}");
        passes(&edge).await;
        drop(answers);
    });
}

#[test]
fn backends_that_read_nothing_do_not_block_others() {
    run(async {
        let (server, _) = endless();
        let stuck = script(move |head, body| {
            let server = Rc::clone(&server);
            async move {
                if head.method == Method::POST {
                    std::future::pending::<()>().await;
                }
                (server.forward)(head, body).await
            }
        });
        let edge = Edge::of(Some(stuck)).await;
        let polled = Arc::new(Mutex::new(0));
        let uploads: Vec<_> = (0..64).map(|_| upload(Endless(Arc::clone(&polled)))).collect();
        let mut stalled: Vec<_> =
            uploads.iter().map(|upload| Box::pin(edge.send(&Method::POST, upload))).collect();
        let answered = std::future::poll_fn(|cx| {
            let answered = stalled.iter_mut().any(|sending| sending.as_mut().poll(cx).is_ready());
            if answered { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
        });
        let others = async {
            assert!(until_still(&polled).await > 64 * 16, "every window is full");
            passes(&edge).await;
        };
        tokio::select! {
            () = answered => panic!("there is no response"),
            () = others => {}
        }
    });
}

#[test]
fn only_the_slowest_readers_are_cut_off_if_there_are_too_many() {
    run(async {
        let (server, polled) = endless();
        let (backlogs, [cut, _]) = backlogs(8);
        let edge = Edge::with(Some(server), backlogs).await;
        let mut answers = unread(&edge, 10).await;
        let backlog = edge.tunnel.enter().backlog().clone();
        until_still(&polled).await;
        for round in 1..=6 {
            // All but the last two read slowly: they take something, but never all that has arrived.
            for answer in &mut answers[..8] {
                take(answer, 2_000).await.ok();
            }
            until_still(&polled).await;
            backlog.sweep();
            passes(&edge).await;
            assert!(round > 1 || cut.count() == 0, "they may catch up");
        }
        // Three quarters of the window are six streams.
        assert_eq!(cut.count(), 4);
        let going_on = going_on(&mut answers).await;
        assert_eq!(going_on[8..], [false, false], "who takes nothing goes first");
        assert_eq!(going_on.iter().filter(|going_on| **going_on).count(), 6);
    });
}

#[test]
fn fast_body_arrives_whole_while_slow_readers_are_cut_off() {
    run(async {
        let (server, polled) = endless();
        let (backlogs, counts) = backlogs(4);
        let edge = Edge::with(Some(server), backlogs).await;
        let answers = unread(&edge, 8).await;
        let backlog = edge.tunnel.enter().backlog().clone();
        until_still(&polled).await;
        let sweeping = async {
            loop {
                backlog.sweep();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let fast = async {
            let mut answer = edge.send(&Method::PUT, &of_bytes(8_000_000)).await.unwrap();
            assert_eq!(collect(answer.body_mut()).await.unwrap().0, b"8000000");
        };
        tokio::select! {
            () = sweeping => {}
            () = fast => {}
        }
        eventually("slow ones are cut off", || {
            backlog.sweep();
            counts[0].count() == 5
        })
        .await;
        assert_eq!(counts[1].count(), 0);
        drop(answers);
    });
}

#[test]
fn waiting_reader_is_not_behind_until_it_leaves_data_unread() {
    run(async {
        let (senders, bodies): (Vec<_>, Vec<_>) = (0..8).map(|_| channel()).unzip();
        let bodies = RefCell::new(bodies);
        let server = script(move |_, _| {
            let body = bodies.borrow_mut().pop().unwrap();
            async { Ok(Response::new(ResponseBody::test(body))) }
        });
        let (backlogs, [cut, _]) = backlogs(4);
        let edge = Edge::with(Some(server), backlogs).await;
        let mut answers = unread(&edge, 8).await;
        let mut noop_cx = Context::from_waker(Waker::noop());
        for answer in &mut answers {
            assert!(Pin::new(answer.body_mut()).poll_frame(&mut noop_cx).is_pending());
        }
        let backlog = edge.tunnel.enter().backlog().clone();
        (0..20).for_each(|_| backlog.sweep());
        assert_eq!(cut.count(), 0);
        for sender in &senders {
            sender.send(chunk(5_000)).await.unwrap();
        }
        eventually("unread data counts", || {
            backlog.sweep();
            cut.count() == 5
        })
        .await;
    });
}

#[test]
fn request_cut_off_at_a_backend_that_does_not_read_it_is_a_backend_timeout() {
    run(async {
        let (backlogs, [_, cut]) = backlogs(1);
        let at_node = backlogs[1].clone();
        let server = script(move |_, body| {
            let backlog = at_node.clone();
            let cut = Arc::clone(&cut);
            async move {
                eventually("the request is cut off", || {
                    backlog.sweep();
                    cut.count() == 1
                })
                .await;
                let error = read(&body).await.unwrap_err();
                Err(crate::body::fault(&*error))
            }
        });
        let edge = Edge::with(Some(server), backlogs).await;
        let upload = upload(Endless(Arc::default()));
        let failure = edge.send(&Method::POST, &upload).await.unwrap_err();
        assert_eq!(failure, Failure::sent(Reason::BackendTimeout));
    });
}
