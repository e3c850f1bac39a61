//! Tests of the flow control of distant HTTP/2 clients.

use h2::client::SendRequest;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::*;
use crate::http2::poll_send_capacity;
use crate::http2::testing::{LINK_BYTES, ROUND_TRIP, distant, round_trips_to_read};

/// An ingress whose handler passes the bodies of requests to the test, and never responds.
struct Ingress {
    connect: Box<dyn Fn(IncomingConnection)>,
    bodies: mpsc::Receiver<Upload>,
}

/// An endless upload.
struct Transfer {
    body: Upload,
    sent: Rc<Cell<usize>>,
    _client: Task,
}

impl Ingress {
    fn start(http2: Http2Limits) -> Self {
        let (sender, bodies) = mpsc::channel(1);
        let handler = HandlerFn(move |request: Box<ClientRequest<Upload>>| {
            sender.try_send(request.body).unwrap();
            std::future::pending()
        });
        let limits = limits_with(|limits| {
            limits.sniff_timeout = Duration::from_mins(1);
            limits.idle_timeout = Duration::from_hours(1);
        });
        let limits = IngressLimits { http2, ..limits };
        let server = Rc::new(Server::new(limits, Rc::new(handler), ShutdownSignal::default()));
        let connect = move |arrival| {
            let accepted = Accepted {
                arrival,
                origin: crate::ingress::Origin::Client,
                protocol: crate::ingress::ListenerProtocol::Http,
                listener: None,
            };
            task::spawn_detached("served", Box::pin(Rc::clone(&server).serve(accepted)));
        };
        Self { connect: Box::new(connect), bodies }
    }

    async fn connect(&self) -> SendRequest<Bytes> {
        let (near, stream) = tokio::io::duplex(1 << 16);
        let reset = Box::pin(std::future::pending());
        let close_mode = Arc::new(WithoutReset);
        (self.connect)(IncomingConnection {
            stream: Box::new(stream),
            peer: LOOPBACK,
            local: LOOPBACK,
            reset,
            close_mode,
        });
        let (client, connection) = h2::client::handshake(distant(near)).await.unwrap();
        task::spawn_detached("client", async move { drop(connection.await) });
        client
    }

    async fn upload(&mut self, client: &SendRequest<Bytes>) -> Transfer {
        let request = http::Request::post("http://a.example/").body(()).unwrap();
        let (_, mut stream) = client.clone().ready().await.unwrap().send_request(request, false).unwrap();
        let sent = Rc::new(Cell::new(0));
        let counter = Rc::clone(&sent);
        let sending = task::spawn("upload", async move {
            loop {
                stream.reserve_capacity(PIECE.len());
                poll_fn(|cx| poll_send_capacity(&mut stream, cx)).await.unwrap();
                let length = stream.capacity().min(PIECE.len());
                stream.send_data(Bytes::from_static(&PIECE[..length]), false).unwrap();
                counter.set(counter.get() + length);
            }
        });
        Transfer { body: self.bodies.recv().await.unwrap(), sent, _client: sending }
    }
}

fn defaults() -> Http2Limits {
    Http2Limits::unconfigured().unwrap()
}

static PIECE: [u8; 16 << 10] = [7; 16 << 10];
const INITIAL_BYTES: usize = 256 << 10;

#[tokio::test(flavor = "local", start_paused = true)]
async fn upload_fills_a_long_link() {
    let mut ingress = Ingress::start(defaults());
    let client = ingress.connect().await;
    let mut upload = ingress.upload(&client).await;
    assert!(round_trips_to_read(&mut upload.body, 4 * LINK_BYTES).await <= 12);
    assert!(round_trips_to_read(&mut upload.body, 10 * LINK_BYTES).await <= 10);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn configured_windows_do_not_grow() {
    for limits in [
        Http2Limits { stream_window_bytes: Some(256 << 10), ..defaults() },
        Http2Limits { connection_window_bytes: Some(1 << 20), ..defaults() },
    ] {
        let mut ingress = Ingress::start(limits);
        let client = ingress.connect().await;
        let mut upload = ingress.upload(&client).await;
        assert!(round_trips_to_read(&mut upload.body, 20 * INITIAL_BYTES).await >= 19);
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn slow_reader_keeps_the_initial_window() {
    let mut ingress = Ingress::start(defaults());
    let client = ingress.connect().await;
    let mut upload = ingress.upload(&client).await;
    sleep(2 * ROUND_TRIP).await;
    let mut read = 0;
    for _ in 0..200 {
        read += upload.body.frame().await.unwrap().unwrap().into_data().unwrap().len();
        sleep(ROUND_TRIP / 8).await;
    }
    sleep(2 * ROUND_TRIP).await;
    assert!(upload.sent.get() - read <= INITIAL_BYTES);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn three_stalled_uploads_do_not_block_a_fourth_after_growth() {
    let mut ingress = Ingress::start(defaults());
    let client = ingress.connect().await;
    let mut stalled = Vec::new();
    for _ in 0..3 {
        stalled.push(ingress.upload(&client).await);
    }
    let mut upload = ingress.upload(&client).await;
    round_trips_to_read(&mut upload.body, 4 * LINK_BYTES).await;
    assert!(round_trips_to_read(&mut upload.body, 10 * LINK_BYTES).await <= 10);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn unused_growth_is_freed_by_goaway_if_the_budget_is_scarce() {
    let mut ingress = Ingress::start(defaults());
    let mut clients = Vec::new();
    for _ in 0..3 {
        let client = ingress.connect().await;
        round_trips_to_read(&mut ingress.upload(&client).await.body, 6 * LINK_BYTES).await;
        clients.push(client);
    }
    sleep(Duration::from_mins(2)).await;
    let mut open = Vec::new();
    for client in clients {
        open.push(client.ready().await.is_ok());
    }
    assert!(open.contains(&false) && open.contains(&true), "{open:?}");
}

/// The close mode of a pipe, which cannot be reset.
pub(super) struct WithoutReset;

impl graticule_node_runtime::world::CloseMode for WithoutReset {
    fn set_reset(&self, _: bool) {
        panic!("HTTP/2 resets streams, not connections");
    }
}
