//! The response side of one HTTP/2 stream.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use graticule_node_http::headers::Headers;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{HeaderMap, Response, StatusCode};

/// Sends the responses to one request: any number of informational responses, then the final one. Clones
/// share the same stream.
#[derive(Debug, Clone)]
pub struct Responder(Rc<RefCell<Option<SendResponse<Bytes>>>>);

impl Responder {
    pub(super) fn new(response: SendResponse<Bytes>) -> Self {
        Self(Rc::new(RefCell::new(Some(response))))
    }

    /// Sends an informational response, unless the final response has already started.
    pub(super) fn send_informational(&self, status: StatusCode, headers: &Headers) {
        let mut sender = self.0.borrow_mut();
        let Some(sender) = &mut *sender else { return };
        let mut response = Response::new(());
        *response.status_mut() = status;
        *response.headers_mut() = HeaderMap::from(headers);
        // A closed stream is reported to the task that waits for the final response.
        if let Err(error) = sender.send_informational(response) {
            tracing::debug!(%error, "could not send an informational response");
        }
    }

    /// Completes when the client resets the stream or disconnects.
    pub(super) async fn reset(&self) {
        poll_fn(|cx| match &mut *self.0.borrow_mut() {
            Some(sender) => sender.poll_reset(cx).map(drop),
            None => Poll::Pending,
        })
        .await;
    }

    /// Sends the head of the final response. `end_of_stream` means that no body follows. Fails if the
    /// stream is closed or the final response has already started.
    pub(super) fn send(
        &self,
        head: Response<()>,
        end_of_stream: bool,
    ) -> Result<SendStream<Bytes>, h2::Error> {
        let sender = self.0.borrow_mut().take();
        let mut sender = sender.ok_or_else(|| h2::Error::from(Reason::INTERNAL_ERROR))?;
        sender.send_response(head, end_of_stream).inspect_err(|_| sender.send_reset(Reason::INTERNAL_ERROR))
    }
}
