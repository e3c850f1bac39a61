//! The stages of the gate on the node that contacts a backend: the external authorizer, header rules and rewrites.

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_policy::gate;
use graticule_node_policy::gate::ask::{self, ApprovalCookies};
use graticule_node_policy::policy::{Ask, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use http::Method;
use http_body_util::{BodyExt, Limited};
use tokio::time::timeout;

use super::Gateway;
use super::gated::AppliedGate;
use super::slots::Slot;
use crate::body::RequestBody;
use crate::message::{Response, UpstreamRequest};
use crate::response_body::ResponseBody;
use crate::upstream::{OutgoingRequest, PooledBody};

/// A request that is served in this region.
#[derive(Clone, Copy)]
pub(super) struct LocalRequest<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) tenant: TenantIndex,
    pub(super) slot: &'a Slot,
    /// Receives the cookies of an approval.
    pub(super) cookies: &'a RefCell<ApprovalCookies>,
}

impl Gateway {
    /// Prepares an authorized request for a backend. Returns the authorizer's response if it rejects the request.
    pub(super) async fn apply_last_stages(
        &self,
        local: LocalRequest<'_>,
        applied: AppliedGate<'_>,
        request: &mut UpstreamRequest,
    ) -> Result<Option<Response<PooledBody>>, Reason> {
        if let Some(ask) = applied.gate.ask(applied.routes)
            && let Some(rejection) = Box::pin(self.ask(local, ask, request)).await?
        {
            return Ok(Some(rejection));
        }
        gate::prepare_for_backend(applied.route(), &mut request.target, &mut request.headers);
        Ok(None)
    }

    async fn ask(
        &self,
        LocalRequest { snapshot, tenant, slot, cookies }: LocalRequest<'_>,
        ask: &Ask,
        request: &mut UpstreamRequest,
    ) -> Result<Option<Response<PooledBody>>, Reason> {
        let question = UpstreamRequest {
            method: Method::GET,
            target: ask.target.clone(),
            authority: request.authority.clone(),
            headers: ask::question(&request.method, &request.authority, &request.target, &request.headers),
            is_upgrade: false,
            upgrade_body: Bytes::new(),
        };
        let pool = self
            .asked(snapshot, (tenant, ask.pool), &question.headers)
            .ok_or(Reason::AuthorizerUnavailable)?;
        let outgoing = OutgoingRequest { request: &question, body: &RequestBody::default(), listener: None };
        if !slot.try_enter_pool(&pool) {
            slot.queue_for_pool(&pool, true).await?;
        }
        let response = self.backends.send(&pool, self.random(), outgoing).await.map_err(|failure| {
            match failure.reason {
                reason @ (Reason::Overloaded | Reason::NtlmNotSupported) => reason,
                _ => Reason::AuthorizerUnavailable,
            }
        })?;
        if !response.status().is_success() {
            return Ok(Some(response));
        }
        ask::copy_headers(ask, response.headers(), &mut request.headers);
        cookies.borrow_mut().collect(response.headers());
        // The connection is reused only if the body has been read. Its contents do not matter.
        let body = Limited::new(ResponseBody::backend(response.into_body()), APPROVAL_BYTES_MAX);
        let _ = timeout(APPROVAL_BODY_TIMEOUT, body.collect()).await;
        slot.leave_pool();
        Ok(None)
    }
}

const APPROVAL_BYTES_MAX: usize = 64 * 1024;
const APPROVAL_BODY_TIMEOUT: Duration = Duration::from_millis(20);
