//! Tests of the HTTP client, on a network in memory.

use std::collections::VecDeque;
use std::io;
use std::sync::Mutex;

use async_trait::async_trait;
use graticule_node_base::resolved::Resolved;
use graticule_node_http::forward_proxy::ForwardProxyError;
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::{Listener, Names};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::identity::testing::Machine;

/// Knows `inside.test` and `own.test`, refuses the address of the second, and has a proxy. Port 1 never responds.
#[derive(Debug, Default)]
struct Network {
    /// One for each connection. Further connections are refused.
    responses: Mutex<VecDeque<String>>,
    attempts: Mutex<Vec<String>>,
    requests: Arc<Mutex<Vec<String>>>,
    servers: Mutex<Vec<Task>>,
}

#[async_trait]
impl Names for Network {
    async fn resolve(&self, host_and_port: &str) -> io::Result<Vec<SocketAddr>> {
        let address = host_and_port.replace("inside.test", "10.1.0.1").replace("own.test", "10.1.0.7");
        Ok(vec![address.replace("localhost", "10.1.0.2").parse().map_err(io::Error::other)?])
    }

    async fn lookup(&self, _: &str) -> io::Result<Resolved> {
        Err(io::ErrorKind::NotFound.into())
    }
}

impl DestinationCheck for Network {
    fn refusal(&self, address: SocketAddr) -> Option<DestinationRefusal> {
        (address.ip() == IpAddr::from([10, 1, 0, 7])).then_some(DestinationRefusal::OwnListener)
    }
}

#[async_trait]
impl Net for Network {
    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        self.attempts.lock().unwrap().push(address.to_string());
        if address.port() == 1 {
            return std::future::pending().await;
        }
        let response = self.responses.lock().unwrap().pop_front().ok_or(io::ErrorKind::ConnectionRefused)?;
        let (client, mut server) = tokio::io::duplex(4_096);
        let requests = Arc::clone(&self.requests);
        self.servers.lock().unwrap().push(task::spawn("server", async move {
            let mut request = Vec::with_capacity(4_096);
            if server.read_buf(&mut request).await.unwrap() > 0 {
                requests.lock().unwrap().push(String::from_utf8(request).unwrap());
                server.write_all(response.as_bytes()).await.unwrap();
            }
        }));
        Ok(Box::new(client))
    }

    fn forward_proxy(&self) -> Option<Result<ForwardProxy, ForwardProxyError>> {
        Some(ForwardProxy::parse(PROXY, "inside.test:8443"))
    }

    fn listen(&self, _: SocketAddr, _: bool) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_local(&self, _: IpAddr) -> io::Result<bool> {
        Ok(false)
    }

    fn bind_udp(&self, _: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Network {
    fn responding(responses: &[&str]) -> Arc<Self> {
        let responses = Mutex::new(responses.iter().copied().map(str::to_owned).collect());
        Arc::new(Self { responses, ..Self::default() })
    }

    fn client(self: &Arc<Self>, destinations: Destinations, proxy_use: ProxyUse) -> HttpClient {
        let world = World { net: self.clone(), names: self.clone(), ..Machine::new().world };
        HttpClient::new(world, destinations, proxy_use)
    }

    fn guarded(self: &Arc<Self>, proxy_use: ProxyUse) -> HttpClient {
        self.client(Destinations::Guarded(self.clone()), proxy_use)
    }
}

fn url(text: &str) -> HttpUrl {
    HttpUrl::parse(text).unwrap()
}

fn server(url: &HttpUrl) -> Server<'_> {
    Server { url, tls: None, networks: None }
}

fn networks() -> NetworkSet {
    vec!["10.1.0.0/16".parse().unwrap()].into()
}

#[tokio::test(flavor = "local")]
async fn server_outside_the_networks_or_with_cleartext_beyond_loopback_gets_no_connection_attempt() {
    let network = Network::responding(&[]);
    for (text, is_outside) in
        [("https://10.2.0.1", true), ("http://localhost", false), ("https://10.1.0.1", false)]
    {
        let server = Server { url: &url(text), tls: None, networks: Some(&networks()) };
        let error = network.guarded(ProxyUse::Never).connect(server).await.err().unwrap();
        assert_eq!(error.to_string().contains("`backend_networks`"), is_outside, "{error}");
    }
    assert_eq!(*network.attempts.lock().unwrap(), ["10.1.0.1:443"]);
}

#[tokio::test(flavor = "local")]
async fn guard_opens_all_connections_but_those_to_the_proxy() {
    let (network, guard) = (Network::responding(&[]), Network::responding(&[]));
    let client = network.client(Destinations::Guarded(guard.clone()), ProxyUse::FromEnvironment);
    for text in ["https://inside.test", "https://inside.test:8443"] {
        assert!(client.connect(server(&url(text))).await.is_err());
    }
    assert_eq!(*network.attempts.lock().unwrap(), [PROXY]);
    assert_eq!(*guard.attempts.lock().unwrap(), ["10.1.0.1:8443"]);
}

#[tokio::test(flavor = "local")]
async fn proxy_is_for_tls_only_and_is_not_bypassed_when_it_fails() {
    for (proxy_use, text, expected) in [
        (ProxyUse::FromEnvironment, "https://inside.test", PROXY),
        (ProxyUse::FromEnvironment, "https://inside.test:8443", "10.1.0.1:8443"),
        (ProxyUse::FromEnvironment, "http://inside.test", "10.1.0.1:80"),
        (ProxyUse::Never, "https://inside.test", "10.1.0.1:443"),
    ] {
        let network = Network::responding(&[]);
        assert!(network.client(Destinations::Any, proxy_use).connect(server(&url(text))).await.is_err());
        assert_eq!(*network.attempts.lock().unwrap(), [expected], "{proxy_use:?}: {text}");
    }
}

