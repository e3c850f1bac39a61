//! The cache phase at the edge, for a request that has passed the access rules and budgets.

use std::borrow::Cow;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::Reason;
use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_cache::{CacheStatus, Caller, Lookup, Profile, bypass, remove_conditions};
use graticule_node_policy::gate::EdgeCaching;
use graticule_node_policy::policy::{Cache, Content, Inherited, PoolIndex, Tenant, TenantIndex};
use graticule_node_routing::decide::{Decision, ExplainedDecision, Snapshot, peers, permitted_regions};
use graticule_node_routing::retry::Failure;
use tokio::time::Instant;

use super::fetch::{Origin, Sending};
use super::reply::Served;
use super::request::{CacheRequest, invalidate, reduced, view};
use super::{lookup, region};
use crate::gateway::{Gateway, RequestRecord};
use crate::informational::InformationalSender;
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::budgets::EdgeBudgets;
use crate::pipeline::edge_body::EdgeBody;
use crate::pipeline::edge_gate::EdgeGate;
use crate::pipeline::failover::{Failover, is_forwarded};
use crate::pipeline::parse::{CacheStage, RequestFacts};
use crate::pipeline::regional::CacheDuty;
use crate::pipeline::responses::{self, ErrorFormat};
use crate::pipeline::{AttemptResult, EdgeRequest};
use crate::response_body::ResponseBody;

/// Keeps the phase out of the future and the stack of every other request.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A request whose response this edge may store.
struct Cacheable<'a> {
    tenant: &'a Arc<Tenant>,
    settings: &'a Inherited<Cache>,
    head: Cow<'a, UpstreamRequest>,
    profile: Profile,
}

/// The parts of a request from which its fetch is made.
struct EdgeOrigin<'a> {
    gateway: &'a Rc<Gateway>,
    facts: &'a RequestFacts,
    gate: &'a EdgeGate,
    deadline: Option<Instant>,
}

/// Returns whether a cache may respond to a request that has no usable region. It must then pass all checks.
pub(in crate::pipeline) fn enter_outage(
    edge: &mut EdgeRequest,
    snapshot: &Snapshot,
    routed: &ExplainedDecision,
) -> bool {
    let gate = tenant(snapshot, routed).and_then(|tenant| tenant.gate.as_deref());
    let applies = edge.facts.cache == CacheStage::Ahead
        && gate.is_some_and(|gate| gate.cache(&gate.match_routes(edge.facts.path())).is_some())
        && bypass_reason(edge).is_none();
    if applies {
        edge.facts.cache = CacheStage::Only;
    }
    applies
}

/// Returns whether a request on a route with a cache enters the phase now.
pub(in crate::pipeline) fn is_next(edge: &EdgeRequest, routed: &ExplainedDecision) -> bool {
    edge.facts.cache == CacheStage::Only
        || edge.facts.cache == CacheStage::Ahead && is_forwarded(routed.decision)
}

/// Returns whether it is this edge that caches a request, and has nothing to serve it with in an outage.
pub(in crate::pipeline) fn lacks_entry(
    edge: &EdgeRequest,
    snapshot: &Snapshot,
    routed: &ExplainedDecision,
) -> bool {
    let now = edge.gateway.world.clock.now();
    Cacheable::of(edge, snapshot, routed).is_some_and(|request| {
        let freshness = edge
            .gateway
            .shared
            .cache
            .read()
            .find(&request.lookup(snapshot), now)
            .map(|entry| entry.head.freshness);
        !freshness.is_ok_and(|freshness| freshness.is_usable(now) || freshness.is_usable_on_error(now))
    })
}

/// Responds from a fresh entry, without a future or a copy of the request.
pub(in crate::pipeline) fn hit(
    edge: &mut EdgeRequest,
    snapshot: &Snapshot,
    routed: &ExplainedDecision,
) -> Option<Response<ResponseBody>> {
    let request = Cacheable::of(edge, snapshot, routed)?;
    let served = Served::if_fresh(&edge.gateway, &request.lookup(snapshot), &request.head)?;
    edge.record_decision(snapshot, routed, false);
    Some(finish(edge, snapshot, routed, served))
}

/// Serves any other request on a route with a cache.
#[inline(never)]
pub(in crate::pipeline) fn serve<'a>(
    edge: &'a mut EdgeRequest,
    snapshot: &'a Snapshot,
    routed: &'a ExplainedDecision,
) -> Boxed<'a, Response<ResponseBody>> {
    Box::pin(serve_unboxed(edge, snapshot, routed))
}

