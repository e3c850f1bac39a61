//! Errors and refusals in the format of their endpoint, from which SDKs raise the right exception.

use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_base::model::ModelApi;
use graticule_node_http::headers::{Headers, X_REQUEST_ID};
use graticule_node_models::{ApiError, Endpoint};
use graticule_node_policy::policy::GateRoute;
use graticule_node_routing::retry::Failure;
use http::StatusCode;

use crate::gateway::{GatewaySettings, RequestRecord};
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::responses::{self, ErrorFormat};
use crate::pipeline::token_account::TokenRefusal;
use crate::response_body::ResponseBody;

/// Why a request gets no answer of a model.
pub(super) enum Stop {
    /// The edge decides whether another node is tried.
    Failed(Failure),
    Budget(TokenRefusal),
    /// With the time after which a retry may succeed.
    Error(ApiError, Option<Duration>),
}

impl From<Reason> for Stop {
    fn from(reason: Reason) -> Self {
        Self::Failed(Failure::not_sent(reason))
    }
}

impl From<ApiError> for Stop {
    fn from(error: ApiError) -> Self {
        Self::Error(error, None)
    }
}

impl Stop {
    /// The refusal of a budget is a response, because refusals cross tunnels without headers.
    pub(super) fn into_result(
        self,
        settings: &GatewaySettings,
        api: ModelApi,
        head: &UpstreamRequest,
    ) -> Result<Response<ResponseBody>, Failure> {
        match self {
            Self::Failed(failure) => Err(failure),
            Self::Budget(TokenRefusal { reason, headers }) => {
                let mut response = responses::refusal(
                    settings,
                    ErrorFormat::Http,
                    reason,
                    head.headers.get(X_REQUEST_ID.as_str()),
                );
                response.headers_mut().append_all(&headers);
                set_refusal_body(&mut response, reason, api);
                Ok(response)
            }
            Self::Error(error, retry_after) => {
                let mut response = json(error.status, error.body(api));
                if let Some(wait) = retry_after {
                    response
                        .headers_mut()
                        .insert("retry-after", wait.as_millis().div_ceil(1_000).max(1).to_string());
                }
                Ok(response)
            }
        }
    }
}

/// Completes any response on a route to models at the edge. SDKs show the id of the request in their exceptions.
pub(in crate::pipeline) fn finish(
    route: &GateRoute,
    path: &str,
    request_id: Option<&[u8]>,
    record: &mut RequestRecord,
    response: &mut Response<ResponseBody>,
) {
    match record.refusal() {
        Some(reason) if !response.status().is_success() => {
            set_refusal_body(response, reason, format(route, path));
        }
        _ => record_refusal(record, response.headers()),
    }
    if let Some(id) = request_id {
        response.headers_mut().insert(X_REQUEST_ID, id);
    }
}

/// Records the refusal of a budget. No header of a provider gets this far.
pub(in crate::pipeline) fn record_refusal(record: &mut RequestRecord, response: &Headers) {
    if let Some(reason) = responses::refusal_in(response) {
        record.refused(reason);
    }
}

fn set_refusal_body(response: &mut Response<ResponseBody>, reason: Reason, api: ModelApi) {
    response.headers_mut().insert("content-type", JSON);
    *response.body_mut() = ResponseBody::own(ApiError::from_reason(reason).body(api).into());
}

pub(super) fn json(status: StatusCode, body: Vec<u8>) -> Response<ResponseBody> {
    Response::from_parts(
        status,
        [("content-type", JSON)].into_iter().collect(),
        ResponseBody::own(body.into()),
    )
}

pub(super) fn format(route: &GateRoute, path: &str) -> ModelApi {
    Endpoint::api_of_path(below_route(route, path))
}

/// Returns what follows the prefix of the route that has `model_api` or `prompt`.
pub(super) fn below_route<'p>(route: &GateRoute, path: &'p str) -> &'p str {
    route.model.as_ref().and_then(|written| path.strip_prefix(written.path_prefix.as_str())).unwrap_or(path)
}

const JSON: &str = "application/json";
