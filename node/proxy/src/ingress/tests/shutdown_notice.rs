//! Half-closed clients, responses before the end of an upload, and empty lines between requests.

use http::StatusCode;

use super::*;

/// Returns a handler that responds after `pause` without reading the body.
pub(super) fn respond_after(pause: Duration, status: StatusCode) -> Rc<impl Handler> {
    Rc::new(HandlerFn(move |request| async move {
        tokio::time::sleep(pause).await;
        drop(request);
        let mut response = Response::new(ResponseBody::own(Bytes::from_static(b"done")));
        *response.status_mut() = status;
        response
    }))
}

pub(super) fn limits_with_long_timeouts() -> IngressLimits {
    limits_with(|limits| {
        limits.connections_max = 100;
        limits.idle_timeout = Duration::from_secs(20);
        limits.header_timeout = Duration::from_millis(200);
        limits.sniff_timeout = Duration::from_secs(20);
    })
}

/// Sends `request`, closes the sending side, and returns everything that the server sends.
async fn half_close_after(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[test]
fn half_closed_client_gets_response() {
    run(async {
        // During the second pause, the client is probed with the beginning of the status line.
        for pause in [0, 1_500] {
            let (address, _running) = serve(
                &respond_after(Duration::from_millis(pause), StatusCode::OK),
                limits_with_long_timeouts(),
                &[],
            );
            let requests = [
                format!("{GET}\r\n"),
                format!("{GET}connection: close\r\n\r\n"),
                "GET / HTTP/1.0\r\n\r\n".to_owned(),
                "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 3\r\n\r\nabc".to_owned(),
                "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
                    .to_owned(),
            ];
            let responses = requests.iter().map(|request| half_close_after(address, request));
            for (request, response) in requests.iter().zip(join_all(responses).await) {
                let version = if request.contains("HTTP/1.0") { "HTTP/1.0" } else { "HTTP/1.1" };
                assert!(response.starts_with(&format!("{version} 200 OK\r\n")), "{request}: {response:?}");
                assert!(response.ends_with("\r\n\r\ndone"), "{request}: {response:?}");
            }
            let pipelined = half_close_after(address, &format!("{GET}\r\n{GET}\r\n")).await;
            assert_eq!(pipelined.matches("HTTP/1.1 200 OK\r\n").count(), 2, "{pipelined:?}");
        }
    });
}

/// Runs the futures concurrently and returns their outputs in order.
async fn join_all(futures: impl Iterator<Item = impl Future<Output = String>>) -> Vec<String> {
    let mut futures: Vec<_> = futures.map(|future| (Box::pin(future), None)).collect();
    poll_fn(|cx| {
        for (future, done) in futures.iter_mut().filter(|(_, done)| done.is_none()) {
            if let Poll::Ready(text) = future.as_mut().poll(cx) {
                *done = Some(text);
            }
        }
        if futures.iter().all(|(_, done)| done.is_some()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    futures.into_iter().filter_map(|(_, done)| done).collect()
}

#[test]
fn client_disconnect_cancels_pending_request() {
    run(async {
        let in_flight = Rc::new(Cell::new(0));
        let count = Rc::clone(&in_flight);
        let handler = Rc::new(HandlerFn(move |_| {
            let in_flight = UnderWay::begin(&count);
            async move {
                let _in_flight = in_flight;
                std::future::pending().await
            }
        }));
        let (address, running) = serve(&handler, limits_with_long_timeouts(), &[]);
        for request in
            [GET.to_owned() + "\r\n", "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n".to_owned()]
        {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            eventually("the handler gets the request", || in_flight.get() == 1).await;
            drop(stream);
            eventually("the request is cancelled", || in_flight.get() == 0).await;
        }
        eventually("the connection is closed", || running.open.count() == 1).await;
    });
}

/// Sends `head`, and `body` a little later, and returns the response. After a short body, also checks
/// that the connection serves another request unless the response says that it closes.
async fn upload(address: SocketAddr, head: &str, body: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(30)).await;
    for piece in body.chunks(1 << 20) {
        stream.write_all(piece).await.expect("the connection is not reset");
    }
    let mut response = String::new();
    if body.len() > 1_000 {
        stream.read_to_string(&mut response).await.expect("the response can be read");
        return response;
    }
    response = answer(&mut stream, "done").await;
    if !response.contains("connection: close") {
        stream.write_all(format!("{GET}connection: close\r\n\r\n").as_bytes()).await.unwrap();
        let mut next = String::new();
        stream.read_to_string(&mut next).await.unwrap();
        assert!(next.starts_with("HTTP/1.1 401"), "the connection serves another request: {next:?}");
    }
    response
}

#[test]
fn early_response_to_short_upload_keeps_connection_open() {
    run(async {
        let (address, _running) =
            serve(&respond_after(Duration::ZERO, StatusCode::UNAUTHORIZED), limits_with_long_timeouts(), &[]);
        // A discarded body is not parsed as an empty line or as a request.
        for body in ["body", "\r\n\r\n", "GET / HTTP/1.1\r\n\r\n"] {
            let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
            let response = upload(address, &head, body.as_bytes()).await;
            assert!(response.starts_with("HTTP/1.1 401"), "{response}");
            assert!(!response.contains("connection: close"), "{response}");
        }
    });
}

#[test]
fn early_response_to_long_upload_announces_close() {
    run(async {
        let (address, _running) = serve(
            &respond_after(Duration::ZERO, StatusCode::PAYLOAD_TOO_LARGE),
            limits_with_long_timeouts(),
            &[],
        );
        let long = vec![b'x'; 30 << 20];
        let length = format!("content-length: {}\r\n", long.len());
        let cases: [(&str, &[u8]); 4] = [
            (&length, &long),
            // The length of a chunked body is unknown.
            ("transfer-encoding: chunked\r\n", b"4\r\nbody\r\n0\r\n\r\n"),
            // A client that has not received 100 Continue may omit the body.
            ("content-length: 4\r\nexpect: 100-continue\r\n", b""),
            ("content-length: 4\r\nexpect: 100-continue\r\n", b"body"),
        ];
        for (header, body) in cases {
            let response =
                upload(address, &format!("POST / HTTP/1.1\r\nhost: a\r\n{header}\r\n"), body).await;
            assert!(response.starts_with("HTTP/1.1 413"), "{header}: {response}");
            assert!(response.contains("\r\nconnection: close\r\n"), "{header}: {response}");
            assert!(response.ends_with("done"), "{header}: {response}");
        }
    });
}

#[test]
fn empty_lines_between_requests_are_ignored() {
    run(async {
        let (address, _handler, _running) = start(limits_with_long_timeouts());
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi";
        for lines in ["", "\r\n", "\n", "\r\n\r\n\n\r\n", "\r"] {
            stream.write_all(lines.as_bytes()).await.unwrap();
            // Longer than the timeout for a request head.
            tokio::time::sleep(Duration::from_millis(500)).await;
            let line_end = if lines == "\r" { "\n" } else { "" };
            stream.write_all(format!("{line_end}{request}").as_bytes()).await.unwrap();
            let response = answer(&mut stream, "Ok(2)").await;
            assert!(response.starts_with("HTTP/1.1 200"), "{lines:?}: {response}");
        }
        // The first byte of a head after empty lines starts the timeout for the head.
        stream.write_all(b"\r\nGET").await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 408"), "{response}");
    });
}