/// Makes an attempt at a pool of this region for a request that is cached after its authorizer.
#[inline(never)]
pub(in crate::pipeline) fn serve_here<'a>(
    edge: &'a mut EdgeRequest,
    snapshot: &'a Snapshot,
    index: TenantIndex,
    pool: PoolIndex,
    informational: Option<&'a InformationalSender>,
) -> Boxed<'a, AttemptResult> {
    Box::pin(async move {
        let EdgeRequest { gateway, facts, gate, body, record, .. } = edge;
        let tenant = snapshot.policy.tenant(index).ok_or(Failure::not_sent(Reason::UnknownTenant))?;
        let duty = CacheDuty::Serve { content_rule: tenant.content_rule(&facts.content()) };
        let request = region::CachedInRegion {
            gateway,
            snapshot,
            tenant: index,
            pool,
            body: &body.stream,
            informational,
        };
        let presented = Some(&facts.request.headers);
        let mut response =
            request.serve(gate.regional_head(&facts.request, &mut None), presented, duty, record).await?;
        responses::add_edge_headers(gateway, snapshot, tenant, snapshot.here.region, &mut response);
        Ok(response)
    })
}

async fn serve_unboxed(
    edge: &mut EdgeRequest,
    snapshot: &Snapshot,
    routed: &ExplainedDecision,
) -> Response<ResponseBody> {
    let cacheable =
        Cacheable::of(edge, snapshot, routed).filter(|request| request.keeps_content_rule(&edge.facts));
    let Some(Cacheable { tenant, settings, head, profile }) = cacheable else {
        return pass_on(edge, snapshot, routed).await;
    };
    let request = CacheRequest {
        gateway: Rc::clone(&edge.gateway),
        policy: Arc::clone(&snapshot.policy),
        tenant: Arc::clone(tenant),
        settings: Arc::clone(settings),
        head: head.into_owned(),
        path: edge.facts.path().to_owned(),
        profile,
    };
    edge.record_decision(snapshot, routed, false);
    edge.record.enter_cache();
    let region =
        if let Decision::Relay { region, .. } = routed.decision { region } else { snapshot.here.region };
    let origin =
        EdgeOrigin { gateway: &edge.gateway, facts: &edge.facts, gate: &edge.gate, deadline: edge.deadline };
    match lookup::serve(request, origin, region, edge.deadline, &mut edge.record).await {
        Ok(served) => finish(edge, snapshot, routed, served),
        Err(failure) => edge.refuse(failure.reason),
    }
}

/// Forwards a request that bypasses caches, or that the serving node caches.
async fn pass_on(
    edge: &mut EdgeRequest,
    snapshot: &Snapshot,
    routed: &ExplainedDecision,
) -> Response<ResponseBody> {
    let bypass = bypass_reason(edge);
    edge.facts.cache = if bypass.is_some() { CacheStage::Bypassed } else { CacheStage::InRegion };
    let response = Box::pin(edge.dispatch()).await;
    match (bypass, edge.record.refusal()) {
        (Some(reason), None) => {
            if let Some(tenant) = tenant(snapshot, routed) {
                invalidate(&edge.gateway, tenant, &edge.facts.request, &response);
            }
            Served { response, status: CacheStatus::Bypass(reason), region: None }.finish(&mut edge.record)
        }
        (None, Some(Reason::NoCompliantRegion)) => {
            Box::pin(ask_live_nodes(edge, snapshot, routed)).await.unwrap_or(response)
        }
        _ => response,
    }
}

/// Sends a request to nodes of its permitted regions that have no usable backend, but may have a stored response.
async fn ask_live_nodes(
    edge: &mut EdgeRequest,
    decided: &Snapshot,
    routed: &ExplainedDecision,
) -> Option<Response<ResponseBody>> {
    let index = routed.rationale.tenant?;
    let tenant = tenant(decided, routed)?;
    let split = tenant.split_for(&edge.facts.content());
    let mut regions = permitted_regions(tenant, edge.facts.path(), routed.rationale.client);
    edge.facts.cache = CacheStage::InOutage;
    for _ in 0..OUTAGE_ATTEMPTS_MAX {
        // The request has passed the checks of these documents only.
        let snapshot =
            Some(edge.gateway.snapshot()).filter(|newest| Arc::ptr_eq(&newest.policy, &decided.policy))?;
        let here = snapshot.here.region;
        let decision =
            if let Some(pool) = region::any_pool(tenant, split, here).filter(|_| regions.contains(here)) {
                regions = regions.difference([here].into_iter().collect());
                Decision::Local { tenant: index, pool }
            } else {
                let is_live = |region| {
                    snapshot
                        .mesh
                        .region(region)
                        .and_then(|state| peers::live(state, edge.failover.tried_peers()))
                        .is_some()
                };
                let live = regions
                    .iter()
                    .filter(|region| is_live(*region) && region::any_pool(tenant, split, *region).is_some());
                Decision::Relay { tenant: index, region: live.reduce(|a, b| snapshot.mesh.prefer(a, b, 0))? }
            };
        let routed = ExplainedDecision { decision, rationale: routed.rationale.clone() };
        edge.record_decision(&snapshot, &routed, true);
        match edge.attempt_with_options(&snapshot, &routed, false).await {
            Ok(response) => {
                edge.record.withdraw_refusal();
                return Some(response);
            }
            // The node's documents are newer, and reject the caller.
            Err(failure) if failure.reason.row().status < 500 => return Some(edge.refuse(failure.reason)),
            Err(_) => {}
        }
    }
    None
}

