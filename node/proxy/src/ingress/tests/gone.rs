//! Tests of clients that disconnect while nothing reads their uploads.

use std::time::Duration;

use super::*;

/// Reads no request body, and never responds.
#[derive(Default)]
struct StalledHandler {
    in_flight: Rc<Cell<usize>>,
}

impl crate::ingress::ConnectionHandler for StalledHandler {}

impl Handler for StalledHandler {
    fn handle(
        self: Rc<Self>,
        request: Box<ClientRequest<Upload>>,
        _: &Client,
    ) -> impl Future<Output = Response<ResponseBody>> + use<> {
        let in_flight = UnderWay::begin(&self.in_flight);
        async move {
            let _held = (in_flight, request);
            std::future::pending().await
        }
    }

    fn refused(&self, _: &Client, _: Version, reason: Reason) {
        panic!("{reason:?}");
    }

    fn flooded(&self, flood: Flood) {
        panic!("{flood:?}");
    }

    fn rejected(&self, rejection: Rejection) {
        panic!("{rejection:?}");
    }
}

/// Sends a request and a part of its body.
async fn upload(address: SocketAddr, deaf: &StalledHandler) -> TcpStream {
    let before = deaf.in_flight.get();
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1000000000\r\n\r\n").await.unwrap();
    eventually("the handler gets the request", || deaf.in_flight.get() == before + 1).await;
    // More than the library reads ahead, and less than the kernel holds.
    stream.write_all(&vec![7; 128 * 1024]).await.unwrap();
    stream
}

#[test]
fn reset_cancels_request_with_blocked_upload() {
    run(async {
        let deaf = Rc::new(StalledHandler::default());
        let (address, running) = serve(&deaf, limits(), &[]);
        let gone = upload(address, &deaf).await;
        let _stays = upload(address, &deaf).await;
        // Closing then resets the connection, and discards data that was not delivered.
        gone.set_zero_linger().unwrap();
        drop(gone);
        eventually("the request is cancelled", || deaf.in_flight.get() == 1).await;
        eventually("the connection is closed", || running.open.count() == 2).await;
    });
}

#[test]
fn half_close_does_not_cancel_request_with_unread_upload() {
    run(async {
        let deaf = Rc::new(StalledHandler::default());
        let (address, _running) = serve(&deaf, limits(), &[]);
        let mut stream = upload(address, &deaf).await;
        stream.shutdown().await.unwrap();
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(deaf.in_flight.get(), 1);
    });
}
