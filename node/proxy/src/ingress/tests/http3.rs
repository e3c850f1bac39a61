//! HTTP/3 clients whose datagrams pass a relay, which can change their address.

use std::net::Ipv4Addr;

use graticule_node_tls::certificates::Certificates;
use graticule_node_tls::identity::testing::{authority, identity};
use quinn::crypto::rustls::QuicClientConfig;
use tokio::net::UdpSocket;

use super::*;
use crate::ingress::{GroupMember, Http3Config};

/// Which socket of the relay sends the client's datagrams to the server.
#[derive(Clone, Copy, PartialEq)]
enum Route {
    Home,
    Moved,
    /// Like `Moved` for one datagram. Nothing that is sent to this address arrives.
    Forged,
}

struct Fixture {
    connection: quinn::Connection,
    route: Rc<Cell<Route>>,
    /// The number of Retry packets that the server has sent.
    retries: Rc<Cell<u32>>,
    running: Running,
    _relay: Task,
}

impl Fixture {
    async fn connect<H: Handler>(handler: &Rc<H>, connections_max: u32, other_handshakes: usize) -> Self {
        let world = World::system();
        let directory = tempfile::tempdir().unwrap();
        let generated = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
        std::fs::write(directory.path().join("a.pem"), generated.cert.pem()).unwrap();
        std::fs::write(directory.path().join("a.key"), generated.signing_key.serialize_pem()).unwrap();
        let (certificates, _) = Certificates::load(directory.path().to_owned(), &world).unwrap();
        let limits = limits_with(|limits| {
            let long = Duration::from_mins(1);
            (limits.handshake_timeout, limits.header_timeout, limits.idle_timeout) = (long, long, long);
            limits.connections_max = connections_max;
        });
        let config = Http3Config {
            member: GroupMember::group(1).remove(0),
            tls: certificates.http3_server_config().unwrap(),
            proxy_protocol_networks: Arc::default(),
        };
        let secret = identity(&authority("mesh"), "eu", "eu-1").tunnel_secret();
        let listener = config.bind(&world, LOOPBACK, &limits, &secret).unwrap();
        let server = listener.local_address().unwrap();
        let (phase, phases) = watch::channel(Phase::Serving);
        let open = InFlightGauges::new(1).worker(0).unwrap();
        let serving =
            crate::ingress::run(Vec::new(), Some(listener), limits, Rc::clone(handler), open.clone(), phases);
        let running = Running { phase, open, _task: task::spawn("ingress", serving) };

        let mut roots = rustls::RootCertStore::empty();
        roots.add(generated.cert.der().clone()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let mut tls = tls.unwrap().with_root_certificates(roots).with_no_client_auth();
        tls.alpn_protocols = vec![b"h3".to_vec()];
        let mut client = quinn::Endpoint::client(LOOPBACK).unwrap();
        let tls = QuicClientConfig::try_from(tls).unwrap();
        client.set_default_client_config(quinn::ClientConfig::new(Arc::new(tls)));

        // Only the first datagram of these reaches the server.
        for _ in 0..other_handshakes {
            let sink = UdpSocket::bind(LOOPBACK).await.unwrap();
            let _connecting = client.connect(sink.local_addr().unwrap(), "a.example").unwrap();
            let mut datagram = [0; 2_048];
            let bytes = sink.recv(&mut datagram).await.unwrap();
            sink.send_to(&datagram[..bytes], server).await.unwrap();
        }
        let front = UdpSocket::bind(LOOPBACK).await.unwrap();
        let connecting = client.connect(front.local_addr().unwrap(), "a.example").unwrap();
        let route = Rc::new(Cell::new(Route::Home));
        let retries = Rc::new(Cell::new(0));
        let relay = task::spawn("relay", relay(front, server, Rc::clone(&route), Rc::clone(&retries)));
        Self { connection: connecting.await.unwrap(), route, retries, running, _relay: relay }
    }

    async fn open(&self, method: u8) -> (quinn::SendStream, quinn::RecvStream) {
        let (mut send, receive) = self.connection.open_bi().await.unwrap();
        send.write_all(&[&[1, 16, 0, 0, method, 0xd7, 0xc1, 0x50, 9][..], b"a.example"].concat())
            .await
            .unwrap();
        (send, receive)
    }

    /// Returns all frames of the response as text.
    async fn get(&self) -> String {
        let (mut send, receive) = self.open(GET_FIELD).await;
        send.finish().unwrap();
        response_text(receive).await
    }
}

async fn response_text(mut receive: quinn::RecvStream) -> String {
    String::from_utf8_lossy(&receive.read_to_end(1_024).await.unwrap()).into_owned()
}

async fn relay(front: UdpSocket, server: SocketAddr, route: Rc<Cell<Route>>, retries: Rc<Cell<u32>>) {
    let home = UdpSocket::bind(LOOPBACK).await.unwrap();
    let away = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, 2), 0)).await.unwrap();
    let (mut up, mut down, mut moved) = ([0; 2_048], [0; 2_048], [0; 2_048]);
    let mut client = server;
    loop {
        tokio::select! {
            Ok((bytes, source)) = front.recv_from(&mut up) => {
                client = source;
                let socket = if route.get() == Route::Home { &home } else { &away };
                if route.get() == Route::Forged {
                    route.set(Route::Home);
                }
                socket.send_to(&up[..bytes], server).await.unwrap();
            }
            Ok(bytes) = home.recv(&mut down) => {
                retries.set(retries.get() + u32::from(down[0] & 0xb0 == 0xb0));
                front.send_to(&down[..bytes], client).await.unwrap();
            }
            Ok(bytes) = away.recv(&mut moved) => if route.get() == Route::Moved {
                front.send_to(&moved[..bytes], client).await.unwrap();
            }
        }
    }
}

