//! Backends and a provider whose responses never end, and which note how each of their connections has ended.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use graticule_tests::{raw_backend, read_head};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

#[derive(Clone)]
pub(super) struct Backends {
    pub(super) http1: SocketAddr,
    pub(super) grpc: SocketAddr,
    seen: Seen,
}

/// The requests by their query, each with its ending once it has one.
type Seen = Rc<RefCell<BTreeMap<String, Option<String>>>>;

impl Backends {
    pub(super) async fn start() -> Self {
        let seen = Seen::default();
        let (for_http1, for_grpc) = (Rc::clone(&seen), Rc::clone(&seen));
        Self {
            http1: raw_backend(move |stream| serve_http1(stream, Rc::clone(&for_http1))).await,
            grpc: raw_backend(move |stream| serve_grpc(stream, Rc::clone(&for_grpc))).await,
            seen,
        }
    }

    pub(super) fn has_received(&self, id: &str) -> bool {
        self.seen.borrow().contains_key(id)
    }

    pub(super) fn ending(&self, id: &str) -> Option<String> {
        self.seen.borrow().get(id)?.clone()
    }
}

async fn serve_http1(mut stream: TcpStream, seen: Seen) {
    // Health checks send nothing.
    if !matches!(stream.peek(&mut [0]).await, Ok(1)) {
        return;
    }
    let head = read_head(&mut stream).await;
    let target = head.split(' ').nth(1).unwrap();
    let (path, id) = target.split_once('?').unwrap_or((target, ""));
    seen.borrow_mut().insert(id.to_owned(), None);
    let ending = if let Some(key) = head.lines().find_map(|line| line.strip_prefix("sec-websocket-key: ")) {
        serve_websocket(stream, key, path == "/busy").await
    } else {
        let (mut reader, mut writer) = stream.split();
        let mut sink = tokio::io::sink();
        // Either fails when the gateway closes the connection.
        tokio::select! {
            _ = tokio::io::copy(&mut reader, &mut sink) => {}
            _ = respond(path, &mut writer) => {}
        }
        "closed".to_owned()
    };
    seen.borrow_mut().insert(id.to_owned(), Some(ending));
}

async fn respond(path: &str, stream: &mut (impl AsyncWriteExt + Unpin)) -> io::Result<()> {
    const EVENTS: &str = "200 OK\r\ncontent-type: text/event-stream\r\nconnection: close";
    const CHUNK: &str = "data: {\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{\"content\":\"a\"}}]}\n\n";
    let large = "x".repeat(256 << 10);
    let (head, pieces): (_, &[&str]) = match path {
        "/waiting" => return std::future::pending().await,
        "/upgrade" => ("101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: other", &[]),
        "/events" => (EVENTS, &["data: fir", "st\ndata: second\n\ndata: o", "ne\n\n"]),
        "/v1/chat/completions" => (EVENTS, &[CHUNK]),
        "/download" => ("200 OK\r\nconnection: close", &["x"]),
        "/unread" => ("200 OK\r\nconnection: close", &[&large]),
        "/cached" => ("200 OK\r\ncache-control: public, max-age=600\r\ncontent-length: 100000", &["x"]),
        _ => return stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await,
    };
    stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes()).await?;
    for piece in pieces.iter().cycle() {
        stream.write_all(piece.as_bytes()).await?;
        sleep(PAUSE).await;
    }
    std::future::pending().await
}

/// Returns the code and reason of the Close frame, which the library accepts only with a mask.
async fn serve_websocket(mut stream: TcpStream, key: &str, is_busy: bool) -> String {
    let accept = derive_accept_key(key.as_bytes());
    let head = format!(
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: {accept}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let (mut sender, mut receiver) =
        WebSocketStream::from_raw_socket(stream, Role::Server, None).await.split();
    let sending = async {
        while is_busy && sender.send(Message::binary(vec![0x88; 70_000])).await.is_ok() {
            sleep(PAUSE).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        ending = until_close(&mut receiver) => ending,
        ending = sending => ending,
    }
}

/// Reads the messages of a WebSocket, and describes its end.
pub(super) async fn until_close<E: std::fmt::Debug>(
    socket: &mut (impl StreamExt<Item = Result<Message, E>> + Unpin),
) -> String {
    loop {
        match socket.next().await {
            Some(Ok(Message::Close(Some(frame)))) => return format!("{} {}", frame.code, frame.reason),
            Some(Ok(_)) => {}
            other => return format!("{other:?}"),
        }
    }
}

async fn serve_grpc(stream: TcpStream, seen: Seen) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    while let Some(Ok((request, mut responder))) = connection.accept().await {
        let id = request.uri().query().unwrap().to_owned();
        let seen = Rc::clone(&seen);
        seen.borrow_mut().insert(id.clone(), None);
        tokio::task::spawn_local(async move {
            let head = http::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
            let mut body = responder.send_response(head, false).unwrap();
            for piece in [&b"\0\0\0"[..], b"\0\x02h", b"i"].into_iter().cycle() {
                if body.send_data(Bytes::from_static(piece), false).is_err() {
                    break;
                }
                sleep(PAUSE).await;
            }
            seen.borrow_mut().insert(id, Some("closed".to_owned()));
        });
    }
}

const PAUSE: Duration = Duration::from_millis(100);
