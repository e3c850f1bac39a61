//! Purges a tenant's stored responses at all nodes of its regions.

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use graticule_gossip_core::{Member, MemberState, RegionName};
use graticule_node_api::{NewPurge, Problem, Purged, UnconfirmedPurge};
use graticule_node_cache_core::{Mark, Purge};
use graticule_node_policy::policy::{Cache, Gate, HostPattern, Tenant, TenantId};

use super::{AdminState, access, confirmation, problem, problems, responses};

mod order;
mod retries;

pub(super) use order::Order;
pub use retries::PurgeRetries;
pub(super) use retries::retry;

pub(super) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    let purging = async {
        if headers.contains_key(header::ORIGIN) {
            return Err(problems::by_a_page());
        }
        let body = body.map_err(|error| invalid(&error.body_text()))?;
        let request = serde_json::from_slice(&body).map_err(|error| invalid(&error.to_string()))?;
        purge_fleet(&state, &request, access::bearer(&headers)).await
    };
    match purging.await {
        Ok(purged) if purged.is_complete() => Json(purged).into_response(),
        Ok(purged) => (StatusCode::ACCEPTED, Json(purged)).into_response(),
        Err(problem) => problems::problem(problem),
    }
}

async fn purge_fleet(state: &AdminState, request: &NewPurge, token: Option<&str>) -> Result<Purged, Problem> {
    let id = request.tenant.parse::<TenantId>().map_err(|error| invalid(&error.to_string()))?;
    state.access.check_purge(token, &id)?;
    if *state.shared.readiness.joining.borrow() {
        let detail = "this node does not know all others yet; try again, or call another node";
        return Err(problem(503, "joining", "The node is joining", detail.to_owned()));
    }
    let snapshot = state.shared.snapshot();
    let tenant = snapshot
        .policy
        .tenant(responses::find_tenant(&snapshot, &request.tenant)?)
        .ok_or_else(problems::panicked)?;
    request.urls.iter().chain(&request.prefixes).try_for_each(|url| check_host(tenant, url))?;
    let gate = tenant.gate.as_deref();
    let order = Order { tenant: id, purge: selection(request, gate)?, token: token.map(str::to_owned) };
    let caches = gate.into_iter().flat_map(Gate::all_routes).filter_map(|route| route.cache.as_ref());
    // A node that cannot be reached may have an earlier document, with a longer `ttl_max`.
    let expires =
        state.clock.now() + caches.map(|cache| cache.table.ttl_max).fold(Cache::DEFAULT_TTL_MAX, Ord::max);

    let regions = tenant.permitted_regions();
    let mut purged = Purged::default();
    if regions.contains(snapshot.here.region) {
        order.apply(state);
        purged.confirmed.push(state.node.clone());
    }
    let fleet = &snapshot.policy.fleet;
    let digest = snapshot.policy.digest.to_string();
    let may_store = |member: &&Member| {
        let announcement = &member.announcement;
        let is_permitted =
            fleet.region_by_name(&announcement.region).is_some_and(|region| regions.contains(region));
        let has_other_documents = member.alive && announcement.policy_digest != digest;
        announcement.node != state.node
            && member.state() != MemberState::Left
            && (member.alive || !fleet.revoked.contains(&announcement.node))
            && announcement.document_format >= Cache::DOCUMENT_FORMAT
            && (is_permitted || has_other_documents)
    };
    let view = Arc::clone(&state.view.borrow());
    let serving = tenant.served_in().iter().filter_map(|region| Some(fleet.region(region)?.name.clone()));
    let is_known = |region: &RegionName| {
        *region == state.region || view.members.values().any(|member| member.announcement.region == *region)
    };
    purged.unknown_regions = serving.filter(|region| !is_known(region)).collect();
    let peers =
        view.members.values().filter(may_store).map(|member| &member.announcement.node).collect::<Vec<_>>();
    let results = join_all(peers.iter().map(|peer| order.send(state, peer))).await;
    for (peer, result) in peers.into_iter().zip(results) {
        match result {
            Ok(()) => purged.confirmed.push(peer.clone()),
            Err(mut error) => {
                if view.member(peer).is_some_and(|member| !member.alive) {
                    error = format!("{error}; if it is gone for good, run `graticule forget {peer}`");
                }
                state.purge_retries.add(peer, order.clone(), expires);
                purged.unconfirmed.push(UnconfirmedPurge { node: peer.clone(), error });
            }
        }
    }
    purged.confirmed.sort();
    let departed = confirmation::departed(state).into_iter();
    let is_permitted = |region| fleet.region_by_name(&region).is_some_and(|region| regions.contains(region));
    purged.left_nodes = departed.filter_map(|left| is_permitted(left.region).then_some(left.node)).collect();
    tracing::info!(tenant = %order.tenant, confirmed = purged.confirmed.len(), unconfirmed = purged.unconfirmed.len(), "purged the cache");
    Ok(purged)
}

fn selection(request: &NewPurge, gate: Option<&Gate>) -> Result<Purge, Problem> {
    let NewPurge { urls, prefixes, tags, all, .. } = request;
    match (all, urls.len() + prefixes.len() + tags.len()) {
        (true, 0) => return Ok(Purge::All),
        (false, 1..=ITEMS_MAX) => {}
        _ => {
            return Err(invalid(&format!(
                "expected either `all`, or 1 to {ITEMS_MAX} `urls`, `prefixes` and `tags`"
            )));
        }
    }
    let expected = |text: &str, what: &str| invalid(&format!("`{}` is not {what}", text.escape_debug()));
    let urls = urls.iter().map(|url| {
        Mark::of_url(gate, url).ok_or_else(|| expected(url, "an absolute URL, such as https://example.com/a"))
    });
    let prefixes = prefixes.iter().map(|url| {
        let mark = Mark::of_prefix(url).filter(|_| !url.ends_with('*'));
        mark.ok_or_else(|| {
            expected(url, "an absolute URL without a query or wildcard, such as https://example.com/a")
        })
    });
    let any_tag = tags.first().map(|_| Ok(Mark::ANY_TAG));
    let tags = tags.iter().map(|tag| match tag.trim() {
        tag if tag.is_empty() || tag.contains([',', ' ']) => {
            Err(expected(tag, "one tag; name each tag separately"))
        }
        tag => Ok(Mark::of_tag(tag.as_bytes())),
    });
    urls.chain(prefixes).chain(tags).chain(any_tag).collect::<Result<_, _>>().map(Purge::Marked)
}

/// Refuses a mistyped host, for which a purge would succeed without any effect.
fn check_host(tenant: &Tenant, url: &str) -> Result<(), Problem> {
    let host = url
        .parse::<Uri>()
        .ok()
        .filter(|url| url.scheme().is_some())
        .and_then(|url| url.host()?.parse::<HostPattern>().ok());
    let Some(host) = host else { return Ok(()) };
    let is_claimed = tenant.claims.iter().any(|claim| match (&claim.host, &host) {
        (_, HostPattern::Wildcard(_)) => false,
        (None, _) => true,
        (Some(HostPattern::Wildcard(parent)), _) => {
            host.name().strip_suffix(parent).is_some_and(|labels| labels.ends_with('.'))
        }
        (Some(exact), _) => *exact == host,
    });
    if is_claimed {
        Ok(())
    } else {
        Err(invalid(&format!("`{host}` is not a host of the tenant `{}`", tenant.id)))
    }
}

fn invalid(detail: &str) -> Problem {
    problem(400, "bad-purge", "Invalid purge", detail.to_owned())
}

/// Their hashes must fit into one call between nodes.
const ITEMS_MAX: usize = 100;