#[tokio::test(flavor = "local")]
async fn proxy_is_not_asked_for_refused_destinations_and_gets_addresses_for_confined_documents() {
    let client = Network::responding(&[]).guarded(ProxyUse::FromEnvironment);
    for (host, is_confined, expected) in [
        ("inside.test", false, Some("inside.test:443")),
        ("unresolved.test", false, Some("unresolved.test:443")),
        ("own.test", false, None),
        ("10.1.0.7", false, None),
        ("inside.test", true, Some("10.1.0.1:443")),
        ("unresolved.test", true, None),
        ("own.test", true, None),
        ("10.2.0.1", true, None),
    ] {
        let networks = is_confined.then(networks);
        let server = Server { url: &url(&format!("https://{host}")), tls: None, networks: networks.as_ref() };
        let target = client.target_for_proxy(server).await;
        assert_eq!(target.ok().as_deref(), expected, "{host}, confined: {is_confined}");
    }
}

#[tokio::test(flavor = "local")]
async fn tunnel_needs_a_complete_success_of_the_proxy() {
    for (response, expected) in [
        ("HTTP/1.1 200 OK\r\n\r\n", None),
        ("HTTP/1.1 407 Who\r\n\r\n", Some("has status 407")),
        ("HTTP/1.1 200 OK\r\n", Some("is incomplete or too long")),
    ] {
        let network = Network::responding(&[response]);
        let client = network.guarded(ProxyUse::FromEnvironment);
        let error = client.connect(server(&url("https://inside.test"))).await.err().unwrap();
        assert!(network.requests.lock().unwrap()[0].starts_with("CONNECT inside.test:443 HTTP/1.1\r\n"));
        match expected {
            Some(problem) => {
                assert_eq!(error.to_string(), format!("proxy {PROXY}: its response to CONNECT {problem}"));
            }
            None => assert!(matches!(error, HttpError::Handshake(_)), "TLS begins in the tunnel: {error}"),
        }
    }
}

#[test]
fn redirect_is_resolved_and_keeps_tls() {
    let client = Network::responding(&[]).guarded(ProxyUse::Never);
    let base = url("https://a.example/lists/drop?key=1");
    for (location, expected) in [
        ("https://b.example/x#top", Some("https://b.example/x")),
        ("//b.example/x", Some("https://b.example/x")),
        ("/x", Some("https://a.example/x")),
        ("x", Some("https://a.example/lists/x")),
        ("../x", Some("https://a.example/x")),
        ("?key=2", Some("https://a.example/lists/drop?key=2")),
        ("x?from=https://b.example", Some("https://a.example/lists/x?from=https://b.example")),
        ("http://b.example/x", None),
        ("http://127.0.0.1/x", None),
        ("https://user@b.example/x", None),
        ("ftp://b.example/x", None),
    ] {
        assert_eq!(
            client.redirected(&base, &HeaderValue::from_static(location)),
            expected.map(url),
            "{location}"
        );
    }
}

#[tokio::test(flavor = "local")]
async fn five_redirects_are_followed_and_every_request_is_marked() {
    let start = url("http://inside.test/old");
    let headers = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static("*/*"))]);
    for (redirects, expected) in [(5, Ok(StatusCode::OK)), (6, Err("there are more than 5 redirects"))] {
        let network = Network::responding(&[vec![MOVED; redirects], vec![HELLO]].concat());
        let client = network.client(Destinations::Any, ProxyUse::Never);
        let response = client.follow_redirects(server(&start), &headers, LIMITS.time_max).await;
        let status = response.map(|response| response.status()).map_err(|error| error.to_string());
        assert_eq!(status, expected.map_err(str::to_owned));
        let last = network.requests.lock().unwrap().pop().unwrap();
        for part in [
            "GET /new ",
            "host: 10.1.0.3\r\n",
            "accept: */*",
            "user-agent: graticule/",
            "x-graticule-gateway",
        ] {
            assert!(last.contains(part), "{last}");
        }
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn fetch_keeps_its_limits_and_follows_no_redirect() {
    let network = Network::responding(&[HELLO, MOVED, "HTTP/1.1 200 OK\r\n\r\nhello!"]);
    let client = network.client(Destinations::Any, ProxyUse::Never);
    let fetch =
        async |text: &str| client.fetch(server(&url(text)), Request::get("/"), Bytes::new(), LIMITS).await;
    assert_eq!(fetch("http://inside.test").await.unwrap().body(), "hello");
    assert_eq!(fetch("http://inside.test").await.unwrap().status(), StatusCode::FOUND);
    assert!(matches!(fetch("http://inside.test").await, Err(HttpError::BodyTooLong(_))));
    assert!(matches!(fetch("http://inside.test:1").await, Err(HttpError::TimedOut(_))));
    assert!(matches!(fetch("http://unresolved.test").await, Err(HttpError::Resolve(_))));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn last_address_is_tried_after_six_silent_ones_and_moves_to_the_front() {
    let network = Network::responding(&[HELLO]);
    let [silent, open] = [1, 80].map(|port| SocketAddr::from(([10, 1, 0, 1], port)));
    let mut addresses = [vec![silent; 20], vec![open]].concat();
    assert!(dial::connect_to_any(&*network, &mut addresses, dial::ATTEMPT_TIMEOUT).await.is_ok());
    assert_eq!((addresses[0], network.attempts.lock().unwrap().len()), (open, 7));
}

const PROXY: &str = "10.9.0.1:3128";
const HELLO: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
const MOVED: &str = "HTTP/1.1 302 Found\r\nlocation: //10.1.0.3/new\r\ncontent-length: 0\r\n\r\n";
const LIMITS: Limits = Limits { time_max: Duration::from_mins(1), body_bytes_max: 5 };
