//! Tests of HTTP/1 clients, PROXY headers, TLS handshakes and limits.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use graticule_node_atomics::InFlightGauges;
use graticule_node_config::config::{self, Http2Limits};
use graticule_node_link::testing::{LOOPBACK, eventually, run};
use graticule_node_runtime::task::Task;
use graticule_node_runtime::world::World;
use graticule_node_state::testing::{frames, raw};
use http_body::Frame;
use http_body_util::BodyExt;
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

mod gone;
mod http2;
mod http3;
mod parked;
mod paused;
mod shutdown_notice;
mod tls;
mod windows;

/// Responds with the client's address and the size of the request body.
#[derive(Default)]
struct Sizes {
    in_flight: Cell<usize>,
    /// Requests that were refused before they reached the handler.
    refused: RefCell<Vec<(Version, Reason)>>,
    /// Floods for which clients were disconnected.
    floods: RefCell<Vec<Flood>>,
    /// Why connections were closed before their first request.
    rejections: RefCell<Vec<&'static str>>,
}

impl crate::ingress::ConnectionHandler for Sizes {}

impl Handler for Sizes {
    fn handle(
        self: Rc<Self>,
        request: Box<ClientRequest<Upload>>,
        client: &Client,
    ) -> impl Future<Output = Response<ResponseBody>> + use<> {
        let peer = client.address;
        async move {
            self.in_flight.set(self.in_flight.get() + 1);
            let size = request.body.collect().await.map(|body| body.to_bytes().len());
            self.in_flight.set(self.in_flight.get() - 1);
            Response::new(ResponseBody::own(Bytes::from(format!("{peer} {size:?}"))))
        }
    }

    fn refused(&self, _: &Client, version: Version, reason: Reason) {
        self.refused.borrow_mut().push((version, reason));
    }

    fn flooded(&self, flood: Flood) {
        self.floods.borrow_mut().push(flood);
    }

    fn rejected(&self, rejection: Rejection) {
        self.rejections.borrow_mut().push(rejection.label());
    }
}

/// Handles requests with a function. Panics if a request is refused or a client is rejected.
struct HandlerFn<F>(F);

impl<F: 'static> crate::ingress::ConnectionHandler for HandlerFn<F> {}

impl<F, A> Handler for HandlerFn<F>
where
    F: Fn(Box<ClientRequest<Upload>>) -> A + 'static,
    A: Future<Output = Response<ResponseBody>> + 'static,
{
    fn handle(
        self: Rc<Self>,
        request: Box<ClientRequest<Upload>>,
        _: &Client,
    ) -> impl Future<Output = Response<ResponseBody>> + use<F, A> {
        (self.0)(request)
    }

    fn refused(&self, _: &Client, _: Version, reason: Reason) {
        panic!("{reason:?}");
    }

    fn flooded(&self, flood: Flood) {
        panic!("{flood:?}");
    }

    fn rejected(&self, rejection: Rejection) {
        panic!("{rejection:?}");
    }
}

impl Sizes {
    /// Waits until HTTP/1 requests have been refused for exactly these reasons.
    async fn wait_for_refusals(&self, reasons: impl IntoIterator<Item = Reason>) {
        let expected: Vec<_> = reasons.into_iter().map(|reason| (Version::HTTP_11, reason)).collect();
        eventually("the refusals are reported", || *self.refused.borrow() == expected).await;
    }
}

fn limits() -> IngressLimits {
    limits_with(|_| {})
}

/// Returns [`limits`] with changes.
fn limits_with(change: impl FnOnce(&mut config::IngressLimits)) -> IngressLimits {
    let mut client = config::IngressLimits {
        connections_max: 2,
        header_bytes_max: 8_192,
        headers_max: 10,
        body_timeout: Duration::from_millis(300),
        tcp_timeout: Duration::from_secs(10),
        buffered_bytes_max: 1 << 20,
        upgrade_timeout: Duration::from_secs(10),
        dns_connections_max: 1,
        dns_responses_per_second_max: 0,
        sniff_timeout: Duration::from_millis(300),
        proxy_timeout: Duration::from_millis(300),
        handshake_timeout: Duration::from_millis(300),
        header_timeout: Duration::from_millis(300),
        idle_timeout: Duration::from_millis(300),
    };
    change(&mut client);
    IngressLimits {
        client,
        http2: Http2Limits::unconfigured().unwrap(),
        growth_bytes_max: config::WorkerLimits::default().growth_bytes_max,
    }
}

