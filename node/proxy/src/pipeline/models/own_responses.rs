//! The gateway's own responses on routes to models, in the formats from which SDKs raise the right exception.

use graticule_node_base::Reason;
use graticule_node_base::model::ModelApi;
use graticule_node_http::headers::{Headers, X_REQUEST_ID};
use graticule_node_models_core::{ApiError, Endpoint};
use graticule_node_policy::policy::GateRoute;
use http::StatusCode;

use crate::gateway::RequestRecord;
use crate::message::Response;
use crate::pipeline::responses;
use crate::response_body::ResponseBody;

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

pub(in crate::pipeline) fn set_refusal_body(
    response: &mut Response<ResponseBody>,
    reason: Reason,
    api: ModelApi,
) {
    response.headers_mut().insert("content-type", JSON);
    *response.body_mut() = ResponseBody::own(ApiError::from_reason(reason).body(api).into());
}

pub(in crate::pipeline) fn json(status: StatusCode, body: Vec<u8>) -> Response<ResponseBody> {
    Response::from_parts(
        status,
        [("content-type", JSON)].into_iter().collect(),
        ResponseBody::own(body.into()),
    )
}

pub(in crate::pipeline) fn format(route: &GateRoute, path: &str) -> ModelApi {
    Endpoint::api_of_path(below_route(route, path))
}

/// Returns what follows the prefix of the route that has `model_api` or `prompt`.
pub(in crate::pipeline) fn below_route<'p>(route: &GateRoute, path: &'p str) -> &'p str {
    route.model.as_ref().and_then(|written| path.strip_prefix(written.path_prefix.as_str())).unwrap_or(path)
}

const JSON: &str = "application/json";
