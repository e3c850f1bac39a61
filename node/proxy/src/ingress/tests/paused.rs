//! Tests of responses that pause, because their source is silent or their client does not read.

use std::io;
use std::time::Duration;

use graticule_node_state::testing::channel;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use super::*;

type Source = Sender<Result<Frame<Bytes>, io::Error>>;

/// Starts an ingress for one request, and returns the source of the response's body. It is closed when the request
/// has ended. `body_timeout` is 1 s.
fn streaming() -> (SocketAddr, Source, Running) {
    streaming_with(Duration::from_secs(1))
}

fn streaming_with(body_timeout: Duration) -> (SocketAddr, Source, Running) {
    let (source, body) = channel();
    let body = Cell::new(Some(body));
    let respond = move |request: Box<ClientRequest<Upload>>| {
        task::spawn_detached("upload", async move { drop(request.body.collect().await) });
        std::future::ready(Response::new(ResponseBody::test(body.take().unwrap())))
    };
    let limits = limits_with(|limits| {
        (limits.body_timeout, limits.idle_timeout) = (body_timeout, Duration::from_mins(1));
        (limits.sniff_timeout, limits.header_timeout) = (Duration::from_mins(1), Duration::from_mins(1));
    });
    let (address, running) = serve(&Rc::new(HandlerFn(respond)), limits, &[]);
    (address, source, running)
}

async fn send(source: &Source, data: impl Into<Bytes>) {
    source.send(Ok(Frame::data(data.into()))).await.unwrap();
}

/// Sends a request, and reads the first chunk of the response.
async fn subscribe(address: SocketAddr, source: &Source) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
    send(source, "first").await;
    let mut response = Vec::new();
    while !response.ends_with(b"first\r\n") {
        assert_ne!(stream.read_buf(&mut response).await.unwrap(), 0);
    }
    stream
}

#[test]
fn silent_response_ends_after_its_client_has_closed_the_connection() {
    run(async {
        for stay in [Duration::ZERO, Duration::from_millis(300)] {
            let (address, source, _running) = streaming_with(Duration::from_hours(1));
            let stream = subscribe(address, &source).await;
            sleep(stay).await;
            drop(stream);
            eventually("the request is cancelled", || source.is_closed()).await;
        }
    });
}

#[test]
fn silent_response_ends_after_a_half_close_long_after_the_request() {
    run(async {
        let (address, source, _running) = streaming_with(Duration::from_hours(1));
        let mut stream = subscribe(address, &source).await;
        sleep(Duration::from_millis(300)).await;
        stream.shutdown().await.unwrap();
        eventually("the request is cancelled", || source.is_closed()).await;
    });
}

#[test]
fn client_that_leaves_after_an_upload_that_outlasted_the_head_is_noticed() {
    run(async {
        let (address, source, _running) = streaming_with(Duration::from_hours(1));
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n").await.unwrap();
        assert_ne!(stream.read(&mut [0; 1_024]).await.unwrap(), 0);
        sleep(Duration::from_millis(300)).await;
        stream.write_all(b"0\r\n\r\n").await.unwrap();
        sleep(Duration::from_millis(500)).await;
        drop(stream);
        eventually("the request is cancelled", || source.is_closed()).await;
    });
}

#[test]
fn client_that_half_closes_with_its_request_gets_a_response_with_a_long_pause() {
    run(async {
        let (address, source, _running) = streaming_with(Duration::from_hours(1));
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("{GET}\r\n").as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        send(&source, "late").await;
        drop(source);
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("4\r\nlate\r\n0\r\n\r\n"), "{response}");
    });
}

#[test]
fn silent_response_continues_while_its_client_is_connected() {
    run(async {
        let (address, source, _running) = streaming();
        let _stream = subscribe(address, &source).await;
        sleep(Duration::from_millis(1_500)).await;
        assert!(!source.is_closed());
    });
}

#[test]
fn half_closed_client_gets_a_long_response_with_short_pauses() {
    run(async {
        let (address, source, _running) = streaming();
        let mut stream = subscribe(address, &source).await;
        stream.shutdown().await.unwrap();
        for _ in 0..15 {
            sleep(Duration::from_millis(100)).await;
            send(&source, "x").await;
        }
        drop(source);
        let mut rest = String::new();
        stream.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "1\r\nx\r\n".repeat(15) + "0\r\n\r\n");
    });
}

/// Sends a request over HTTP/2 that gets more than the client's window of 64 KiB, and returns both of its streams.
async fn fill_window(address: SocketAddr, source: &Source) -> (h2::SendStream<Bytes>, h2::RecvStream) {
    let (client, connection) =
        h2::client::handshake(TcpStream::connect(address).await.unwrap()).await.unwrap();
    task::spawn_detached("client", async move { drop(connection.await) });
    let request = http::Request::post("http://a.example/").body(()).unwrap();
    let (response, upload) = client.ready().await.unwrap().send_request(request, false).unwrap();
    for _ in 0..2 {
        send(source, vec![0; 100_000]).await;
    }
    (upload, response.await.unwrap().into_body())
}

#[test]
fn stream_is_reset_if_its_client_withholds_credit() {
    run(async {
        let (address, source, _running) = streaming();
        let (mut upload, _unread) = fill_window(address, &source).await;
        eventually("the request is cancelled", || source.is_closed()).await;
        assert_eq!(std::future::poll_fn(|cx| upload.poll_reset(cx)).await.unwrap(), h2::Reason::CANCEL);
    });
}

#[test]
fn stream_stays_open_while_its_client_uploads() {
    run(async {
        let (address, source, _running) = streaming();
        let (mut upload, _unread) = fill_window(address, &source).await;
        for _ in 0..25 {
            upload.send_data(Bytes::from_static(&[0; 1_000]), false).unwrap();
            sleep(Duration::from_millis(100)).await;
        }
        assert!(!source.is_closed());
    });
}
