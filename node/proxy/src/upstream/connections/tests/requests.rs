//! Tests which headers an HTTP/1.1 backend receives with a request.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// Sends a request and returns its header lines as the backend receives them, sorted and without `host` and
/// the mark of the gateway.
async fn head<B>(request: Request<B>) -> Vec<String>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let net = Arc::new(MemoryNet::default());
    let (address, mut incoming) = net.listen_in_memory();
    let reading = async {
        let mut stream = incoming.recv().await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        (String::from_utf8(head).unwrap(), stream)
    };
    let connections = Connections::new(&net.world(), links());
    let backends = [address];
    let pool = pool();
    let (response, (head, _stream)) = tokio::join!(send(&connections, &backends, &pool, 0, request), reading);
    assert!(response.is_ok());
    let mut lines: Vec<_> = head.trim_end().lines().skip(1).map(str::to_owned).collect();
    assert_eq!(lines.pop().unwrap(), "x-graticule-gateway: 1");
    lines.retain(|line| !line.starts_with("host"));
    lines.sort_unstable();
    lines
}

fn request<B>(method: &str, headers: &[(&str, &str)], body: B) -> Request<B> {
    let request = Request::builder().method(method).uri("/").header("host", "test");
    headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(body).unwrap()
}

/// Returns a body of unknown length with these chunks, as a client sends it over HTTP/2 or with
/// `chunked`.
fn chunks(chunks: &'static [&str]) -> impl Body<Data = Bytes, Error = io::Error> + Send + 'static {
    let (sender, body) = channel();
    task::spawn_detached("client", async move {
        for chunk in chunks {
            sender.send(Ok(Frame::data(Bytes::from_static(chunk.as_bytes())))).await.unwrap();
        }
    });
    body
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn empty_request_has_content_length_if_method_usually_has_content() {
    for method in ["POST", "PUT", "PATCH", "PROPFIND"] {
        assert_eq!(head(request(method, &[], Empty::new())).await, ["content-length: 0"], "{method}");
        let declared = [("content-length", "0")];
        assert_eq!(head(request(method, &declared, Empty::new())).await, ["content-length: 0"], "{method}");
    }
    for method in ["GET", "HEAD", "DELETE", "OPTIONS", "TRACE"] {
        assert_eq!(head(request(method, &[], Empty::new())).await, [""; 0], "{method}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn empty_body_of_unknown_length_is_sent_as_no_body() {
    for method in ["GET", "HEAD", "DELETE", "OPTIONS"] {
        assert_eq!(head(request(method, &[], chunks(&[]))).await, [""; 0], "{method}");
        assert_eq!(
            head(request(method, &[], chunks(&["a"]))).await,
            ["transfer-encoding: chunked"],
            "{method}"
        );
    }
    let ended = graticule_node_state::testing::frames(vec![]);
    assert_eq!(head(request("POST", &[], ended)).await, ["content-length: 0"]);
    // The body may begin after the response.
    let (_sender, body) = channel();
    assert_eq!(head(request("POST", &[], body)).await, ["transfer-encoding: chunked"]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn connection_header_lists_connection_options() {
    let te = ("te", "trailers");
    assert_eq!(head(request("GET", &[te], Empty::new())).await, ["connection: te", "te: trailers"]);
    let credentials = ("authorization", "Negotiate x");
    let lines = head(request("GET", &[te, credentials], Empty::new())).await;
    assert_eq!(lines, ["authorization: Negotiate x", "connection: close, te", "te: trailers"]);
    let upgrade = [te, ("upgrade", "echo"), ("connection", "upgrade")];
    let (_input, body) = crate::body::upgrade();
    let lines = head(request("GET", &upgrade, body)).await;
    assert_eq!(lines, ["connection: upgrade, te", "te: trailers", "upgrade: echo"]);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn tiny_chunks_are_joined_before_they_reach_backend() {
    for pool in [pool(), pool_of_http2()] {
        let net = Arc::new(MemoryNet::default());
        let answer = async |request: Request<hyper::body::Incoming>| {
            let mut body = request.into_body();
            let mut frames = 0_usize;
            let mut bytes = 0;
            while let Some(frame) = body.frame().await {
                frames += 1;
                bytes += frame.unwrap().into_data().unwrap().len();
            }
            Response::new(full(format!("{bytes} {}", frames < 10)))
        };
        let backend = match pool.protocol {
            Protocol::Http1 => Backend::in_memory(&net, answer),
            Protocol::Http2 => {
                let server = graticule_node_state::testing::Http2::new(
                    graticule_node_runtime::executor::LocalExecutor,
                );
                Backend::of_http2(&net, server, answer)
            }
        };
        let connections = Connections::new(&net.world(), links());
        let chunks = (0..10_001).map(|_| Ok(Frame::data(Bytes::from_static(b"x"))));
        let body = graticule_node_state::testing::frames(chunks.collect());
        let response = send(&connections, &[backend.address], &pool, 0, post(body)).await.unwrap();
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "10001 true");
    }
}