struct Running {
    phase: watch::Sender<Phase>,
    open: InFlight,
    _task: Task,
}

fn start(limits: IngressLimits) -> (SocketAddr, Rc<Sizes>, Running) {
    start_behind(limits, &[])
}

/// Starts an ingress behind load balancers of these networks.
fn start_behind(limits: IngressLimits, proxy_protocol_networks: &[&str]) -> (SocketAddr, Rc<Sizes>, Running) {
    start_secured(limits, proxy_protocol_networks, None)
}

fn start_secured(
    limits: IngressLimits,
    proxy_protocol_networks: &[&str],
    tls: Option<Arc<ServerConfig>>,
) -> (SocketAddr, Rc<Sizes>, Running) {
    let handler = Rc::new(Sizes::default());
    let (address, running) = serve_secured(&handler, limits, proxy_protocol_networks, tls);
    (address, handler, running)
}

fn serve<H: Handler>(
    handler: &Rc<H>,
    limits: IngressLimits,
    proxy_protocol_networks: &[&str],
) -> (SocketAddr, Running) {
    serve_secured(handler, limits, proxy_protocol_networks, None)
}

fn serve_secured<H: Handler>(
    handler: &Rc<H>,
    limits: IngressLimits,
    proxy_protocol_networks: &[&str],
    tls: Option<Arc<ServerConfig>>,
) -> (SocketAddr, Running) {
    let proxy_protocol_networks =
        proxy_protocol_networks.iter().map(|network| network.parse().unwrap()).collect();
    let listener = World::system().net.listen(LOOPBACK, false).unwrap();
    let address = listener.local_address().unwrap();
    let (phase, phases) = watch::channel(Phase::Serving);
    let open = InFlightGauges::new(1).worker(0).unwrap();
    let tls = tls.map(|tls| {
        Arc::new(graticule_node_tls::certificates::ServerConfigs { anonymous: Arc::clone(&tls), mutual: tls })
    });
    let serving = super::run(
        vec![ListenerConfig {
            index: None,
            listener,
            proxy_protocol_networks,
            protocol: tls.map_or(super::ListenerProtocol::Http, super::ListenerProtocol::Tls),
        }],
        None,
        limits,
        Rc::clone(handler),
        open.clone(),
        phases,
    );
    (address, Running { phase, open, _task: task::spawn("ingress", serving) })
}

const GET: &str = "GET / HTTP/1.1\r\nhost: a\r\n";

#[test]
fn pipelined_requests_are_answered_in_order() {
    run(async {
        let (address, _handler, _running) = start(limits());
        let two = format!(
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 3\r\n\r\nabc{GET}connection: close\r\n\r\n"
        );
        let answers = raw(address, &two).await;
        assert_eq!(answers.matches("HTTP/1.1 200").count(), 2, "{answers}");
        assert!(answers.contains("127.0.0.1 Ok(3)") && answers.ends_with("127.0.0.1 Ok(0)"), "{answers}");
    });
}

#[test]
fn request_head_over_limit_is_refused() {
    run(async {
        let (address, handler, _running) = start(limits());
        let long = raw(address, &format!("{GET}x-long: {}\r\n\r\n", "x".repeat(9_000))).await;
        assert!(long.starts_with("HTTP/1.1 431"), "{long}");
        let many = (0..11).map(|at| format!("x-{at}: 1\r\n")).collect::<Vec<_>>().concat();
        let many = raw(address, &format!("{GET}{many}\r\n")).await;
        assert!(many.starts_with("HTTP/1.1 431"), "{many}");
        handler.wait_for_refusals([Reason::HeadersTooLarge; 2]).await;
        let fits =
            raw(address, &format!("{GET}x-long: {}\r\nconnection: close\r\n\r\n", "x".repeat(7_000))).await;
        assert!(fits.starts_with("HTTP/1.1 200"), "{fits}");
    });
}

