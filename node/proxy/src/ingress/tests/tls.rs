//! Clients that connect over TLS.

use graticule_node_tls::certificates::Certificates;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::shutdown_notice::{limits_with_long_timeouts, respond_after};
use super::*;

/// The TLS configurations of a server with a certificate for `a.example`, and of a client that trusts
/// it.
struct TlsConfigs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    _directory: tempfile::TempDir,
}

impl TlsConfigs {
    fn new(protocol: &[u8]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let generated = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
        std::fs::write(directory.path().join("a.pem"), generated.cert.pem()).unwrap();
        std::fs::write(directory.path().join("a.key"), generated.signing_key.serialize_pem()).unwrap();
        let (certificates, _) = Certificates::load(directory.path().to_owned(), &World::system()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(generated.cert.der().clone()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let mut client = client.unwrap().with_root_certificates(roots).with_no_client_auth();
        client.alpn_protocols = vec![protocol.to_vec()];
        let server = certificates.server_config().unwrap();
        Self { server, client: Arc::new(client), _directory: directory }
    }

    async fn connect(&self, address: SocketAddr) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(address).await.unwrap();
        let name = ServerName::try_from("a.example").unwrap();
        TlsConnector::from(Arc::clone(&self.client)).connect(name, stream).await.unwrap()
    }
}

#[test]
fn half_closed_tls_client_gets_response() {
    run(async {
        let tls = TlsConfigs::new(b"http/1.1");
        let handler = respond_after(Duration::from_millis(1_500), http::StatusCode::OK);
        let (address, _running) =
            serve_secured(&handler, limits_with_long_timeouts(), &[], Some(Arc::clone(&tls.server)));
        for closes_tcp in [false, true] {
            let mut stream = tls.connect(address).await;
            stream.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
            if closes_tcp {
                stream.shutdown().await.unwrap();
            } else {
                stream.get_mut().1.send_close_notify();
                stream.flush().await.unwrap();
            }
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("done"), "{response:?}");
        }
    });
}

#[test]
fn disconnect_without_close_notify_cancels_pending_request() {
    run(async {
        let tls = TlsConfigs::new(b"http/1.1");
        let in_flight = Rc::new(Cell::new(0));
        let count = Rc::clone(&in_flight);
        let handler = Rc::new(HandlerFn(move |_| {
            let in_flight = UnderWay::begin(&count);
            async move {
                let _in_flight = in_flight;
                std::future::pending().await
            }
        }));
        let (address, _running) =
            serve_secured(&handler, limits_with_long_timeouts(), &[], Some(Arc::clone(&tls.server)));
        let mut stream = tls.connect(address).await;
        stream.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
        eventually("the handler gets the request", || in_flight.get() == 1).await;
        drop(stream);
        eventually("the request is cancelled", || in_flight.get() == 0).await;
    });
}

#[test]
fn client_that_negotiates_http2_and_sends_nothing_times_out() {
    run(async {
        let tls = TlsConfigs::new(b"h2");
        let long = Duration::from_secs(20);
        for change in [
            |limits: &mut config::IngressLimits, long| limits.idle_timeout = long,
            |limits: &mut config::IngressLimits, long| limits.sniff_timeout = long,
        ] {
            let limits = limits_with(|limits| change(limits, long));
            let (address, handler, running) = start_secured(limits, &[], Some(Arc::clone(&tls.server)));
            let mut stream = tls.connect(address).await;
            // The server sends nothing but its SETTINGS frame.
            let mut received = Vec::new();
            // The connection may close without a close_notify alert, which is an error here.
            let _ = stream.read_to_end(&mut received).await;
            eventually("the connection is closed", || running.open.count() == 1).await;
            assert_eq!(*handler.rejections.borrow(), ["first-bytes-timeout"]);
        }
    });
}

#[test]
fn http_1_0_response_ends_with_close_notify_only_if_it_is_complete() {
    run(async {
        let tls = TlsConfigs::new(b"http/1.1");
        for is_complete in [true, false] {
            let respond = move |_| async move {
                let mut pieces = vec![Ok(Frame::data("half".into()))];
                pieces.extend((!is_complete).then(|| Err(std::io::Error::other("the backend is gone"))));
                Response::new(ResponseBody::test(frames(pieces)))
            };
            let handler = Rc::new(HandlerFn(respond));
            let (address, _running) =
                serve_secured(&handler, limits_with_long_timeouts(), &[], Some(Arc::clone(&tls.server)));
            let mut stream = tls.connect(address).await;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
            assert_eq!(stream.read_to_end(&mut Vec::new()).await.is_ok(), is_complete);
        }
    });
}