impl<'a> Cacheable<'a> {
    fn of(edge: &'a EdgeRequest, snapshot: &'a Snapshot, routed: &ExplainedDecision) -> Option<Self> {
        let EdgeRequest { gateway, facts, .. } = edge;
        let applied = edge.gate.applied()?;
        let settings = applied.cache()?;
        if !routed.rationale.record_here || applied.is_guarded() || bypass_reason(edge).is_some() {
            return None;
        }
        let tenant = tenant(snapshot, routed)?;
        let caller = Caller {
            is_consumer: edge.record.consumer.is_some(),
            ask: None,
            consumers: &tenant.gate.as_ref()?.consumers,
            presented: &facts.request.headers,
            content_rule: tenant.content_rule(&facts.content()),
            regions: permitted_regions(tenant, facts.path(), routed.rationale.client),
        };
        let head = applied.for_cache(&facts.request);
        let profile = view(&settings.table, &head, facts.path())
            .profile(&caller, gateway.shared.cache.secret(&*gateway.world.random));
        Some(Self { tenant, settings, head, profile })
    }

    fn lookup(&'a self, snapshot: &'a Snapshot) -> Lookup<'a> {
        Lookup {
            tenant: self.tenant,
            fleet: &snapshot.policy.fleet,
            profile: &self.profile,
            headers: &self.head.headers,
        }
    }

    /// Returns whether the request of a fetch goes to the same pools. If not, it is cached after they are selected.
    fn keeps_content_rule(&self, facts: &RequestFacts) -> bool {
        self.tenant.content.is_empty() || {
            let mut head = reduced(&self.settings.table, &facts.request);
            remove_conditions(&mut head.headers);
            let content = Content {
                query: head.target.query().unwrap_or_default(),
                headers: &head.headers,
                ..facts.content()
            };
            self.tenant.content_rule(&content) == self.tenant.content_rule(&facts.content())
        }
    }
}

impl Origin for EdgeOrigin<'_> {
    fn head(&self) -> &UpstreamRequest {
        &self.facts.request
    }

    /// Routes a copy of the request like any other, so that residency is checked at each attempt.
    fn send(self, head: UpstreamRequest, record: Box<RequestRecord>, purpose: EdgeCaching) -> Sending {
        let mut fetch = EdgeRequest {
            gateway: Rc::clone(self.gateway),
            facts: self.facts.for_fetch(head, purpose),
            body: EdgeBody::default(),
            gate: self.gate.clone(),
            budgets: EdgeBudgets::default(),
            failover: Failover::new(self.gateway.random.next_u32()),
            record,
            error_format: ErrorFormat::Http,
            deadline: self.deadline,
            is_admitted: true,
        };
        Box::pin(async move {
            let response = fetch.dispatch().await;
            (fetch.record.refusal().map_or(Ok(response), |reason| Err(Failure::sent(reason))), fetch.record)
        })
    }
}

fn finish(
    edge: &mut EdgeRequest,
    snapshot: &Snapshot,
    routed: &ExplainedDecision,
    mut served: Served,
) -> Response<ResponseBody> {
    if let Some((tenant, region)) = tenant(snapshot, routed).zip(served.region) {
        responses::add_edge_headers(&edge.gateway, snapshot, tenant, region, &mut served.response);
    }
    served.finish(&mut edge.record)
}

fn bypass_reason(edge: &EdgeRequest) -> Option<CacheReason> {
    let request = &edge.facts.request;
    bypass(&request.method, &request.headers, request.is_upgrade, !edge.body.stream.is_empty())
}

fn tenant<'s>(snapshot: &'s Snapshot, routed: &ExplainedDecision) -> Option<&'s Arc<Tenant>> {
    snapshot.policy.tenant(routed.rationale.tenant?)
}

const OUTAGE_ATTEMPTS_MAX: usize = 4;
