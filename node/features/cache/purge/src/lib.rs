//! Purges a tenant's stored responses at all nodes of its regions.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use graticule_gossip_core::{Member, MemberState, NodeName, RegionName, View};
use graticule_node_api::{NewPurge, Problem, Purged, UnconfirmedPurge};
use graticule_node_cache_core::{InvalidItem, MissedPurge, Purge, Selection};
use graticule_node_policy::policy::{Cache, Gate, HostPattern, Tenant, TenantId};
use graticule_node_shared::Moment;
use rand::RngExt;

use super::{AdminState, access, confirmation, problem, problems, responses};

mod answers;
mod catch_up;
mod delivery;
mod missed;
mod order;
mod retries;

pub(super) use answers::{answer_peer, is_peer_call};
pub use missed::MissedPurgeStore;
pub(super) use order::Order;
use order::Unconfirmed;
pub use retries::PurgeRetries;

/// A purge, and one that removes at least as much at the nodes of release 0.3.0.
struct Orders {
    current: Order,
    earlier: Order,
}

/// Completes the purges that other nodes, or this one, have not confirmed. Never ends.
pub(super) async fn complete(state: &AdminState) {
    tokio::join!(retries::retry(state), delivery::run(state), catch_up::run(state));
}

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
    let gate = tenant.gate.as_deref();
    let orders = Orders::of(request, tenant, token)?;
    let caches = gate.into_iter().flat_map(Gate::all_routes).filter_map(|route| route.cache.as_ref());
    // A node that cannot be reached may have an earlier document, with a longer `ttl_max`.
    let expires =
        state.clock.now() + caches.map(|cache| cache.table.ttl_max).fold(Cache::DEFAULT_TTL_MAX, Ord::max);

    let regions = tenant.permitted_regions();
    let mut purged = Purged::default();
    if regions.contains(snapshot.here.region) {
        orders.current.apply(state);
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
    let departed = confirmation::departed(state).into_iter();
    let peers = view.members.values().filter(may_store).collect::<Vec<_>>();
    let results =
        join_all(peers.iter().map(|peer| orders.to(peer).send(state, &peer.announcement.node))).await;
    let mut absent = Vec::new();
    for (member, result) in peers.into_iter().zip(results) {
        let peer = &member.announcement.node;
        let Err(Unconfirmed { mut error, is_refused }) = result else {
            purged.confirmed.push(peer.clone());
            continue;
        };
        if !member.alive {
            error = format!("{error}; if it is gone for good, run `graticule forget {peer}`");
        }
        if is_refused {
            state.purge_retries.add(peer, orders.to(member).clone(), expires);
        } else {
            absent.push(member);
        }
        purged.unconfirmed.push(UnconfirmedPurge { node: peer.clone(), error });
    }
    if !absent.is_empty() {
        let witnesses = witnesses(state, &view, &purged);
        missed::keep(state, orders.missed_by(state, &absent, expires), &witnesses).await;
    }
    purged.confirmed.sort();
    let is_permitted = |region| fleet.region_by_name(&region).is_some_and(|region| regions.contains(region));
    purged.left_nodes = departed.filter_map(|left| is_permitted(left.region).then_some(left.node)).collect();
    tracing::info!(tenant = %id, confirmed = purged.confirmed.len(), unconfirmed = purged.unconfirmed.len(), "purged the cache");
    Ok(purged)
}

impl Orders {
    fn of(request: &NewPurge, tenant: &Tenant, token: Option<&str>) -> Result<Self, Problem> {
        let order = |purge| Order { tenant: tenant.id.clone(), purge, token: token.map(str::to_owned) };
        match (request.all, request.urls.len() + request.prefixes.len() + request.tags.len()) {
            (true, 0) => Ok(Self { current: order(Purge::All), earlier: order(Purge::All) }),
            (false, 1..=ITEMS_MAX) => {
                let selection = selection(request, tenant)?;
                Ok(Self {
                    current: order(selection.purge()),
                    earlier: order(selection.purge_for_earlier_release()),
                })
            }
            _ => Err(invalid(&format!(
                "expected either `all`, or 1 to {ITEMS_MAX} `urls`, `prefixes` and `tags`"
            ))),
        }
    }

    fn to(&self, member: &Member) -> &Order {
        if is_of_earlier_release(member) { &self.earlier } else { &self.current }
    }

    /// Returns a record for each release of the absent nodes.
    fn missed_by(&self, state: &AdminState, absent: &[&Member], expires: Moment) -> Vec<MissedPurge> {
        let record = |order: &Order, is_earlier: bool| {
            let members = absent.iter().filter(|member| is_of_earlier_release(member) == is_earlier);
            let nodes: BTreeSet<_> = members.map(|member| member.announcement.node.clone()).collect();
            (!nodes.is_empty()).then(|| MissedPurge {
                id: state.world.random.generator().random(),
                tenant: Some(order.tenant.clone()),
                purge: order.purge.to_string().into(),
                nodes,
                expires,
                token: if is_earlier { order.token.as_deref().map(Arc::from) } else { None },
            })
        };
        record(&self.current, false).into_iter().chain(record(&self.earlier, true)).collect()
    }
}

fn is_of_earlier_release(member: &Member) -> bool {
    member.announcement.document_format < Cache::WILDCARD_FORMAT
}

/// Returns the peers that keep a purge for the absent nodes too: those that have confirmed it, or have a tunnel.
fn witnesses(state: &AdminState, view: &View, purged: &Purged) -> Vec<NodeName> {
    let tunnels = Arc::clone(&state.tunnels.borrow());
    let connected = tunnels.iter().filter(|tunnel| tunnel.reason.is_none()).map(|tunnel| &tunnel.node);
    let mut nodes: BTreeSet<_> = connected.chain(&purged.confirmed).collect();
    nodes.remove(&state.node);
    for unconfirmed in &purged.unconfirmed {
        nodes.remove(&unconfirmed.node);
    }
    let is_able = |member: &Member| member.alive && !is_of_earlier_release(member);
    nodes.into_iter().filter(|node| view.member(node).is_some_and(is_able)).cloned().collect()
}

fn selection(request: &NewPurge, tenant: &Tenant) -> Result<Selection, Problem> {
    let refusal = |item: &str, fault: InvalidItem| invalid(&format!("`{}` {fault}", item.escape_debug()));
    let mut selection = Selection::default();
    for url in &request.urls {
        let host = selection.add_url(tenant.gate.as_deref(), url).map_err(|fault| refusal(url, fault))?;
        check_host(tenant, &host)?;
    }
    for prefix in &request.prefixes {
        check_host(tenant, &selection.add_prefix(prefix).map_err(|fault| refusal(prefix, fault))?)?;
    }
    for tag in &request.tags {
        selection.add_tag(tag).map_err(|fault| refusal(tag, fault))?;
    }
    Ok(selection)
}

/// Refuses a mistyped host, for which a purge would succeed without any effect.
fn check_host(tenant: &Tenant, host: &str) -> Result<(), Problem> {
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let is_claimed = tenant.claims.iter().any(|claim| match &claim.host {
        None => true,
        Some(HostPattern::Wildcard(parent)) => {
            name.strip_suffix(parent.as_str()).is_some_and(|labels| labels.ends_with('.'))
        }
        Some(HostPattern::Exact(exact)) => *exact == name,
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
