//! Tests of connections that wait for their client with little memory.

use tokio::io::{BufReader, DuplexStream};
use tokio::time::{Instant, timeout};

use super::windows::WithoutReset;
use super::*;
use crate::ingress::stage::Stages;

/// Both ends of a connection. The server runs only while the test waits.
struct Connection {
    client: DuplexStream,
    stages: Stages,
    server: Rc<Server<Sizes>>,
}

impl Connection {
    fn open() -> Self {
        let limits = limits_with(|limits| {
            limits.sniff_timeout = TIMEOUT;
            limits.header_timeout = TIMEOUT;
            limits.idle_timeout = TIMEOUT;
        });
        let server = Rc::new(Server::new(limits, Rc::default(), ShutdownSignal::default()));
        let (client, stream) = tokio::io::duplex(4_096);
        let arrival = IncomingConnection {
            // Like a socket, and unlike a bare pipe, this waits for data even if the reader has no room.
            stream: Box::new(BufReader::new(stream)),
            peer: LOOPBACK,
            local: LOOPBACK,
            reset: Box::pin(std::future::pending()),
            close_mode: Arc::new(WithoutReset),
        };
        let accepted =
            Accepted { arrival, origin: Origin::Client, protocol: ListenerProtocol::Http, listener: None };
        Self { client, stages: Rc::clone(&server).serve(accepted), server }
    }

    async fn pass(&mut self, time: Duration) {
        assert!(timeout(time, &mut self.stages).await.is_err(), "the connection has ended");
    }

    async fn send(&mut self, text: &str) {
        self.client.write_all(text.as_bytes()).await.unwrap();
        self.pass(Duration::from_millis(1)).await;
    }

    /// Returns the next bytes; none if the server has closed the connection.
    async fn receive(&mut self) -> String {
        let mut received = Vec::with_capacity(4_096);
        tokio::select! {
            biased;
            read = self.client.read_buf(&mut received) => assert!(read.is_ok()),
            () = &mut self.stages => {}
        }
        String::from_utf8(received).unwrap()
    }

    async fn get(&mut self) {
        self.send(&format!("{GET}\r\n")).await;
        assert!(self.receive().await.starts_with("HTTP/1.1 200"));
    }

    async fn expect_timeout(&mut self, since: Instant) {
        assert_eq!(self.receive().await, "");
        let waited = since.elapsed();
        assert!(waited >= TIMEOUT && waited <= TIMEOUT + Duration::from_millis(200), "{waited:?}");
    }

    fn is_small(&self) -> bool {
        self.stages.stage_bytes() <= PARKED_BYTES_MAX
    }
}

/// The socket and the task take another 0.7 KiB of the kibibyte that an idle connection may have.
const PARKED_BYTES_MAX: usize = 192;
const TIMEOUT: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "local", start_paused = true)]
async fn connection_is_small_before_and_between_requests() {
    let mut connection = Connection::open();
    for _ in 0..3 {
        connection.pass(2 * SECOND).await;
        assert!(connection.is_small(), "{}", connection.stages.stage_bytes());
        connection.get().await;
        assert!(connection.is_small(), "{}", connection.stages.stage_bytes());
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn frequent_client_is_parked_only_after_a_pause() {
    let mut connection = Connection::open();
    connection.get().await;
    for _ in 0..10 {
        connection.get().await;
        connection.pass(SECOND / 4).await;
        assert!(!connection.is_small());
    }
    connection.pass(SECOND).await;
    assert!(connection.is_small());
    connection.get().await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn beginning_of_the_next_request_is_not_lost() {
    for earlier_requests in 0..3 {
        let mut connection = Connection::open();
        for _ in 0..earlier_requests {
            connection.get().await;
        }
        connection.send(&format!("{GET}\r\nPOST / HT")).await;
        assert!(connection.receive().await.ends_with("Ok(0)"));
        connection.pass(2 * SECOND).await;
        connection.send("TP/1.1\r\nhost: a\r\ncontent-length: 3\r\n\r\nabc").await;
        assert!(connection.receive().await.ends_with("Ok(3)"));
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn idle_timeout_counts_from_the_last_response() {
    for (requests, empty_lines) in [(1, 0), (3, 0), (1, 4), (3, 4)] {
        let mut connection = Connection::open();
        connection.pass(3 * SECOND).await;
        let mut since = Instant::now();
        for _ in 0..requests {
            since = Instant::now();
            connection.get().await;
        }
        for _ in 0..empty_lines {
            connection.pass(2 * SECOND).await;
            connection.send("\r\n").await;
        }
        connection.expect_timeout(since).await;
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn deadline_of_the_first_bytes_counts_from_the_connection() {
    for sent in ["", "PRI"] {
        let since = Instant::now();
        let mut connection = Connection::open();
        connection.pass(TIMEOUT / 2).await;
        connection.send(sent).await;
        connection.expect_timeout(since).await;
        assert_eq!(*connection.server.handler.rejections.borrow(), [Rejection::FirstBytesTimeout.label()]);
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn parked_connection_takes_a_last_request_during_a_shutdown() {
    for sends_request in [false, true] {
        let mut connection = Connection::open();
        connection.get().await;
        connection.server.shutdown.begin();
        let since = Instant::now();
        connection.pass(SECOND / 10).await;
        if sends_request {
            connection.send(&format!("{GET}\r\n")).await;
            assert!(connection.receive().await.contains("connection: close"));
        }
        assert_eq!(connection.receive().await, "");
        assert!(since.elapsed() < SECOND / 2);
    }
}

#[test]
fn silent_socket_stays_parked() {
    run(async {
        let listener = World::system().net.listen(LOOPBACK, false).unwrap();
        let _client = TcpStream::connect(listener.local_address().unwrap()).await.unwrap();
        let arrival = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
        let limits = limits_with(|limits| limits.sniff_timeout = Duration::from_hours(1));
        let server = Rc::new(Server::new(limits, Rc::new(Sizes::default()), ShutdownSignal::default()));
        let mut stages = server.serve(Accepted {
            arrival,
            origin: Origin::Client,
            protocol: ListenerProtocol::Http,
            listener: None,
        });
        assert!(timeout(SECOND / 10, &mut stages).await.is_err());
        assert!(stages.stage_bytes() <= PARKED_BYTES_MAX, "{}", stages.stage_bytes());
    });
}

#[test]
fn reset_cancels_a_request_of_a_connection_that_was_parked() {
    run(async {
        let in_flight = Rc::new(());
        let counter = Rc::downgrade(&in_flight);
        let handler = HandlerFn(move |request: Box<ClientRequest<Upload>>| {
            let guard = counter.upgrade();
            async move {
                if request.method == http::Method::POST {
                    std::future::pending::<()>().await;
                }
                drop((request, guard));
                Response::new(ResponseBody::own(Bytes::new()))
            }
        });
        let limits = limits_with(|limits| {
            limits.sniff_timeout = Duration::from_hours(1);
            limits.header_timeout = Duration::from_hours(1);
            limits.idle_timeout = Duration::from_hours(1);
        });
        let (address, _running) = serve(&Rc::new(handler), limits, &[]);
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
        assert_ne!(stream.read(&mut [0; 1_024]).await.unwrap(), 0);
        // Nothing reads from the connection while the handler leaves the body alone.
        stream.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n").await.unwrap();
        eventually("the request has arrived", || Rc::strong_count(&in_flight) == 2).await;
        stream.set_zero_linger().unwrap();
        drop(stream);
        eventually("the request is cancelled", || Rc::strong_count(&in_flight) == 1).await;
    });
}
