//! The gateway's own responses on routes to models, in the formats from which SDKs raise the right exception.

use graticule_node_base::Reason;
use graticule_node_base::model::ModelApi;
use graticule_node_http::headers::{Headers, X_REQUEST_ID};
use graticule_node_models_core::{ApiError, Endpoint, model_body, model_list_body};
use graticule_node_policy::gate::ModelAccess;
use graticule_node_policy::policy::{GateRoute, Models};
use http::StatusCode;

use crate::gateway::{GatewaySettings, RequestRecord};
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::responses::{self, ErrorFormat};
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
            set_refusal_body(response, reason, format(route, path), request_id);
        }
        _ => record_refusal(record, response.headers()),
    }
    if let Some(id) = request_id {
        response.headers_mut().insert(X_REQUEST_ID, id);
        response.headers_mut().insert(ANTHROPIC_REQUEST_ID, id);
    }
}

/// Lets a page that may read `x-request-id` read the same id where Anthropic's SDK looks for it.
pub(in crate::pipeline) fn expose_request_id(response: &mut Headers) {
    if let Some(names) = response.get(EXPOSED).map(<[u8]>::to_vec) {
        response.insert(EXPOSED, [&names[..], b", ", ANTHROPIC_REQUEST_ID.as_bytes()].concat());
    }
}

/// Lists the models that the consumer may use, or describes the one that the path `below` the route names.
pub(super) fn models(
    endpoint: Endpoint,
    below: &str,
    models: &Models,
    access: ModelAccess<'_>,
) -> Result<Response<ResponseBody>, ApiError> {
    if endpoint == Endpoint::Models {
        let permitted = models.keys().map(AsRef::<str>::as_ref).filter(|alias| access.permits(alias));
        return Ok(json(StatusCode::OK, model_list_body(permitted)));
    }
    let alias = Endpoint::alias_in(below).replace("%2F", "/");
    if models.contains_key(alias.as_str()) && access.permits(&alias) {
        Ok(json(StatusCode::OK, model_body(&alias)))
    } else {
        Err(ApiError::unknown_alias(&alias))
    }
}

/// Returns the refusal of a model that is not among the consumer's `models`.
pub(super) fn model_not_permitted(
    settings: &GatewaySettings,
    api: ModelApi,
    head: &UpstreamRequest,
    alias: &str,
) -> Response<ResponseBody> {
    let request_id = head.headers.get(X_REQUEST_ID.as_str());
    let error = ApiError {
        message: format!(
            "This consumer may not use the model `{alias}`; GET /models lists those that it may."
        ),
        param: Some("model".to_owned()),
        ..ApiError::from_reason(Reason::ConsumerNotPermitted)
    };
    let mut response =
        responses::refusal(settings, ErrorFormat::Http, Reason::ConsumerNotPermitted, request_id);
    response.headers_mut().insert("content-type", JSON);
    responses::mark_as_undelivered(response.headers_mut());
    *response.body_mut() = ResponseBody::own(error.body_for(api, request_id).into());
    response
}

/// Records a refusal that has the form of a response, such as that of a token budget, by reading its `Proxy-Status` header.
/// The serving node calls this for a relayed request, and the edge calls it in `finish`, because each has its own record.
/// The header can be trusted, because no header of a provider gets this far.
pub(in crate::pipeline) fn record_refusal(record: &mut RequestRecord, response: &Headers) {
    if let Some(reason) = responses::refusal_in(response) {
        record.refused(reason);
    }
}

pub(in crate::pipeline) fn set_refusal_body(
    response: &mut Response<ResponseBody>,
    reason: Reason,
    api: ModelApi,
    request_id: Option<&[u8]>,
) {
    response.headers_mut().insert("content-type", JSON);
    *response.body_mut() = ResponseBody::own(ApiError::from_reason(reason).body_for(api, request_id).into());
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
const ANTHROPIC_REQUEST_ID: &str = "request-id";
const EXPOSED: &str = "access-control-expose-headers";