#[test]
fn response_whose_body_fails_at_once_still_has_its_head() {
    run(async {
        let broken = |_| async {
            let failure = std::io::Error::other("the backend closed its connection");
            Response::new(ResponseBody::test(frames(vec![Err(failure)])))
        };
        let (address, _running) = serve(&Rc::new(HandlerFn(broken)), limits(), &[]);
        for request in [format!("{GET}\r\n"), "POST / HTTP/1.0\r\ncontent-length: 0\r\n\r\n".to_owned()] {
            let response = raw(address, &request).await;
            assert!(response.starts_with("HTTP/1.") && response.contains(" 200 OK\r\n"), "{response}");
        }
    });
}

#[test]
fn http_1_0_response_of_unknown_length_announces_close() {
    run(async {
        let endless =
            |_| async { Response::new(ResponseBody::test(frames(vec![Ok(Frame::data("a".into()))]))) };
        let (address, _running) = serve(&Rc::new(HandlerFn(endless)), limits(), &[]);
        let response = raw(address, "GET / HTTP/1.0\r\nconnection: keep-alive\r\n\r\n").await;
        assert!(
            response.contains("\r\nconnection: close\r\n") && response.ends_with("\r\n\r\na"),
            "{response}"
        );
    });
}

#[test]
fn malformed_request_is_refused() {
    run(async {
        let (address, handler, _running) = start(limits());
        for text in [
            "\u{16}\u{3}\u{1}\u{2}\u{0}\u{1}\r\n\r\n",
            "GET / HTTP/1.1\r\nno colon\r\n\r\n",
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nx",
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: -1\r\n\r\n",
        ] {
            let answer = raw(address, text).await;
            assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 400"), "{text:?}: {answer}");
        }
        // The first one is of another protocol.
        handler.wait_for_refusals([Reason::BadRequest; 3]).await;
    });
}

#[test]
fn slow_request_head_times_out() {
    run(async {
        let (address, handler, _running) = start(limits());
        let mut told = 0;
        for opening in ["", "GET / HT", "GET / HTTP/1.1\r\nhost: a\r\n"] {
            let begun = tokio::time::Instant::now();
            let answer = raw(address, opening).await;
            assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 408"), "{answer}");
            told += usize::from(!answer.is_empty());
            assert!(begun.elapsed() >= Duration::from_millis(250), "{:?}", begun.elapsed());
        }
        assert!(told > 0, "no connection waited for the rest of a head");
        handler.wait_for_refusals(std::iter::repeat_n(Reason::RequestTimeout, told)).await;
    });
}

#[test]
fn connection_over_limit_waits_for_a_slot() {
    run(async {
        let (address, _handler, _running) =
            start(limits_with(|limits| limits.sniff_timeout = Duration::from_secs(10)));
        let idle = [TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap()];
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut third = TcpStream::connect(address).await.unwrap();
        third.write_all(format!("{GET}connection: close\r\n\r\n").as_bytes()).await.unwrap();
        let mut answer = String::new();
        let waiting =
            tokio::time::timeout(Duration::from_millis(200), third.read_to_string(&mut answer)).await;
        assert!(waiting.is_err(), "there is no free slot yet: {answer}");
        drop(idle);
        third.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    });
}

#[test]
fn client_disconnect_cancels_upload() {
    run(async {
        let (address, handler, _running) = start(limits());
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nabc").await.unwrap();
        eventually("the handler gets the request", || handler.in_flight.get() == 1).await;
        drop(stream);
        eventually("the request is cancelled", || handler.in_flight.get() == 0).await;
    });
}

/// Counts a request as in progress until this is dropped.
struct UnderWay(Rc<Cell<usize>>);

