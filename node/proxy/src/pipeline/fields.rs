//! The order of the phases for a request with rules for fields, on the node that contacts the backend.
//!
//! ```text
//! guards -> edit the request -> cache, pool or models -> edit the response
//! ```
//!
//! The guards see what the client has sent, and the cache stores what the backend has sent. The client's body stays as it
//! is, so that another attempt, here or on another node, edits the original again.

use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use graticule_node_policy::gate::{AttestedModels, AttestedProviders, make_private};
use graticule_node_policy::policy::{
    Ask, Direction, FieldClient, MatchedRoutes, Pool, PoolIndex, Protocol, TenantIndex,
};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::retry::Failure;

use super::cache::region::CachedInRegion;
use super::edge_request::{Caching, EdgeRequest};
use super::models::ModelStage;
use super::regional::{CacheDuty, GuardedRequest, RegionalHead, RegionalRequest, RegionalStages};
use super::{AttemptResult, cache, guards, in_region, pool, responses};
use crate::body::RequestBody;
use crate::gateway::{Gateway, RequestRecord};
use crate::informational::InformationalSender;

mod editor;
mod media_type;
mod request;
mod response;

use editor::Editor;
use media_type::MediaType;

/// An authenticated and admitted request, of a client or of another node, without its head and body.
pub(super) struct FieldStage<'a> {
    pub(super) gateway: &'a Rc<Gateway>,
    pub(super) snapshot: &'a Snapshot,
    pub(super) tenant: TenantIndex,
    pub(super) pool: PoolIndex,
    pub(super) routes: &'a MatchedRoutes,
    pub(super) client: FieldClient,
    /// The position of the content rule that has selected the pool.
    pub(super) content_rule: Option<usize>,
    pub(super) informational: Option<&'a InformationalSender>,
    pub(super) next: Next<'a>,
}

/// What gets the edited request.
#[derive(Clone, Copy)]
pub(super) enum Next<'a> {
    /// `may_wait` returns whether the request queues for a full pool.
    Pool {
        may_wait: &'a dyn Fn() -> bool,
    },
    Cache {
        duty: CacheDuty,
        presented: Option<&'a Headers>,
    },
    Models {
        address: Option<IpAddr>,
        providers: Option<&'a AttestedProviders>,
        models: Option<&'a AttestedModels>,
    },
}

/// Makes an attempt in the region of the edge. It is boxed, because it would enlarge the future of every request.
#[inline(never)]
pub(super) fn serve_at_edge<'a>(
    edge: &'a mut EdgeRequest,
    snapshot: &'a Snapshot,
    tenant: TenantIndex,
    pool: PoolIndex,
    caching: Caching,
    informational: Option<&'a InformationalSender>,
) -> Pin<Box<dyn Future<Output = AttemptResult> + 'a>> {
    Box::pin(async move {
        let is_cached = cache::edge::is_in_region(edge, caching);
        let EdgeRequest { gateway, facts, body, gate, failover, record, .. } = edge;
        let (applied, document) = gate.applied().zip(snapshot.policy.tenant(tenant)).ok_or(SKEW)?;
        let content_rule = document.content_rule(&facts.content());
        let may_wait = || !failover.has_other_region(gateway, facts, snapshot.here.region);
        let next = if pool == PoolIndex::MODELS {
            Next::Models { address: facts.client, providers: None, models: None }
        } else if is_cached {
            let duty = CacheDuty::Serve { content_rule, privacy: applied.privacy() };
            Next::Cache { duty, presented: Some(&facts.request.headers) }
        } else if applied.cache().is_some() && !facts.request.method.is_safe() {
            // The write has happened, even if its response cannot be read.
            Next::Cache { duty: CacheDuty::Invalidate, presented: None }
        } else {
            Next::Pool { may_wait: &may_wait }
        };
        let client = applied.field_client(snapshot, facts.client);
        let routes = applied.routes();
        let stage =
            FieldStage { gateway, snapshot, tenant, pool, routes, client, content_rule, informational, next };
        let mut response =
            stage.serve(gate.regional_head(&facts.request, &mut None), &body.stream, record).await?;
        if matches!(caching, Caching::Fetch(_)) {
            // The fetch has begun under documents without these rules.
            responses::mark_as_skewed(response.headers_mut());
        }
        Ok(response)
    })
}

