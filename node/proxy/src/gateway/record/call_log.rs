//! Collects the calls of models for the line of their request in the access log.

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;

use graticule_node_base::cost::Cost;
use graticule_node_base::model::Tokens;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::ModelTarget;
use graticule_node_telemetry_core::access_log::{CallResult, ModelCall, ModelCalls};
use http::StatusCode;

use super::RequestRecord;

/// The calls to model providers that one request has made. It is unrelated to the call log of portals.
///
/// The record of the request shares it with the response's body, which charges the last call before the line is written.
#[derive(derive_more::Debug, Default)]
#[debug("CallLog {{ .. }}")]
pub(crate) struct CallLog {
    ended: RefCell<ModelCalls>,
    /// The head of the response to the call in progress.
    status: Cell<Option<StatusCode>>,
    provider_request_id: Cell<Option<Box<str>>>,
}

impl RequestRecord {
    /// Returns the log for the calls of the model `alias`, if this node logs requests at all. The tenant's rules are
    /// applied when the line is written.
    pub(crate) fn call_log(&self, alias: &str) -> Option<Rc<CallLog>> {
        let log = self.head.as_ref()?.calls.get_or_init(Rc::default);
        log.ended.borrow_mut().model = alias.into();
        Some(Rc::clone(log))
    }

    #[inline]
    pub(super) fn model_calls(&self) -> Option<Ref<'_, ModelCalls>> {
        Some(self.head.as_ref()?.calls.get()?.ended.borrow())
    }
}

impl CallLog {
    /// Notes the head of a response. `key` is the provider's, and may be empty.
    pub(crate) fn note_response(&self, status: StatusCode, headers: &Headers, key: &str) {
        let is_id = |id: &&str| {
            (1..=ID_BYTES_MAX).contains(&id.len())
                && id.bytes().all(|byte| byte.is_ascii_graphic())
                && (key.is_empty() || !id.contains(key))
        };
        let id = ID_HEADERS.iter().filter_map(|name| str::from_utf8(headers.get(name)?).ok()).find(is_id);
        self.status.set(Some(status));
        self.provider_request_id.set(id.map(Box::from));
    }

    /// Ends the call in progress with what it is charged.
    pub(crate) fn end_call(
        &self,
        target: &ModelTarget,
        result: CallResult,
        tokens: Tokens,
        cost: Option<Cost>,
    ) {
        let call = ModelCall {
            target: target.to_string(),
            result,
            status: self.status.take().map(|status| status.as_u16()),
            provider_request_id: self.provider_request_id.take(),
            tokens,
            cost,
        };
        let calls = &mut self.ended.borrow_mut().calls;
        // The last call is the one that may have answered.
        calls.truncate(CALLS_MAX - 1);
        calls.push(call);
    }
}

/// A proxy in front of a provider may add an `x-request-id` of its own, so the providers' other names come first.
const ID_HEADERS: [&str; 6] = [
    "x-amzn-requestid",
    "apim-request-id",
    "request-id",
    "mistral-correlation-id",
    "x-request-id",
    "x-ms-request-id",
];
const ID_BYTES_MAX: usize = 128;
const CALLS_MAX: usize = 64;
