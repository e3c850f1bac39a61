//! Tests of HTTP/2 backends whose streams are quiet, or carry small messages to slow readers.

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{sleep, timeout};

use super::*;

/// The backend's end of a connection.
struct Peer(DuplexStream);

impl Peer {
    /// Reads frames up to one of this kind, and returns its payload.
    async fn read_until(&mut self, wanted: u8) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).await.unwrap();
            let [high, middle, low, kind, ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.0.read_exact(&mut payload).await.unwrap();
            if kind == wanted {
                return payload;
            }
            assert_ne!(kind, GOAWAY);
        }
    }

    async fn write(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = (payload.len() as u32).to_be_bytes();
        let frame = [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat();
        self.0.write_all(&frame).await.unwrap();
    }

    /// Acknowledges the next ping, and returns the seconds until it arrived.
    async fn next_ping(&mut self) -> u64 {
        let start = Instant::now();
        let payload = self.read_until(PING).await;
        self.write(PING, ACK, 0, &payload).await;
        start.elapsed().as_secs()
    }
}

/// A backend whose frames the test writes.
struct Fixture {
    connections: Connections,
    address: SocketAddr,
    incoming: mpsc::Receiver<DuplexStream>,
}

impl Fixture {
    fn new() -> Self {
        let net = Arc::new(MemoryNet::default());
        let (address, incoming) = net.listen_in_memory();
        Self { connections: Connections::new(&net.world(), links()), address, incoming }
    }

    /// Sends a request that opens a connection, and returns the body of its response.
    async fn subscribe(&mut self) -> (Peer, PooledBody) {
        let backend = async {
            let mut peer = Peer(self.incoming.recv().await.unwrap());
            peer.0.read_exact(&mut [0; 24]).await.unwrap();
            peer.write(SETTINGS, 0, 0, &[]).await;
            peer.write(SETTINGS, ACK, 0, &[]).await;
            peer.read_until(HEADERS).await;
            peer.write(HEADERS, END_HEADERS, 1, STATUS_200).await;
            peer
        };
        let pool = OnePool::new(&[self.address], &pool_of_http2());
        let (peer, response) = tokio::join!(backend, send_to(&self.connections, &pool, 0, get()));
        (peer, response.unwrap().into_body())
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn quiet_backend_is_pinged_as_rarely_as_grpc_servers_demand() {
    let mut fixture = Fixture::new();
    let (mut peer, _body) = fixture.subscribe().await;
    for _ in 0..2 {
        assert_eq!([peer.next_ping().await, peer.next_ping().await, peer.next_ping().await], [10, 310, 310]);
        sleep(Duration::from_secs(1)).await;
        peer.write(DATA, 0, 1, b"event").await;
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn connection_that_is_silent_after_a_request_gets_no_new_ones_and_keeps_its_streams() {
    let mut fixture = Fixture::new();
    let (mut silent, mut body) = fixture.subscribe().await;
    silent.next_ping().await;
    sleep(Duration::from_secs(1)).await;
    let failure = send(&fixture.connections, &[fixture.address], &pool_of_http2(), 0, post(full(""))).await;
    assert_eq!(failure.unwrap_err().reason, Reason::BackendTimeout);
    sleep(Duration::from_secs(10)).await;
    timeout(Duration::from_secs(1), fixture.subscribe()).await.expect("a second connection");
    silent.write(DATA, END_STREAM, 1, b"event").await;
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "event");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn small_frames_wait_for_a_slow_reader_in_order_and_without_new_credit() {
    let mut fixture = Fixture::new();
    let (mut peer, mut body) = fixture.subscribe().await;
    let sent: Vec<u8> = (0..200_000_u32).map(|at| (at % 251) as u8).collect();
    for piece in sent.chunks(2) {
        peer.write(DATA, 0, 1, piece).await;
    }
    assert!(timeout(Duration::from_secs(1), peer.read_until(WINDOW_UPDATE)).await.is_err());
    peer.write(DATA, END_STREAM, 1, &[]).await;
    let mut pieces = Vec::new();
    while let Some(frame) = body.frame().await {
        pieces.push(frame.unwrap().into_data().unwrap());
    }
    assert!(pieces.concat() == sent);
    assert!(pieces.len() < 2_000, "{} frames were kept separately", pieces.len());
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn small_frames_of_a_cancelled_stream_do_not_affect_a_waiting_one() {
    let mut fixture = Fixture::new();
    let (mut peer, cancelled) = fixture.subscribe().await;
    let backend = async {
        peer.read_until(HEADERS).await;
        peer.write(HEADERS, END_HEADERS, 3, STATUS_200).await;
    };
    let pool = OnePool::new(&[fixture.address], &pool_of_http2());
    let ((), response) = tokio::join!(backend, send_to(&fixture.connections, &pool, 0, get()));
    let waiting = tokio::task::spawn_local(response.unwrap().into_body().collect());
    drop(cancelled);
    peer.read_until(RST_STREAM).await;
    for _ in 0..60_000 {
        peer.write(DATA, 0, 1, b"x").await;
    }
    peer.write(DATA, END_STREAM, 3, b"event").await;
    let received = timeout(Duration::from_secs(1), waiting).await.expect("the reader is woken");
    assert_eq!(received.unwrap().unwrap().to_bytes(), "event");
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// A head with only the status, as an index of the static table.
const STATUS_200: &[u8] = b"\x88";
