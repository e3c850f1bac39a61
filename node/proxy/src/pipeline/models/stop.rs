//! The reasons why a request gets no answer from a model, and their conversion to an error response or a failed attempt.

use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_base::model::ModelApi;
use graticule_node_http::headers::X_REQUEST_ID;
use graticule_node_models_core::ApiError;
use graticule_node_routing::retry::Failure;

use super::own_responses::{json, set_refusal_body};
use super::token_account::TokenRefusal;
use crate::gateway::GatewaySettings;
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::responses::{self, ErrorFormat};
use crate::response_body::ResponseBody;

/// Why a request to a model ends without an answer.
pub(super) enum Stop {
    /// The edge decides whether another node is tried.
    Failed(Failure),
    Budget(TokenRefusal),
    /// With the time after which a retry may succeed.
    Error(ApiError, Option<Duration>),
    /// All targets are avoided for this long, so that none has had the request.
    Resting(ApiError, Duration),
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
        let request_id = head.headers.get(X_REQUEST_ID.as_str());
        match self {
            Self::Failed(failure) => Err(failure),
            Self::Budget(TokenRefusal { reason, headers }) => {
                let mut response = responses::refusal(settings, ErrorFormat::Http, reason, request_id);
                response.headers_mut().append_all(&headers);
                set_refusal_body(&mut response, reason, api, request_id);
                responses::mark_as_undelivered(response.headers_mut());
                Ok(response)
            }
            Self::Resting(error, wait) => {
                let mut response = Self::Error(error, Some(wait)).into_result(settings, api, head)?;
                responses::mark_as_undelivered(response.headers_mut());
                Ok(response)
            }
            Self::Error(error, retry_after) => {
                let mut response = json(error.status, error.body_for(api, request_id));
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
