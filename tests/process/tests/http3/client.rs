//! A minimal HTTP/3 client (RFC 9114 and 9204), which shares no framing code with the node.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use graticule_tests::Tls;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, Endpoint, RecvStream, SendStream};
use tokio::io::AsyncReadExt;

pub(super) struct Client {
    host: &'static str,
    connection: Connection,
    /// Closing it would be an error of the connection.
    _control_stream: SendStream,
}

/// A request whose head has been sent.
pub(super) struct RequestStream {
    send: SendStream,
    receive: RecvStream,
}

impl Client {
    pub(super) async fn connect(edge: SocketAddr, tls: Tls<'_>) -> Self {
        let host = tls.host;
        let config = QuicClientConfig::try_from(Tls { alpn: &["h3"], ..tls }.config()).unwrap();
        let endpoint = Endpoint::client((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let connection =
            endpoint.connect_with(ClientConfig::new(Arc::new(config)), edge, host).unwrap().await.unwrap();
        let mut control_stream = connection.open_uni().await.unwrap();
        control_stream.write_all(&[CONTROL_STREAM]).await.unwrap();
        write_frame(&mut control_stream, SETTINGS, &[]).await;
        Self { host, connection, _control_stream: control_stream }
    }

    /// Sends the head of a request, which backends record under `id`.
    pub(super) async fn begin(&self, method: &str, path: &str, id: &str) -> RequestStream {
        let fields = [
            (":method", method),
            (":scheme", "https"),
            (":authority", self.host),
            (":path", path),
            ("x-test-id", id),
        ];
        let mut section = vec![0, 0];
        for (name, value) in fields {
            // A literal name has three bits for its length, and a value has seven.
            assert!(name.len() < 127 && value.len() < 127);
            section.push(LITERAL_NAME | name.len().min(7) as u8);
            section.extend((name.len() as u8).checked_sub(7));
            section.extend(name.bytes().chain([value.len() as u8]).chain(value.bytes()));
        }
        let (mut send, receive) = self.connection.open_bi().await.unwrap();
        write_frame(&mut send, HEADERS, &section).await;
        RequestStream { send, receive }
    }

    /// Waits for GOAWAY. Returns the server's control stream, which must stay open.
    pub(super) async fn until_goaway(&self) -> RecvStream {
        let mut stream = self.connection.accept_uni().await.unwrap();
        assert_eq!(read_integer(&mut stream).await.unwrap(), u64::from(CONTROL_STREAM));
        while read_frame(&mut stream).await.unwrap().0 != GOAWAY {}
        stream
    }
}

impl RequestStream {
    pub(super) async fn write(&mut self, data: &[u8]) {
        write_frame(&mut self.send, DATA, data).await;
    }

    /// Ends the request, and returns the body of its response, which must have status 200.
    pub(super) async fn finish(mut self) -> Vec<u8> {
        self.send.finish().unwrap();
        let (kind, head) = read_frame(&mut self.receive).await.unwrap();
        assert!(kind == HEADERS && head.starts_with(&[0, 0, STATUS_200]), "{}", head.escape_ascii());
        let mut body = Vec::new();
        while let Some((kind, payload)) = read_frame(&mut self.receive).await {
            assert_eq!(kind, DATA);
            body.extend(payload);
        }
        body
    }
}

async fn write_frame(stream: &mut SendStream, kind: u64, payload: &[u8]) {
    // Any integer may have the longest form, which its two highest bits announce.
    let header = [kind, payload.len() as u64].map(|integer| (integer | (0b11 << 62)).to_be_bytes());
    stream.write_all(&[header.as_flattened(), payload].concat()).await.unwrap();
}

/// Returns the type and payload of a frame, or `None` at the end of the stream.
async fn read_frame(stream: &mut RecvStream) -> Option<(u64, Vec<u8>)> {
    let kind = match read_integer(stream).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return None,
        kind => kind.unwrap(),
    };
    let mut payload = vec![0; read_integer(stream).await.unwrap() as usize];
    stream.read_exact(&mut payload).await.unwrap();
    Some((kind, payload))
}

async fn read_integer(stream: &mut RecvStream) -> io::Result<u64> {
    let first = stream.read_u8().await?;
    let mut integer = u64::from(first & 0x3f);
    for _ in 1..(1 << (first >> 6)) {
        integer = (integer << 8) | u64::from(stream.read_u8().await?);
    }
    Ok(integer)
}

const CONTROL_STREAM: u8 = 0;
const DATA: u64 = 0;
const HEADERS: u64 = 1;
const SETTINGS: u64 = 4;
const GOAWAY: u64 = 7;
const LITERAL_NAME: u8 = 0x20;
/// Refers to line 25 of the static table.
const STATUS_200: u8 = 0xc0 + 25;
