//! An HTTP/2 connection for several clients, which detects requests that the server has not processed.

use std::error::Error;
use std::net::SocketAddr;

use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{
    ANSWER_LIMIT, BackgroundExecutor, Outgoing, RequestError, TestRequest, TestResponse, connect,
    with_authority,
};

/// An open connection, which is closed on drop.
#[derive(Debug)]
pub struct Multiplexed {
    sender: http2::SendRequest<Outgoing>,
    driver: JoinHandle<()>,
}

/// The error of a request without a response.
#[derive(Debug)]
pub struct UnansweredRequest {
    /// The cause.
    pub broken: RequestError,
    /// Whether the server has certainly not processed the request (RFC 9113, section 8.7): it was never
    /// sent, the server refused its stream, or a `GOAWAY` frame excludes its stream.
    pub is_unprocessed: bool,
}

impl Multiplexed {
    /// Connects with HTTP/2 by prior knowledge.
    pub async fn open(edge: SocketAddr) -> Result<Self, RequestError> {
        let stream = TokioIo::new(connect(edge).await?);
        let (sender, connection) =
            http2::handshake(BackgroundExecutor, stream).await.map_err(RequestError::of)?;
        let driver = tokio::task::spawn_local(async move {
            // Pending requests return the error of the connection.
            let _ = connection.await;
        });
        Ok(Self { sender, driver })
    }

    /// Returns whether another request can be sent: the server has neither sent `GOAWAY` nor closed the
    /// connection.
    pub fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Sends a request and waits for the complete response.
    pub async fn ask(&self, ask: &TestRequest) -> Result<TestResponse, UnansweredRequest> {
        let mut sender = self.sender.clone();
        let answered = async {
            let sent = sender.try_send_request(with_authority(ask.request())).await;
            let response = sent.map_err(|mut error| {
                let never_left = error.take_message().is_some();
                let error = error.into_error();
                let is_unprocessed = never_left || is_unprocessed(&error);
                UnansweredRequest { broken: RequestError::of(error), is_unprocessed }
            })?;
            TestResponse::read(response)
                .await
                .map_err(|broken| UnansweredRequest { broken, is_unprocessed: false })
        };
        let late = |late| UnansweredRequest { broken: RequestError::of(late), is_unprocessed: false };
        timeout(ANSWER_LIMIT, answered).await.map_err(late)?
    }
}

impl Drop for Multiplexed {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Returns whether the server has certainly not processed a request. The library returns the `GOAWAY`
/// error only for streams after the last one that the frame names.
fn is_unprocessed(error: &hyper::Error) -> bool {
    let Some(error) = error.source().and_then(|source| source.downcast_ref::<h2::Error>()) else {
        return false;
    };
    let reason = error.reason();
    error.is_remote()
        && (error.is_go_away() && reason == Some(h2::Reason::NO_ERROR)
            || error.is_reset() && reason == Some(h2::Reason::REFUSED_STREAM))
}