impl FieldStage<'_> {
    pub(super) async fn serve(
        self,
        head: RegionalHead<'_>,
        body: &RequestBody,
        record: &mut RequestRecord,
    ) -> AttemptResult {
        let Self { gateway, snapshot, routes, .. } = self;
        let RegionalHead::Gated(head, stages) = head else { return Err(SKEW) };
        let tenant = snapshot.policy.tenant(self.tenant).ok_or(SKEW)?;
        let gate = tenant.gate.as_deref().ok_or(SKEW)?;
        let edits = |direction| {
            gate.field_edits(routes, direction, &self.client, &snapshot.policy.fleet.sets)
                .map_err(Failure::not_sent)
        };
        let request_edits = edits(Direction::Request)?;
        let response_edits = edits(Direction::Response)?;
        let pool = tenant.pool_at(snapshot.here.region, self.pool);
        let editor =
            Editor::new(gateway, &tenant.id, pool.map_or(MODEL_BODY_TIMEOUT, Pool::response_timeout));
        let method = head.method.clone();

        let is_http2_pool = pool.is_some_and(|pool| pool.protocol == Protocol::Http2);
        let guarded = GuardedRequest {
            gateway,
            snapshot,
            tenant: self.tenant,
            record,
            body,
            is_http2_pool,
            eviction: None,
        };
        let rejection = match stages.guarded {
            Some(routes) => {
                Box::pin(guards::check(guarded, routes, stages, head)).await.map_err(Failure::not_sent)?
            }
            None => None,
        };
        let response = if let Some(rejection) = rejection {
            // An authorizer may respond with a page to sign in, but its JSON can tell about the user.
            if !stages.outcome.is_rejected.get() || !MediaType::of(rejection.headers()).is_json() {
                return Ok(rejection);
            }
            rejection
        } else {
            let edited =
                request::edit(&editor, request_edits, head, body).await.map_err(Failure::not_sent)?;
            if !response_edits.is_empty() {
                response::ask_for_whole(head);
            }
            let head = RegionalHead::Gated(head, RegionalStages { guarded: None, ..stages });
            self.send(head, edited.as_ref().map_or(body, |edited| &edited.body), gate.ask(routes), record)
                .await?
        };
        // The gateway's own refusals on routes to models have nothing to hide.
        let is_own = self.pool == PoolIndex::MODELS && responses::refusal_in(response.headers()).is_some();
        let mut response = if is_own {
            response
        } else {
            response::edit(&editor, response_edits, &method, response).await?
        };
        if gate.has_field_exceptions(routes) {
            make_private(response.headers_mut());
        }
        Ok(response)
    }

    /// `approver` is the authorizer that has approved the request.
    async fn send(
        &self,
        head: RegionalHead<'_>,
        body: &RequestBody,
        approver: Option<&Ask>,
        record: &mut RequestRecord,
    ) -> AttemptResult {
        let Self { gateway, snapshot, tenant, pool, content_rule, informational, .. } = *self;
        match self.next {
            Next::Pool { may_wait } => {
                let RegionalHead::Gated(request, _) = &head else { return Err(SKEW) };
                let target = pool::target(gateway, snapshot, tenant, pool, &request.headers)
                    .ok_or(Failure::not_sent(Reason::NoCompliantRegion))?;
                let find_rule = || content_rule;
                let mut regional =
                    RegionalRequest::new(gateway, snapshot, target, record, body, informational);
                regional.content_rule = Some(&find_rule);
                in_region::serve(&regional, head, may_wait).await
            }
            Next::Cache { duty, presented } => {
                let cached =
                    CachedInRegion { gateway, snapshot, tenant, pool, content_rule, body, informational };
                Box::pin(cached.serve(head, presented, duty, approver, record)).await
            }
            Next::Models { address, providers: attested, models: attested_models } => {
                let stage = ModelStage {
                    gateway,
                    snapshot,
                    tenant,
                    record,
                    body,
                    address,
                    attested,
                    attested_models,
                };
                Box::pin(stage.serve(head)).await
            }
        }
    }
}

const SKEW: Failure = Failure::not_sent(Reason::PolicySkew);
/// The stage for models has read such a body before, unless it is a stream.
const MODEL_BODY_TIMEOUT: Duration = Duration::from_mins(1);