impl UnderWay {
    fn begin(count: &Rc<Cell<usize>>) -> Self {
        count.set(count.get() + 1);
        Self(Rc::clone(count))
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// Responds with an endless body.
#[derive(Default)]
struct EndlessHandler {
    in_flight: Rc<Cell<usize>>,
}

impl crate::ingress::ConnectionHandler for EndlessHandler {}

impl Handler for EndlessHandler {
    fn handle(
        self: Rc<Self>,
        _: Box<ClientRequest<Upload>>,
        _: &Client,
    ) -> impl Future<Output = Response<ResponseBody>> + use<> {
        let (sender, body) = graticule_node_state::testing::channel();
        let in_flight = UnderWay::begin(&self.in_flight);
        task::spawn_detached("talk", async move {
            let _in_flight = in_flight;
            let piece = Bytes::from(vec![b'x'; 64 * 1024]);
            while sender.send(Ok(http_body::Frame::data(piece.clone()))).await.is_ok() {}
        });
        std::future::ready(Response::new(ResponseBody::test(body)))
    }

    fn refused(&self, _: &Client, _: Version, reason: Reason) {
        panic!("{reason:?}");
    }

    fn flooded(&self, flood: Flood) {
        panic!("{flood:?}");
    }

    fn rejected(&self, rejection: Rejection) {
        panic!("{rejection:?}");
    }
}

#[test]
fn client_that_does_not_read_its_response_is_disconnected() {
    run(async {
        let talker = Rc::new(EndlessHandler::default());
        let (address, _running) = serve(&talker, limits(), &[]);
        let mut idle = TcpStream::connect(address).await.unwrap();
        idle.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
        let mut reader = TcpStream::connect(address).await.unwrap();
        reader.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
        eventually("both are answered", || talker.in_flight.get() == 2).await;
        let mut piece = vec![0; 256 * 1024];
        let begun = tokio::time::Instant::now();
        while talker.in_flight.get() == 2 {
            reader.read_exact(&mut piece).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(begun.elapsed() >= Duration::from_millis(250), "{:?}", begun.elapsed());
        reader.read_exact(&mut piece).await.expect("a client that reads from time to time stays connected");
    });
}

/// Reads one response, whose body ends with `body_ends_with`.
async fn answer(stream: &mut TcpStream, body_ends_with: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(body_ends_with) {
        let mut bytes = [0; 512];
        let read = stream.read(&mut bytes).await.unwrap();
        assert!(read > 0, "the connection ended after {text:?}");
        text.push_str(std::str::from_utf8(&bytes[..read]).unwrap());
    }
    text
}

#[test]
fn shutdown_closes_idle_connections_and_announces_last_response() {
    run(async {
        let (address, handler, running) = start(limits_with(|limits| limits.connections_max = 10));
        let mut idle = TcpStream::connect(address).await.unwrap();
        idle.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
        let before = answer(&mut idle, "Ok(0)").await;
        assert!(!before.contains("connection: close"), "{before}");
        let mut busy = TcpStream::connect(address).await.unwrap();
        busy.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 3\r\n\r\na").await.unwrap();
        eventually("its request is under way", || handler.in_flight.get() == 1).await;
        let mut late = TcpStream::connect(address).await.unwrap();

        running.phase.send_replace(Phase::Closing);
        eventually("no other client can connect", || std::net::TcpStream::connect(address).is_err()).await;
        // The attempts that have succeeded count until the server has seen their end.
        eventually("only connections are counted, and not the listener", || running.open.count() == 3).await;
        late.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
        let last = answer(&mut late, "Ok(0)").await;
        assert!(last.contains("\r\nconnection: close\r\n"), "a request on its way gets a response: {last}");

        let mut rest = String::new();
        idle.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "", "the idle connection just ends");
        busy.write_all(b"bc").await.unwrap();
        let last = answer(&mut busy, "Ok(3)").await;
        assert!(last.contains("\r\nconnection: close\r\n"), "{last}");
        eventually("no connection is left", || running.open.count() == 0).await;
    });
}

#[test]
fn queued_connections_are_served_before_listener_closes() {
    run(async {
        let (address, _handler, running) = start(limits_with(|limits| limits.connections_max = 1));
        let mut streams = Vec::new();
        for _ in 0..20 {
            // Blocking calls: the runtime accepts no connection in the meantime, and has one slot.
            let mut stream = std::net::TcpStream::connect(address).unwrap();
            std::io::Write::write_all(&mut stream, format!("{GET}\r\n").as_bytes()).unwrap();
            streams.push(stream);
        }
        running.phase.send_replace(Phase::Closing);
        for stream in streams {
            stream.set_nonblocking(true).unwrap();
            let mut stream = TcpStream::from_std(stream).unwrap();
            let mut answered = String::new();
            stream.read_to_string(&mut answered).await.unwrap();
            assert!(answered.starts_with("HTTP/1.1 200"), "{answered:?}");
        }
        eventually("no connection is left", || running.open.count() == 0).await;
        assert!(TcpStream::connect(address).await.is_err());
    });
}

#[test]
fn proxy_header_sets_client_address() {
    run(async {
        let (address, _handler, _running) = start_behind(limits(), &["127.0.0.0/8"]);
        let request = format!("{GET}connection: close\r\n\r\n");
        let named = raw(address, &format!("PROXY TCP4 192.0.2.7 10.0.0.1 4660 80\r\n{request}")).await;
        assert!(named.ends_with("192.0.2.7 Ok(0)"), "{named}");
        let itself = raw(address, &format!("PROXY UNKNOWN\r\n{request}")).await;
        assert!(itself.ends_with("127.0.0.1 Ok(0)"), "{itself}");
        assert_eq!(raw(address, &request).await, "", "load balancers must send a header");
    });
}

#[test]
fn slow_proxy_header_times_out() {
    run(async {
        let (address, _handler, _running) = start_behind(limits(), &["127.0.0.1/32"]);
        for opening in ["", "PROXY TCP4 192.0.2.7"] {
            let begun = tokio::time::Instant::now();
            assert_eq!(raw(address, opening).await, "");
            assert!(begun.elapsed() >= Duration::from_millis(250), "{:?}", begun.elapsed());
        }
    });
}

#[test]
fn proxy_header_from_other_network_is_refused() {
    run(async {
        let (address, _handler, _running) = start_behind(limits(), &["10.0.0.0/8"]);
        let lie = raw(address, &format!("PROXY TCP4 192.0.2.7 10.0.0.1 4660 80\r\n{GET}\r\n")).await;
        assert!(lie.is_empty() || lie.starts_with("HTTP/1.1 400"), "{lie}");
    });
}

/// Returns a TLS configuration without certificates.
fn tls() -> Arc<ServerConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    Arc::new(
        tls.with_no_client_auth()
            .with_cert_resolver(Arc::new(rustls::server::ResolvesServerCertUsingSni::new())),
    )
}

/// Returns the first TLS message of a client that requests a host name.
fn hello() -> Vec<u8> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    let name = "unknown.example".try_into().unwrap();
    let mut client = rustls::ClientConnection::new(Arc::new(config), name).unwrap();
    let mut bytes = Vec::new();
    client.write_tls(&mut bytes).unwrap();
    bytes
}

