//! Headers that HTTP/1.1 backends receive, and requests that move data in only one direction, with and
//! without a tunnel.

use std::io;

use graticule_node_state::testing::channel;

use super::*;

/// Starts a node that reaches the backend directly, and an edge that reaches it through a tunnel.
async fn direct_and_relayed(backend: SocketAddr) -> Fleet {
    let acme = acme(&["DE"], &[("eu", backend)]);
    Fleet::new(acme.clone(), acme).await
}

#[test]
fn empty_post_has_content_length_and_te_is_listed_in_connection() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let fleet = direct_and_relayed(backend.address).await;
        for site in [&fleet.node, &fleet.edge] {
            let response = site.ask("POST", "/", "te: trailers\r\n").await;
            for line in ["content-length: 0", "te: trailers", "connection: te"] {
                assert!(body(&response).contains(&format!("{line}\n")), "{line} in {response}");
            }
            let response = site.get("/", "transfer-encoding: chunked\r\n\r\n0\r\n\r\n").await;
            assert!(!body(&response).contains("transfer-encoding"), "{response}");
        }
    });
}

#[test]
fn ntlm_authentication_is_refused() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let fleet = direct_and_relayed(backend.address).await;
        for site in [&fleet.node, &fleet.edge] {
            let response = site.get("/", "authorization: NTLM TlRMTVNTUAABAAAAB4IIogAAAAA=\r\n").await;
            assert_refused(&response, Reason::NtlmNotSupported);
            let response = site.get("/", "authorization: Negotiate YIIGhgYGKwYBBQUC\r\n").await;
            assert!(body(&response).contains("authorization: Negotiate YIIGhgYGKwYBBQUC\n"), "{response}");
        }
        assert_eq!(backend.seen.requests.get(), 2);
    });
}

/// Sends data four times per body timeout, for twice that timeout, and then echoes the request body.
async fn tick_then_echo(request: Request<Incoming>) -> Response<AnyBody> {
    let (sender, body) = channel();
    let send = async move |data: Bytes| sender.send(Ok(Frame::data(data))).await.map_err(io::Error::other);
    task::spawn_detached("speaking", async move {
        for _ in 0..8 {
            tokio::time::sleep(BODY_TIMEOUT / 4).await;
            send(Bytes::from("tick ")).await.unwrap();
        }
        let received = request.into_body().collect().await.map(http_body_util::Collected::to_bytes);
        send(received.unwrap_or_else(|_| Bytes::from("nothing"))).await.unwrap();
    });
    Response::new(body.map_err(Into::into).boxed_unsync())
}

#[test]
fn idle_upload_does_not_time_out_while_response_makes_progress() {
    run(async {
        let backend = Backend::on_loopback(tick_then_echo).await;
        let fleet = direct_and_relayed(backend.address).await;
        for site in [&fleet.node, &fleet.edge] {
            let mut client = tokio::net::TcpStream::connect(site.address).await.unwrap();
            let head =
                "POST / HTTP/1.1\r\nhost: acme.example\r\nconnection: close\r\ncontent-length: 10\r\n\r\n";
            client.write_all(format!("{head}hello").as_bytes()).await.unwrap();
            let mut response = Vec::new();
            while String::from_utf8_lossy(&response).matches("tick").count() < 8 {
                assert_ne!(client.read_buf(&mut response).await.unwrap(), 0, "the connection closed early");
            }
            client.write_all(b"world").await.unwrap();
            client.read_to_end(&mut response).await.unwrap();
            let response = String::from_utf8(response).unwrap();
            assert!(response.contains("helloworld"), "{response}");
        }
    });
}
