//! Clients of each kind of long request, which describe how it has ended.

use std::net::SocketAddr;

use bytes::Bytes;
use graticule_tests::{Connection, TestRequest, read_head};
use http::{HeaderMap, Method};
use http_body_util::BodyExt;
use hyper::ext::Protocol;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::{WebSocketStream, client_async};

use super::backends::until_close;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    IdleWebSocket,
    BusyWebSocket,
    WebSocketOverHttp2,
    OtherUpgrade,
    Events,
    Grpc,
    Download,
    /// Its client never reads the body.
    UnreadDownload,
    CacheFill,
    /// It has no response, and its body never ends.
    Upload,
}

/// One request, which the backend knows by `id`.
pub(super) struct Client {
    pub(super) edge: SocketAddr,
    pub(super) host: String,
    pub(super) key: &'static str,
    pub(super) id: String,
}

impl Kind {
    pub(super) const ALL: [Self; 10] = [
        Self::IdleWebSocket,
        Self::BusyWebSocket,
        Self::WebSocketOverHttp2,
        Self::OtherUpgrade,
        Self::Events,
        Self::Grpc,
        Self::Download,
        Self::UnreadDownload,
        Self::CacheFill,
        Self::Upload,
    ];

    pub(super) fn is_websocket(self) -> bool {
        matches!(self, Self::IdleWebSocket | Self::BusyWebSocket | Self::WebSocketOverHttp2)
    }
}

impl Client {
    /// Makes the request, drops `opened` when its response has begun, and returns how it has ended.
    pub(super) async fn run(self, kind: Kind, opened: oneshot::Sender<()>) -> String {
        match kind {
            Kind::IdleWebSocket => self.websocket("idle", opened).await,
            Kind::BusyWebSocket => self.websocket("busy", opened).await,
            Kind::WebSocketOverHttp2 => self.websocket_over_http2(opened).await,
            Kind::OtherUpgrade => {
                let mut stream =
                    self.send("GET /upgrade", "connection: upgrade\r\nupgrade: other\r\n\r\n").await;
                assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 101"));
                drop(opened);
                format!("{} bytes", stream.read(&mut [0]).await.unwrap_or_default())
            }
            Kind::Events => match self.get("events", false, opened).await {
                Some((body, _)) if body.ends_with(b"\n\n") => "after an event".to_owned(),
                other => format!("{other:?}"),
            },
            Kind::Grpc => match self.get("grpc", true, opened).await {
                Some((body, Some(trailers))) if body.len() % b"\0\0\0\0\x02hi".len() == 0 => {
                    let message = trailers["grpc-message"].to_str().unwrap();
                    format!(
                        "{} {}",
                        trailers["grpc-status"].to_str().unwrap(),
                        message.split(':').next().unwrap()
                    )
                }
                other => format!("{other:?}"),
            },
            Kind::Download => describe(self.get("download", true, opened).await.is_some()),
            Kind::CacheFill => describe(self.get("cached", false, opened).await.is_some()),
            Kind::UnreadDownload => {
                let mut stream = self.send("GET /unread", "\r\n").await;
                assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 200"));
                drop(opened);
                std::future::pending().await
            }
            Kind::Upload => {
                let mut stream = self.send("POST /waiting", "content-length: 1000\r\n\r\nbegun").await;
                drop(opened);
                stream.readable().await.unwrap();
                let head = read_head(&mut stream).await;
                head.split('"').nth(1).unwrap_or(&head).to_owned()
            }
        }
    }

    async fn send(&self, start: &str, rest: &str) -> TcpStream {
        let Self { edge, host, key, id } = self;
        let mut stream = TcpStream::connect(edge).await.unwrap();
        let request = format!("{start}?{id} HTTP/1.1\r\nhost: {host}\r\nx-api-key: {key}\r\n{rest}");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    fn request(&self, method: Method, path: &str) -> TestRequest {
        TestRequest::with(method, &self.host, &format!("/{path}?{}", self.id), "")
            .header("x-api-key", self.key)
    }

    /// Returns the body and the trailers, or `None` if the response breaks off.
    async fn get(
        &self,
        path: &str,
        is_http2: bool,
        opened: oneshot::Sender<()>,
    ) -> Option<(Bytes, Option<HeaderMap>)> {
        let connection = if is_http2 {
            Connection::open_http2(self.edge).await
        } else {
            Connection::open(self.edge).await
        };
        let mut connection = connection.unwrap();
        let response = connection.start(self.request(Method::GET, path).request()).await.unwrap();
        assert_eq!(response.status(), 200, "{}", self.id);
        drop(opened);
        let collected = response.into_body().collect().await;
        if is_http2 {
            let next = connection.ask(&TestRequest::get("unknown.example", "/")).await;
            assert_eq!(next.expect("the connection outlives its stream").status, 404);
        }
        let collected = collected.ok()?;
        let trailers = collected.trailers().cloned();
        Some((collected.to_bytes(), trailers))
    }

    async fn websocket(&self, path: &str, opened: oneshot::Sender<()>) -> String {
        let mut request = format!("ws://{}/{path}?{}", self.host, self.id).into_client_request().unwrap();
        request.headers_mut().insert("x-api-key", self.key.parse().unwrap());
        let (mut socket, _) =
            client_async(request, TcpStream::connect(self.edge).await.unwrap()).await.unwrap();
        drop(opened);
        let ending = until_close(&mut socket).await;
        // This answers the Close frame, and waits for the end of the connection.
        until_close(&mut socket).await;
        ending
    }

    async fn websocket_over_http2(&self, opened: oneshot::Sender<()>) -> String {
        let mut connection = Connection::open_http2(self.edge).await.unwrap();
        // Extended CONNECT requires a setting of the server, which arrives before the first response.
        connection.ask(&TestRequest::get("unknown.example", "/")).await.unwrap();
        let mut request =
            self.request(Method::CONNECT, "idle").header("sec-websocket-version", "13").request();
        request.extensions_mut().insert(Protocol::from_static("websocket"));
        let stream = hyper::upgrade::on(connection.start(request).await.unwrap()).await.unwrap();
        let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(stream), Role::Client, None).await;
        drop(opened);
        let ending = until_close(&mut socket).await;
        until_close(&mut socket).await;
        ending
    }
}

fn describe(is_complete: bool) -> String {
    if is_complete { "complete" } else { "broken off" }.to_owned()
}