/// Returns why connections that begin with each of `openings` are closed. Their clients send nothing
/// more, and do not close them.
async fn rejections(
    proxy_protocol_networks: &[&str],
    tls: Option<Arc<ServerConfig>>,
    openings: &[&[u8]],
) -> Vec<&'static str> {
    let (address, handler, _running) = start_secured(limits(), proxy_protocol_networks, tls);
    for opening in openings {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(opening).await.unwrap();
        let mut rest = Vec::new();
        // The connection may be reset.
        let _ = stream.read_to_end(&mut rest).await;
    }
    handler.rejections.borrow().clone()
}

#[test]
fn rejected_connections_are_reported_with_reason() {
    run(async {
        let balancer: &[&str] = &["127.0.0.0/8"];
        let late = b"PROXY TCP4 203.0.113.7 ";
        let headers: &[&[u8]] = &[b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", b"PROXY nonsense\r\n\r\n", late];
        assert_eq!(
            rejections(balancer, None, headers).await,
            ["proxy-header-missing", "proxy-header-malformed", "proxy-header-timeout"]
        );
        let (hello, half) = (hello(), &hello()[..9]);
        assert_eq!(
            rejections(&[], Some(tls()), &[&hello, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", half]).await,
            ["unknown-server-name", "tls-handshake", "tls-timeout"]
        );
        assert_eq!(
            rejections(&[], None, &[b"\x16\x03\x01\x02\r\n", b""]).await,
            ["not-http", "first-bytes-timeout"]
        );
    });
}

#[test]
fn client_that_disconnects_is_not_reported_as_rejected() {
    run(async {
        let (address, handler, _running) = start_secured(limits(), &[], Some(tls()));
        for opening in [&b""[..], &hello()[..9]] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(opening).await.unwrap();
        }
        raw(address, GET).await;
        assert_eq!(*handler.rejections.borrow(), ["tls-handshake"], "the other clients have disconnected");
    });
}
