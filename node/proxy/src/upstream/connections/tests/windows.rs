//! Tests of distant HTTP/2 backends: flow control and pings.

use std::cell::RefCell;

use h2::server::{self, SendResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::sleep;

use super::*;
use crate::http2::poll_send_capacity;
use crate::http2::testing::{LINK_BYTES, ROUND_TRIP, distant, round_trips_to_read};

/// A distant backend whose responses are endless.
struct Distant {
    address: SocketAddr,
    connections: Connections,
    /// The bytes that each response has sent, in the order of the requests.
    sent: Rc<RefCell<Vec<usize>>>,
    net: Arc<MemoryNet>,
    _task: Task,
}

impl Distant {
    fn start() -> Self {
        let net = Arc::new(MemoryNet::default());
        let (address, mut incoming) = net.listen_in_memory();
        let sent = Rc::<RefCell<Vec<usize>>>::default();
        let counters = Rc::clone(&sent);
        let task = task::spawn("backend", async move {
            while let Some(stream) = incoming.recv().await {
                task::spawn_detached("served", serve(distant(stream), Rc::clone(&counters)));
            }
        });
        Self { address, connections: Connections::new(&net.world(), links()), sent, net, _task: task }
    }

    async fn download(&self) -> PooledBody {
        send(&self.connections, &[self.address], &pool_of_http2(), 0, get()).await.unwrap().into_body()
    }

    fn opened(&self) -> usize {
        self.net.attempts.lock().unwrap().len()
    }
}

async fn serve(stream: DuplexStream, sent: Rc<RefCell<Vec<usize>>>) {
    let mut connection = server::handshake(stream).await.unwrap();
    while let Some(Ok((_, responder))) = connection.accept().await {
        task::spawn_detached("response", respond(responder, Rc::clone(&sent)));
    }
}

async fn respond(mut responder: SendResponse<Bytes>, sent: Rc<RefCell<Vec<usize>>>) {
    let index = sent.borrow().len();
    sent.borrow_mut().push(0);
    let mut stream = responder.send_response(Response::new(()), false).unwrap();
    loop {
        stream.reserve_capacity(PIECE.len());
        if poll_fn(|cx| poll_send_capacity(&mut stream, cx)).await.is_err() {
            return;
        }
        let length = stream.capacity().min(PIECE.len());
        stream.send_data(Bytes::from_static(&PIECE[..length]), false).unwrap();
        sent.borrow_mut()[index] += length;
    }
}

static PIECE: [u8; 16 << 10] = [7; 16 << 10];
const INITIAL_BYTES: usize = 256 << 10;

#[tokio::test(flavor = "local", start_paused = true)]
async fn response_fills_a_long_link_beside_a_stalled_one() {
    let backend = Distant::start();
    let _stalled = backend.download().await;
    let mut body = backend.download().await;
    assert!(round_trips_to_read(&mut body, 4 * LINK_BYTES).await <= 12);
    assert!(round_trips_to_read(&mut body, 10 * LINK_BYTES).await <= 10);
    assert_eq!(backend.opened(), 1);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn slow_reader_keeps_the_initial_window() {
    let backend = Distant::start();
    let mut body = backend.download().await;
    let mut read = 0;
    for _ in 0..200 {
        read += body.frame().await.unwrap().unwrap().into_data().unwrap().len();
        sleep(ROUND_TRIP / 8).await;
    }
    sleep(2 * ROUND_TRIP).await;
    assert!(backend.sent.borrow()[0] - read <= INITIAL_BYTES);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn new_request_does_not_inherit_a_grown_window() {
    let backend = Distant::start();
    let mut fast = backend.download().await;
    round_trips_to_read(&mut fast, LINK_BYTES).await;
    let _beside = backend.download().await;
    assert_eq!(backend.opened(), 2);

    // The first connection is used again after its last stream, and can grow again.
    drop(fast);
    sleep(2 * ROUND_TRIP).await;
    let mut after = backend.download().await;
    sleep(2 * ROUND_TRIP).await;
    assert_eq!(backend.sent.borrow()[1..], [INITIAL_BYTES; 2]);
    assert!(round_trips_to_read(&mut after, 4 * LINK_BYTES).await <= 12);
    assert_eq!((backend.sent.borrow()[1], backend.opened()), (INITIAL_BYTES, 2));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn silent_backend_gets_one_ping_and_is_disconnected() {
    const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0";
    let net = Arc::new(MemoryNet::default());
    let (address, mut incoming) = net.listen_in_memory();
    let connections = Connections::new(&net.world(), links());
    let retry = RetryRule { retries_max: 0, ..RetryRule::default() };
    let pool = Pool { retry, response_timeout: Some(Duration::from_mins(1)), ..pool_of_http2() };
    let backend = async {
        let mut stream = incoming.recv().await.unwrap();
        stream.write_all(SETTINGS).await.unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        received.windows(PING.len()).filter(|bytes| *bytes == PING).count()
    };
    let start = Instant::now();
    let addresses = [address];
    let (sent, pings) = tokio::join!(send(&connections, &addresses, &pool, 0, get()), backend);
    assert_eq!((sent.unwrap_err().reason, pings, start.elapsed().as_secs()), (Reason::BackendFailed, 1, 15));
}
