//! Tests how long connections are kept, and requests that cross the close of an idle one.

use graticule_node_runtime::executor::LocalExecutor;
use graticule_node_state::testing::Http2;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::sleep;

use super::*;

/// Sends a request after each pause, and returns how many connections the backend has got by then.
async fn connections_after(
    net: &Arc<MemoryNet>,
    backend: &Backend,
    pool: &Pool,
    pauses_ms: &[u64],
) -> Vec<usize> {
    let connections = Connections::new(&net.world(), links());
    let mut counts = Vec::new();
    for pause_ms in pauses_ms {
        sleep(Duration::from_millis(*pause_ms)).await;
        let response = send(&connections, &[backend.address], pool, 0, post(full("a"))).await.unwrap();
        response.into_body().collect().await.unwrap();
        counts.push(backend.seen.connections.get());
    }
    sleep(pool.idle_timeout + Duration::from_secs(2)).await;
    assert_eq!(backend.seen.open.get(), 0);
    counts
}

fn proxy_protocol_networks(net: &MemoryNet, keep_alive: &'static str) -> Backend {
    Backend::in_memory(net, move |_| async move {
        Response::builder().header("keep-alive", keep_alive).body(full("ok")).unwrap()
    })
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn connection_is_given_up_before_the_announced_timeout() {
    let net = Arc::new(MemoryNet::default());
    let backend = proxy_protocol_networks(&net, "timeout=5, max=100");
    assert_eq!(connections_after(&net, &backend, &pool(), &[0, 3_900, 3_900, 4_100]).await, [1, 1, 1, 2]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn announced_timeout_runs_while_a_slow_client_reads() {
    let net = Arc::new(MemoryNet::default());
    let backend = proxy_protocol_networks(&net, "timeout=5");
    let connections = Connections::new(&net.world(), links());
    let response = send(&connections, &[backend.address], &pool(), 0, get()).await.unwrap();
    sleep(Duration::from_millis(4_500)).await;
    response.into_body().collect().await.unwrap();
    fetch(&connections, &[backend.address]).await;
    assert_eq!(backend.seen.connections.get(), 2);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn idle_timeout_of_the_pool_applies_to_both_protocols() {
    for (idle_ms, pauses_ms, expected) in
        [(0, [0, 0, 0], [1, 2, 3]), (300, [0, 290, 310], [1, 1, 2]), (90_000, [0, 89_000, 91_000], [1, 1, 2])]
    {
        let net = Arc::new(MemoryNet::default());
        let idle_timeout = Duration::from_millis(idle_ms);
        for (backend, pool) in [
            (proxy_protocol_networks(&net, "timeout=600"), pool()),
            (Backend::of_http2(&net, Http2::new(LocalExecutor), ok), pool_of_http2()),
        ] {
            let pool = Pool { idle_timeout, ..pool };
            let counts = connections_after(&net, &backend, &pool, &pauses_ms).await;
            assert_eq!(counts, expected, "{idle_ms} ms, {:?}", pool.protocol);
        }
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn connection_with_a_short_timeout_is_left_to_the_sweeper_for_closing() {
    let net = Arc::new(MemoryNet::default());
    let backend = Backend::in_memory(&net, ok);
    let connections = Connections::new(&net.world(), links());
    let pool = Pool { idle_timeout: Duration::from_millis(300), ..pool() };
    let response = send(&connections, &[backend.address], &pool, 0, get()).await.unwrap();
    response.into_body().collect().await.unwrap();
    sleep(Duration::from_millis(400)).await;
    assert_eq!(sweeper::sweep(&connections.backends, &connections.handles).len(), 1);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn pool_without_reuse_takes_no_connection_of_another_pool_and_announces_the_close() {
    let net = Arc::new(MemoryNet::default());
    let backend = Backend::in_memory(&net, async |request: Request<hyper::body::Incoming>| {
        Response::new(full(format!("{:?}", request.headers().get("connection"))))
    });
    let connections = Connections::new(&net.world(), links());
    assert_eq!(fetch(&connections, &[backend.address]).await, "None");
    let pool = Pool { idle_timeout: Duration::ZERO, ..pool() };
    let response = send(&connections, &[backend.address], &pool, 0, get()).await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "Some(\"close\")");
    assert_eq!(backend.seen.connections.get(), 2);
}

/// Sends 30 requests, more than the retry budget covers, and returns how many succeed. `serve` gets each connection.
async fn successes<F>(pool: &Pool, method: Method, serve: impl Fn(DuplexStream) -> F + 'static) -> usize
where
    F: Future<Output = ()> + 'static,
{
    let net = Arc::new(MemoryNet::default());
    let (address, mut incoming) = net.listen_in_memory();
    let _backend = task::spawn("backend", async move {
        while let Some(stream) = incoming.recv().await {
            task::spawn_detached("served", serve(stream));
        }
    });
    let connections = Connections::new(&net.world(), links());
    let pool = OnePool::new(&[address], pool);
    let mut successes = 0;
    for _ in 0..30 {
        let mut request = post(full("body"));
        *request.method_mut() = method.clone();
        let response = send_to(&connections, &pool, 0, request).await;
        successes += usize::from(response.is_ok_and(|response| response.status() == StatusCode::OK));
        sleep(Duration::from_millis(100)).await;
    }
    successes
}

/// Responds to one request. When the next one arrives, sends `last` and closes the connection.
async fn closes_at_second_request(mut stream: DuplexStream, last: &'static str) {
    for response in ["HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", last] {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\nbody") {
            let Ok(byte) = stream.read_u8().await else { return };
            request.push(byte);
        }
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn request_on_a_stale_connection_is_repeated_without_the_budget() {
    for last in ["", "HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"] {
        let serve = move |stream| closes_at_second_request(stream, last);
        assert_eq!(successes(&pool(), Method::PUT, serve).await, 30, "{last}");
        assert_eq!(successes(&pool(), Method::POST, serve).await, 15, "{last}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn response_that_breaks_off_on_a_reused_connection_needs_the_budget() {
    for last in ["HTTP/1.1 2", "HTTP/1.1 103 Early Hints\r\n\r\n"] {
        let serve = move |stream| closes_at_second_request(stream, last);
        assert!(successes(&pool(), Method::PUT, serve).await < 30, "{last}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn request_on_a_stale_http2_connection_is_repeated_without_the_budget() {
    let serve = async |stream: DuplexStream| {
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let (_request, mut responder) = connection.accept().await.unwrap().unwrap();
        responder.send_response(Response::new(()), true).unwrap();
        drop(connection.accept().await);
    };
    assert_eq!(successes(&pool_of_http2(), Method::PUT, serve).await, 30);
    assert_eq!(successes(&pool_of_http2(), Method::POST, serve).await, 15);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn idle_connection_gives_up_the_last_descriptor_and_a_busy_one_keeps_it() {
    let net = Arc::new(MemoryNet::default());
    let other = Backend::in_memory(&net, ok);
    for (backend, own_pool) in [
        (Backend::in_memory(&net, ok), pool()),
        (Backend::of_http2(&net, Http2::new(LocalExecutor), ok), pool_of_http2()),
    ] {
        let limits = WorkerLimits { backend_connections_max: 1, ..WorkerLimits::default() };
        let connections = Connections::new(&net.world(), PoolContext { limits, ..links() });
        let unread = send(&connections, &[backend.address], &own_pool, 0, get()).await.unwrap();
        let failure = send(&connections, &[other.address], &pool(), 0, get()).await.unwrap_err();
        assert_eq!((failure.reason, failure.reached), (Reason::Overloaded, false));
        unread.into_body().collect().await.unwrap();
        assert_eq!(fetch(&connections, &[other.address]).await, "ok");
        sleep(Duration::from_millis(1)).await;
        assert_eq!(backend.seen.open.get(), 0);
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn workers_take_over_idle_connections_and_close_them_in_time() {
    let net = Arc::new(MemoryNet::default());
    let backend = Backend::in_memory(&net, ok);
    let node = links();
    let workers: Vec<_> = (0..8).map(|_| Connections::new(&net.world(), node.clone())).collect();
    for worker in &workers {
        assert_eq!(fetch(worker, &[backend.address]).await, "ok");
        sleep(Duration::from_millis(2_500)).await;
    }
    assert_eq!((backend.seen.connections.get(), backend.seen.open.get()), (1, 1));
    sleep(Pool::IDLE_TIMEOUT_DEFAULT).await;
    assert_eq!(backend.seen.open.get(), 0);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn spare_connection_keeps_the_announced_timeout_at_another_worker() {
    let net = Arc::new(MemoryNet::default());
    let backend = proxy_protocol_networks(&net, "timeout=5");
    let node = links();
    let workers = [(); 3].map(|()| Connections::new(&net.world(), node.clone()));
    for (worker, (pause_ms, expected)) in workers.iter().zip([(0, 1), (3_500, 1), (4_100, 2)]) {
        sleep(Duration::from_millis(pause_ms)).await;
        fetch(worker, &[backend.address]).await;
        assert_eq!(backend.seen.connections.get(), expected);
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn spare_connection_gives_up_the_last_descriptor() {
    let net = Arc::new(MemoryNet::default());
    let [first, second] = [(); 2].map(|()| Backend::in_memory(&net, ok));
    let limits = WorkerLimits { backend_connections_max: 1, ..WorkerLimits::default() };
    let connections = Connections::new(&net.world(), PoolContext { limits, ..links() });
    for backend in [&first, &second] {
        assert_eq!(fetch(&connections, &[backend.address]).await, "ok");
        sleep(Duration::from_secs(3)).await;
    }
    assert_eq!((first.seen.open.get(), second.seen.open.get()), (0, 1));
}
