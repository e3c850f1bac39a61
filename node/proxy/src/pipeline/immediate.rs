//! Responses to requests that end before they are routed.

use std::future::Future;
use std::pin::Pin;

use graticule_node_base::Reason;
use graticule_node_base::outcome::Protocol;

use super::responses::{self, ErrorFormat};
use crate::gateway::Gateway;
use crate::ingress::Upload;
use crate::message::{ClientRequest, Response};
use crate::response_body::ResponseBody;

/// A response that is being prepared. Boxed, because it has more than a thousand bytes and would be
/// moved several times.
pub(super) type FutureResponse = Pin<Box<dyn Future<Output = Response<ResponseBody>>>>;

pub(super) fn refuse_overloaded(gateway: &Gateway, request: &ClientRequest<Upload>) -> FutureResponse {
    gateway.recorder.record_early_refusal(Protocol::of(request.version), |_| None, Reason::Overloaded);
    let error_format = ErrorFormat::of(&request.headers);
    respond_now(gateway, responses::refuse_unread(&gateway.settings, error_format, Reason::Overloaded))
}

pub(super) fn respond_now(gateway: &Gateway, mut response: Response<ResponseBody>) -> FutureResponse {
    gateway.add_date(&mut response);
    Box::pin(std::future::ready(response))
}
