//! A registry whose every response is written by the test.

use std::net::SocketAddr;

use graticule_tests::{raw_backend, read_head};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

pub(super) struct Registry {
    address: SocketAddr,
    connections: mpsc::Receiver<TcpStream>,
}

/// A request of a node. Its response ends when this is dropped.
pub(super) struct Query {
    pub(super) head: String,
    stream: TcpStream,
}

impl Registry {
    pub(super) async fn start() -> Self {
        let (sender, connections) = mpsc::channel(64);
        let address = raw_backend(move |stream| {
            sender.try_send(stream).unwrap();
            async {}
        })
        .await;
        Self { address, connections }
    }

    /// Returns the table for `node.toml`.
    pub(super) fn table(&self, kind: &str) -> String {
        format!("[discovery.{kind}]\nurl = 'http://{}/{kind}'\n", self.address)
    }

    /// Waits for the next request, whose head must contain `text`.
    pub(super) async fn expect(&mut self, text: &str) -> Query {
        let mut stream = self.connections.recv().await.unwrap();
        let head = read_head(&mut stream).await;
        assert!(head.contains(text), "expected `{text}` in {head}");
        Query { head, stream }
    }
}

impl Query {
    /// Begins the response. `status` may be followed by headers.
    pub(super) async fn respond(mut self, status: &str, body: impl std::fmt::Display) -> Self {
        self.send(format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}")).await;
        self
    }

    pub(super) async fn respond_with_index(self, index: u64, body: impl std::fmt::Display) {
        self.respond(&format!("200 OK\r\nx-consul-index: {index}"), body).await;
    }

    /// Sends a line. The node may have closed the connection, as it does above its limits.
    pub(super) async fn send(&mut self, line: impl std::fmt::Display) {
        let _ = self.stream.write_all(format!("{line}\n").as_bytes()).await;
    }
}

pub(super) fn consul_instances(addresses: &[SocketAddr]) -> Value {
    let entry = |at: &SocketAddr| json!({"Node": {"Address": at.ip()}, "Service": {"Address": "", "Port": at.port()}});
    addresses.iter().map(entry).collect()
}
