//! Tests that credentials which authenticate a connection do not apply to other clients.

use std::cell::Cell;

use graticule_node_runtime::executor::LocalExecutor;
use graticule_node_state::testing::Http2;
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// Returns the last word of the credentials if their scheme authenticates the connection.
fn connection_user(head: &str) -> Option<String> {
    let line = head.lines().find(|line| line.starts_with("authorization: "))?;
    let is_bound = ["ntlm", "negotiate"].iter().any(|scheme| line.to_ascii_lowercase().contains(scheme));
    is_bound.then(|| line.rsplit(' ').next().unwrap().to_owned())
}

/// A backend that behaves like IIS: once a user is authenticated on a connection, all later requests on
/// it count as that user's.
struct Iis {
    address: SocketAddr,
    open: Rc<Cell<usize>>,
    _serving: task::Task,
}

impl Iis {
    fn start(net: &MemoryNet, headers: &'static str) -> Self {
        let (address, mut incoming) = net.listen_in_memory();
        let open = Rc::<Cell<usize>>::default();
        let counted = Rc::clone(&open);
        let serving = task::spawn("backend", async move {
            while let Some(mut stream) = incoming.recv().await {
                let open = Rc::clone(&counted);
                task::spawn_detached("served", async move {
                    open.set(open.get() + 1);
                    let mut user = "anonymous".to_owned();
                    let mut head = [0; 4_096];
                    while let Ok(length @ 1..) = stream.read(&mut head).await {
                        user = connection_user(&String::from_utf8_lossy(&head[..length])).unwrap_or(user);
                        let length = user.len();
                        let answer =
                            format!("HTTP/1.1 200 OK\r\n{headers}content-length: {length}\r\n\r\n{user}");
                        if stream.write_all(answer.as_bytes()).await.is_err() {
                            break;
                        }
                    }
                    open.set(open.get() - 1);
                });
            }
        });
        Self { address, open, _serving: serving }
    }
}

fn with(authorization: &str) -> Request<Empty<Bytes>> {
    let mut request = get();
    request.headers_mut().insert("authorization", authorization.parse().unwrap());
    request
}

async fn text(response: Response<PooledBody>) -> Bytes {
    response.into_body().collect().await.unwrap().to_bytes()
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn authenticated_connection_serves_one_exchange() {
    let net = Arc::new(MemoryNet::default());
    let backend = Iis::start(&net, "www-authenticate: NTLM\r\n");
    let connections = Connections::new(&net.world(), links());
    for authorization in ["NTLM alice", "negotiate alice", "Basic eA==, Negotiate alice"] {
        for (request, user) in [(get(), "anonymous"), (with(authorization), "alice"), (get(), "anonymous")] {
            let response = send(&connections, &[backend.address], &pool(), 0, request).await.unwrap();
            assert_eq!(text(response).await, user, "{authorization}");
        }
        eventually("the authenticated connection is closed", || backend.open.get() == 1).await;
    }
    assert_eq!(
        net.attempts.lock().unwrap().len(),
        4,
        "one for all other requests, and one per authenticated request"
    );
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn aborted_authentication_closes_backend_connection() {
    let net = Arc::new(MemoryNet::default());
    let backend = Iis::start(&net, "");
    let connections = Connections::new(&net.world(), links());
    drop(send(&connections, &[backend.address], &pool(), 0, with("NTLM alice")).await.unwrap());
    eventually("the connection is closed", || backend.open.get() == 0).await;
    let response = send(&connections, &[backend.address], &pool(), 0, get()).await.unwrap();
    assert_eq!(text(response).await, "anonymous");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn connection_that_backend_reports_as_authenticated_is_closed() {
    for (headers, connections_made) in [("persistent-auth: true\r\n", 2), ("persistent-auth: false\r\n", 1)] {
        let net = Arc::new(MemoryNet::default());
        let backend = Iis::start(&net, headers);
        let connections = Connections::new(&net.world(), links());
        for _ in 0..2 {
            text(send(&connections, &[backend.address], &pool(), 0, get()).await.unwrap()).await;
        }
        assert_eq!(net.attempts.lock().unwrap().len(), connections_made, "{headers}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn authenticated_request_shares_no_http2_connection() {
    let net = Arc::new(MemoryNet::default());
    let backend =
        Backend::of_http2(&net, Http2::new(LocalExecutor), |_: Request<Incoming>| ok_after_a_while());
    let connections = Connections::new(&net.world(), links());
    let send = |request| send_http2(&connections, backend.address, request);
    let (first, authenticated, second) =
        tokio::join!(send(get()), send(with("Negotiate alice")), send(get()));
    assert_eq!([first, authenticated, second], ["ok"; 3]);
    assert_eq!(backend.seen.connections.get(), 2);
    eventually("the authenticated connection is closed", || backend.seen.open.get() == 1).await;
    send(get()).await;
    assert_eq!(backend.seen.connections.get(), 2);
}

async fn ok_after_a_while() -> Response<AnyBody> {
    tokio::time::sleep(Duration::from_millis(10)).await;
    Response::new(full("ok"))
}

async fn send_http2(connections: &Connections, address: SocketAddr, request: Request<Empty<Bytes>>) -> Bytes {
    text(send(connections, &[address], &pool_of_http2(), 0, request).await.unwrap()).await
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn ntlm_handshake_is_not_sent_to_backend() {
    let net = Arc::new(MemoryNet::default());
    let backend = Iis::start(&net, "");
    let connections = Connections::new(&net.world(), links());
    for scheme in ["NTLM", "Negotiate"] {
        let request = with(&format!("{scheme} TlRMTVNTUAABAAAAB4IIogAAAAAAAAAAAAAAAAAAAAA="));
        let failure = send(&connections, &[backend.address], &pool(), 0, request).await.unwrap_err();
        assert_eq!((failure.reason, failure.request.is_none()), (Reason::NtlmNotSupported, true));
    }
    assert!(net.attempts.lock().unwrap().is_empty());
}
