//! Tests which response heads are accepted.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// Starts a backend that responds to every request on a connection with these bytes.
fn saying(net: &MemoryNet, answer: impl AsRef<[u8]> + Clone + 'static) -> (SocketAddr, task::Task) {
    let (address, mut incoming) = net.listen_in_memory();
    let serving = task::spawn("backend", async move {
        while let Some(mut stream) = incoming.recv().await {
            let answer = answer.clone();
            task::spawn_detached("served", async move {
                let mut room = [0; 4_096];
                while let Ok(1..) = stream.read(&mut room).await {
                    stream.write_all(answer.as_ref()).await.unwrap();
                }
            });
        }
    });
    (address, serving)
}

async fn response_to(answer: impl AsRef<[u8]> + Clone + 'static) -> Result<Response<PooledBody>, Reason> {
    let net = Arc::new(MemoryNet::default());
    let (address, _serving) = saying(&net, answer);
    let connections = Connections::new(&net.world(), links());
    let response = send(&connections, &[address], &pool(), 0, post(full("?"))).await;
    response.map_err(|failure| failure.reason)
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn response_with_ambiguous_framing_is_refused() {
    for framing in [
        "content-length: 2\r\ntransfer-encoding: chunked",
        "transfer-encoding: chunked\r\ncontent-length: 3",
        "content-length: 0\r\ntransfer-encoding: chunked",
        "transfer-encoding: gzip, chunked",
        "transfer-encoding: chunked\r\ntransfer-encoding: chunked",
        "transfer-encoding: identity",
    ] {
        let answer = format!("HTTP/1.1 200 OK\r\n{framing}\r\n\r\n3\r\nabc\r\n0\r\n\r\n");
        assert_eq!(response_to(answer).await.unwrap_err(), Reason::BackendFailed, "{framing}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn response_with_unambiguous_framing_is_accepted() {
    for answer in [
        "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nabc",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
    ] {
        let response = response_to(answer).await.unwrap();
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "abc", "{answer}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn response_may_have_up_to_250_headers() {
    for (headers, passes) in [(100, true), (101, true), (250, true), (251, false)] {
        let lines = (1..headers).map(|at| format!("x-{at}: 1\r\n")).collect::<Vec<_>>().concat();
        let answer = format!("HTTP/1.1 200 OK\r\n{lines}content-length: 2\r\n\r\nok");
        match response_to(answer).await {
            Ok(response) => {
                assert_eq!((response.headers().len(), passes), (headers, true));
                assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "ok");
            }
            Err(reason) => assert_eq!((reason, passes), (Reason::BackendFailed, false)),
        }
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn response_with_many_headers_may_arrive_in_pieces_and_without_body() {
    let net = Arc::new(MemoryNet::default());
    let (address, mut incoming) = net.listen_in_memory();
    let _serving = task::spawn("backend", async move {
        while let Some(mut stream) = incoming.recv().await {
            assert_ne!(stream.read(&mut [0; 4_096]).await.unwrap(), 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\n").await.unwrap();
            for _ in 0..150 {
                tokio::time::sleep(Duration::from_millis(1)).await;
                stream.write_all(b"set-cookie: a=b\r\n").await.unwrap();
            }
            stream.write_all(b"content-length: 1000\r\n\r\n").await.unwrap();
        }
    });
    let connections = Connections::new(&net.world(), links());
    for _ in 0..2 {
        let mut request = get();
        *request.method_mut() = Method::HEAD;
        let response = send(&connections, &[address], &pool(), 0, request).await.unwrap();
        assert_eq!(response.headers().get_all("set-cookie").iter().count(), 150);
        assert!(response.into_body().is_end_stream());
    }
    assert_eq!(net.attempts.lock().unwrap().len(), 2, "no request is sent twice");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn whitespace_around_header_names_and_values_is_removed() {
    let answer =
        "HTTP/1.1 200 OK\r\nContent-Type : a/b\r\nX-Folded: one\r\n  two\r\nContent-Length \t: 2\r\n\r\nok";
    let response = response_to(answer).await.unwrap();
    assert_eq!(response.headers()["content-type"], "a/b");
    let folded = response.headers()["x-folded"].to_str().unwrap();
    assert_eq!(folded.split_whitespace().collect::<Vec<_>>(), ["one", "two"]);
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "ok");
}
