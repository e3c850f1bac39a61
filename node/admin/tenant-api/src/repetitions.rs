//! Recognises a call that is repeated with its `Idempotency-Key`. The history has the keys, so every node does.

use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use graticule_node_consensus::history::{
    CallRecord, Catalogue, DocumentPath, Entry, Memo, Request, Response as Reply,
};
use graticule_node_control::problems::ProblemKind;
use graticule_node_policy::document::Canonical;
use graticule_node_policy::policy::TenantId;

use crate::TenantApiState;
use crate::call::{Call, short_hash};
use crate::refusal::Refusal;

/// What identifies a call with an `Idempotency-Key`.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    path: DocumentPath,
    key: [u8; 16],
    /// A hash of what it asks for.
    request: [u8; 16],
}

/// A call that changes something outside the tenant's document. Its key is recorded after it has succeeded.
pub(super) struct Repetition<'s> {
    state: &'s TenantApiState,
    identity: Option<Identity>,
    is_repeated: bool,
}

impl Identity {
    /// Returns the identity of a call that has the header. `request` is whatever else distinguishes it from others
    /// with its path.
    pub(super) fn of(call: &Call, request: impl FnOnce() -> Canonical) -> Option<Self> {
        let key = call.idempotency_key?;
        let request = request()
            .bytes(&key)
            .text(call.route.method().as_str())
            .text(call.route.path())
            .text(&call.path_values);
        Some(Self { path: DocumentPath::tenant(call.tenant().ok()?), key, request: short_hash(&request) })
    }

    /// Returns the identity of a form of the portal, whose key is a hash of all that it asks for.
    pub(super) fn of_form(tenant: &TenantId, key: [u8; 16]) -> Self {
        Self { path: DocumentPath::tenant(tenant), key, request: key }
    }

    /// Returns the earlier call with this key. Fails if that has asked for something else.
    pub(super) fn earlier(&self, catalogue: &Catalogue, now_s: u64) -> Result<Option<CallRecord>, Refusal> {
        match catalogue.earlier_call(&self.path, &self.key, now_s.saturating_mul(1_000)) {
            Some(earlier) if earlier.request != self.request => {
                let detail = "this token has sent another request for this tenant with the same `Idempotency-Key`; \
                              use a new value for each request";
                Err(Refusal::new(ProblemKind::IdempotencyKeyReused, detail))
            }
            earlier => Ok(earlier.cloned()),
        }
    }

    /// Returns the record of this call with a `result`.
    pub(super) fn record(&self, result: CallRecord) -> CallRecord {
        CallRecord { key: self.key, request: self.request, ..result }
    }

    /// Adds this call to the history, unless the change that it has published has done so. Returns whether it is there,
    /// or need not be.
    pub(super) async fn remember(&self, state: &TenantApiState, result: CallRecord) -> bool {
        let Some(history) = &state.history else { return true };
        let known = history.state();
        if known.catalogue.latest_version(&self.path) == 0
            || !matches!(self.earlier(&known.catalogue, state.world.clock.wall_s()), Ok(None))
        {
            return true;
        }
        let memo = Memo {
            path: self.path.clone(),
            call: Some(self.record(result)),
            revoked: Vec::new(),
            receipts: None,
        };
        matches!(history.request(Request::Submit(Entry::Memo(memo))).await, Reply::Submitted(_))
    }
}

impl<'s> Repetition<'s> {
    /// Finds out whether a call with this body has been made before.
    pub(super) async fn begin(state: &'s TenantApiState, call: &Call, body: &[u8]) -> Result<Self, Refusal> {
        let consumer = call.options.consumer.as_deref().unwrap_or_default();
        // A repetition asks no node, so it can only stand for a call that has required as much.
        let request =
            || Canonical::default().bytes(body).text(consumer).number(call.options.require_all.into());
        let identity = Identity::of(call, request);
        let Some((identity, history)) = identity.zip(state.founded_history()) else {
            return Ok(Self { state, identity: None, is_repeated: false });
        };
        let known = history.confirmed_state().await?;
        let is_repeated = identity.earlier(&known.catalogue, state.world.clock.wall_s())?.is_some();
        Ok(Self { state, identity: Some(identity), is_repeated })
    }

    pub(super) fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    /// Records a call that has succeeded, or marks the response to a repeated one.
    pub(super) async fn finish(self, mut response: Response) -> Response {
        if self.is_repeated {
            mark_as_replayed(&mut response);
        } else if let Some(identity) = &self.identity
            && [StatusCode::OK, StatusCode::CREATED].contains(&response.status())
            && !identity.remember(self.state, CallRecord::default()).await
        {
            // An error would make the caller repeat what has succeeded.
            tracing::warn!(path = %identity.path, "cannot record the idempotency key of a call");
        }
        response
    }
}

pub(super) fn mark_as_replayed(response: &mut Response) {
    response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
}