#[test]
fn request_has_a_new_address_only_after_the_client_has_proven_it() {
    run(async {
        let fixture = Fixture::connect(&Rc::new(Sizes::default()), 10, 0).await;
        assert!(fixture.get().await.ends_with("127.0.0.1 Ok(0)"));
        for _ in 0..5 {
            fixture.route.set(Route::Forged);
            assert!(fixture.get().await.ends_with("127.0.0.1 Ok(0)"));
        }
        fixture.route.set(Route::Moved);
        assert!(fixture.get().await.ends_with("127.0.0.2 Ok(0)"));
    });
}

#[test]
fn clients_prove_their_address_only_while_many_handshakes_are_open() {
    run(async {
        for (other_handshakes, is_retried) in [(0, false), (3, true)] {
            let fixture = Fixture::connect(&Rc::new(Sizes::default()), 6, other_handshakes).await;
            assert!(fixture.get().await.ends_with("Ok(0)"));
            assert_eq!(fixture.retries.get() > 0, is_retried);
        }
    });
}

#[test]
fn uploads_that_no_one_reads_are_bounded_and_block_no_other_request() {
    run(async {
        let handler = Rc::new(HandlerFn(|request: Box<ClientRequest<Upload>>| async move {
            if request.method == http::Method::POST {
                std::future::pending::<()>().await;
            }
            drop(request);
            Response::new(ResponseBody::own(Bytes::from_static(b"served")))
        }));
        let fixture = Fixture::connect(&handler, 10, 0).await;
        let mut uploads = Vec::new();
        for _ in 0..2 {
            let (mut send, receive) = fixture.open(POST_FIELD).await;
            // A DATA frame of 256 MiB.
            send.write_all(&[0, 0x90, 0, 0, 0]).await.unwrap();
            send.write_all(&vec![0; 2_000_000]).await.unwrap();
            let beyond_window = vec![0; 1 << 20];
            let writing = tokio::time::timeout(Duration::from_millis(200), send.write_all(&beyond_window));
            assert!(writing.await.is_err());
            uploads.push((send, receive));
        }
        assert!(fixture.get().await.ends_with("served"));
    });
}

#[test]
fn downloads_of_one_connection_take_turns() {
    run(async {
        let body = Bytes::from(vec![0; 64 << 20]);
        let handler = Rc::new(HandlerFn(move |_: Box<ClientRequest<Upload>>| {
            std::future::ready(Response::new(ResponseBody::own(body.clone())))
        }));
        let fixture = Fixture::connect(&handler, 10, 0).await;
        let received = Rc::new([0; 4].map(Cell::new));
        let mut readers = Vec::new();
        for index in 0..received.len() {
            let (mut send, mut receive) = fixture.open(GET_FIELD).await;
            send.finish().unwrap();
            let received = Rc::clone(&received);
            readers.push(task::spawn("reader", async move {
                while let Ok(Some(chunk)) = receive.read_chunk(usize::MAX, true).await {
                    received[index].set(received[index].get() + chunk.bytes.len());
                }
            }));
        }
        eventually("all have data", || received.iter().all(|bytes| bytes.get() > 100_000)).await;
        assert!(received.iter().all(|bytes| bytes.get() < 32 << 20), "{received:?}");
    });
}

#[test]
fn drain_names_the_last_request_and_finishes_it() {
    run(async {
        let handler = Rc::new(Sizes::default());
        let fixture = Fixture::connect(&handler, 10, 0).await;
        let (mut upload, response) = fixture.open(POST_FIELD).await;
        eventually("the request has arrived", || handler.in_flight.get() == 1).await;
        fixture.running.phase.send_replace(Phase::Closing);
        let mut control = fixture.connection.accept_uni().await.unwrap();
        let goaways = [&[7, 8][..], &[0xff; 7], &[0xfc, 7, 1, 4]].concat();
        let mut frames = Vec::new();
        while !frames.ends_with(&goaways) {
            frames.extend(control.read_chunk(1_024, true).await.unwrap().unwrap().bytes);
        }
        let (_late, mut rejected) = fixture.open(GET_FIELD).await;
        assert_eq!(rejected.received_reset().await.unwrap(), Some(0x10b_u32.into()));
        upload.write_all(b"\0\x03abc").await.unwrap();
        upload.finish().unwrap();
        assert!(response_text(response).await.ends_with("Ok(3)"));
        let closed = fixture.connection.closed().await;
        let quinn::ConnectionError::ApplicationClosed(close) = closed else { panic!("{closed}") };
        assert_eq!(close.error_code, 0x100_u32.into());
    });
}

/// Lines of the static table of QPACK.
const GET_FIELD: u8 = 0xd1;
const POST_FIELD: u8 = 0xd4;
