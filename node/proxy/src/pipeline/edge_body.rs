//! What a client sends after the head of its request: a body, or the data of an upgraded connection.

use std::rc::Rc;
use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_http::headers;
use http::StatusCode;
use http_body::Body;
use tokio::time::{Instant, timeout_at};

use super::parse::{RequestFacts, Upgrade};
use crate::body::{self, RequestBody, UpgradeInput};
use crate::ingress::Upload;
use crate::message::Response;
use crate::response_body::ResponseBody;

#[derive(Default)]
pub(super) struct EdgeBody {
    /// What is sent to a backend or a peer.
    pub(super) stream: RequestBody,
    /// The destination of the client's data if the connection is upgraded.
    pub(super) upgrade_input: Option<UpgradeInput>,
}

impl EdgeBody {
    /// `timeout` is the maximum pause between two chunks.
    #[inline]
    pub(super) fn new(upload: Upload, facts: &RequestFacts, timeout: Duration) -> Self {
        if facts.upgrade.is_some() && upload.is_end_stream() {
            let (input, body) = body::upgrade();
            Self { stream: RequestBody::upgrade(body), upgrade_input: Some(input) }
        } else {
            let is_idempotent = facts.request.method.is_idempotent();
            Self { stream: RequestBody::client(upload, timeout, is_idempotent), upgrade_input: None }
        }
    }

    /// Limits the length of the body. Fails if it is already known to be longer.
    pub(super) fn limit(&self, bytes_max: Option<u64>) -> Result<(), Reason> {
        let Some(bytes_max) = bytes_max else { return Ok(()) };
        if self.stream.length().is_some_and(|bytes| bytes > bytes_max) {
            return Err(Reason::BodyTooLarge);
        }
        self.stream.limit(bytes_max);
        Ok(())
    }

    /// Moves the body into the request, so that what follows belongs to the new protocol (RFC 9110, section 7.8). With a
    /// long body or trailers, the upgrade is ignored.
    pub(super) async fn read_before_upgrade(
        &mut self,
        facts: &mut RequestFacts,
        deadline: Option<Instant>,
    ) -> Result<(), Reason> {
        if self.stream.length().is_none_or(|bytes| bytes <= UPGRADE_BODY_BYTES_MAX as u64) {
            let reading = self.stream.read_ahead(UPGRADE_BODY_BYTES_MAX);
            match deadline {
                Some(deadline) => {
                    timeout_at(deadline, reading).await.map_err(|_| Reason::DeadlineExceeded)??;
                }
                None => reading.await?,
            }
        }
        let request = Rc::make_mut(&mut facts.request);
        if let Some(whole) = self.stream.take_whole() {
            let (input, rest) = body::upgrade();
            request.upgrade_body = whole;
            self.upgrade_input = Some(input);
            self.stream = self.stream.continued_by(rest);
        } else {
            request.ignore_upgrade();
            facts.upgrade = None;
        }
        Ok(())
    }

    /// Checks the response to a request for an upgrade, and connects the client's data to an upgraded backend.
    #[inline]
    pub(super) fn complete_upgrade(
        &mut self,
        upgrade: Option<&Upgrade>,
        response: &mut Response<ResponseBody>,
    ) -> Result<(), Reason> {
        let is_upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let is_valid = match upgrade {
            // An HTTP/2 client does not receive `sec-websocket-accept`, so the backend's value is
            // verified here.
            Some(Upgrade::Connect { key: Some(key) }) if is_upgraded => {
                headers::is_websocket_accepted(response.headers(), key)
            }
            // The client would interpret a success as a completed upgrade.
            Some(Upgrade::Connect { .. }) => is_upgraded || !response.status().is_success(),
            _ => true,
        };
        if !is_valid {
            return Err(Reason::BackendFailed);
        }
        if is_upgraded && let Some(input) = self.upgrade_input.take() {
            response.body_mut().set_input(input);
        }
        Ok(())
    }
}

const UPGRADE_BODY_BYTES_MAX: usize = 256 * 1024;
