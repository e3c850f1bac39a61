//! The facts about a request that are needed to read the provider's response, and the errors for responses that are unusable.

use graticule_node_base::model::Tokens;

use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::fault::Fault;

/// One attempt at one provider. `client` is the endpoint that the client has called, and `provider` the one that the node calls.
#[derive(Clone)]
pub(crate) struct Exchange {
    pub(crate) client: Endpoint,
    pub(crate) provider: Endpoint,
    pub(crate) delivery: Delivery,
    pub(crate) keep_alive: &'static [u8],
    pub(crate) estimate: Tokens,
    /// The provider's key, which is removed from the errors in the response.
    pub(crate) key: Box<str>,
}

/// The form in which the client expects the response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    Whole,
    Stream {
        includes_usage: bool,
    },
    /// Bytes that pass as they arrive.
    Audio,
    /// `{"output": ..}`, for a prompt route.
    Output,
}

impl Exchange {
    pub(crate) fn is_stream(&self) -> bool {
        matches!(self.delivery, Delivery::Stream { .. })
    }

    pub(crate) fn includes_usage(&self) -> bool {
        self.delivery == Delivery::Stream { includes_usage: true }
    }
}

pub(crate) fn malformed() -> ApiError {
    ApiError::bad_gateway("The provider's response is not in the expected format.")
}

pub(crate) fn incomplete() -> ApiError {
    ApiError::bad_gateway("The provider's response ended before it was complete.")
}

/// For output that no client may use. A prompt can cause it, so it is not held against the target.
pub(crate) fn unusable(message: &str) -> ApiError {
    ApiError { fault: Fault::Request, ..ApiError::bad_gateway(message) }
}
