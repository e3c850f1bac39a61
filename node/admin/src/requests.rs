//! Finds finished requests in the tails of all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_api::{FoundRequests, LoggedRequest, Problem, Reported, RequestQuery, UnconfirmedNode};
use graticule_node_base::Reason;
use graticule_node_base::outcome::{Class, RequestResult};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{
    Absent, Access, Answers, Audience, CallError, CallRefusal, CallRouter, Deadline, LargeJson, Pace,
    PeerCall,
};
use graticule_node_control::problems::{bad_query, tenant_index};
use graticule_node_control::tokens::bearer;
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::TailMatches;
use serde::{Deserialize, Serialize};

use super::AdminState;
use super::encoding::in_background;
use super::problems::AdminError;
use super::query::Query;

mod forwarding;

pub(super) use forwarding::forward;

/// Asks for a node's newest matches with a number above `after`, as `region` may see them.
#[derive(Serialize, Deserialize)]
struct FindRequests {
    region: RegionName,
    query: RequestQuery,
    after: u64,
}

/// A node's region, and its matches.
type Matches = LargeJson<(RegionName, TailMatches)>;
/// The number of the last request that each node had at the previous call.
type Cursor = BTreeMap<NodeName, u64>;

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    Query(mut query): Query<RequestQuery>,
) -> Result<Response, AdminError> {
    check(&query)?;
    check_names(&query, &state.shared.snapshot())?;
    let cursor = read_cursor(&query.after.take().unwrap_or_default())
        .ok_or_else(|| bad_query("`after` cannot be read; expected the `next` of an earlier response"))?;
    let ask = |node: NodeName| {
        let after = cursor.get(&node).copied().unwrap_or(0);
        let call = FindRequests { region: state.peers.region.clone(), query: query.clone(), after };
        let (state, token) = (&state, bearer(&headers));
        async move {
            if node == state.peers.node {
                answer_peer(state, call).await.map_err(CallError::from)
            } else {
                state.peers.ask(&node, &call, token).await
            }
        }
    };
    // Few nodes have anything to say about an id.
    let pace = if query.request_id.is_some() { Pace::AllAtOnce } else { Pace::Limited };
    let answers = state.peers.ask_all(Audience::Fleet(Absent::NameDead), pace, Deadline::PerCall, ask).await;
    in_background(state, move |_| Json(merge(answers, cursor, limit(&query)))).await
}

/// Refuses a query that no request can match because of a mistake.
pub(super) fn check(query: &RequestQuery) -> Result<(), Problem> {
    let mut results =
        RequestResult::FAILURES.into_iter().chain([RequestResult::Rejected, RequestResult::Cancelled]);
    let mut is_known = |outcome: &str| {
        ["failed", "refused", "local", "relay", "serve", "redirect", "refuse", "cache"].contains(&outcome)
            || results.any(|result| result.into_str() == outcome)
            || Class::ALL.iter().any(|class| class.label() == outcome)
            || Reason::from_label(outcome).is_some()
            || outcome.parse().is_ok_and(|status: u16| (100..1_000).contains(&status))
    };
    if let Some(outcome) = query.outcome.as_deref().filter(|outcome| !is_known(outcome)) {
        return Err(bad_query(format!(
            "unknown outcome `{outcome}`; expected a status, a class such as 5xx, failed, a result such as timed-out, refused or a refusal reason"
        )));
    }
    if query.path.as_deref().is_some_and(|path| !path.starts_with('/') || path.contains('?')) {
        return Err(bad_query("a path must begin with `/`, and requests are kept without their queries"));
    }
    if query.limit.is_some_and(|limit| !(1..=LIMIT_MAX).contains(&limit)) {
        return Err(bad_query(format!("`limit` must be from 1 to {LIMIT_MAX}")));
    }
    Ok(())
}

/// Refuses a tenant or region that the fleet lacks, because an empty result would suggest that its requests are too old.
fn check_names(query: &RequestQuery, snapshot: &Snapshot) -> Result<(), Problem> {
    if let Some(id) = &query.tenant {
        tenant_index(snapshot, id)?;
    }
    let is_known =
        |name: &str| snapshot.policy.fleet.regions.iter().any(|region| region.name.as_str() == name);
    match query.region.as_deref() {
        Some(name) if !is_known(name) => Err(bad_query(format!("fleet.toml has no region `{name}`"))),
        _ => Ok(()),
    }
}

fn limit(query: &RequestQuery) -> usize {
    query.limit.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX)
}

fn read_cursor(text: &str) -> Option<Cursor> {
    let position = |part: &str| {
        let (node, number) = part.split_once(':')?;
        Some((node.parse().ok()?, number.parse().ok()?))
    };
    text.split_terminator(',').map(position).collect()
}

fn merge(
    Answers { replies, mut missing }: Answers<Matches>,
    mut cursor: Cursor,
    limit: usize,
) -> FoundRequests {
    let mut found = FoundRequests::default();
    for (node, reply) in replies {
        let (region, matches) = match reply.parse() {
            Ok(reply) => reply,
            Err(error) => {
                missing.push((node, error));
                continue;
            }
        };
        let reported = |(_, item)| Reported { reporter: node.clone(), reporter_region: region.clone(), item };
        found.requests.extend(matches.requests.into_iter().map(reported));
        found.requests.sort_by(|one, other| other.item.time.cmp(&one.item.time));
        found.more |= matches.more || found.requests.len() > limit;
        found.requests.truncate(limit);
        found.withheld_by.extend(matches.has_withheld.then(|| node.clone()));
        cursor.insert(node, matches.last_number);
    }
    let explained = |(node, error): (NodeName, CallError)| {
        let error = match error {
            CallError::Dead => "it is down or cut off".to_owned(),
            error => error.to_string(),
        };
        UnconfirmedNode { node, error }
    };
    found.missing_nodes = missing.into_iter().map(explained).collect();
    found.next = cursor.iter().map(|(node, number)| format!("{node}:{number}")).collect::<Vec<_>>().join(",");
    found
}

/// Returns this node's part of the list `requests` for a node of `region`, by key. Call this on the background thread.
pub(super) fn listed(
    state: &AdminState,
    query: &RequestQuery,
    region: Option<&RegionName>,
) -> Vec<(String, LoggedRequest)> {
    let matches = state.shared.find_requests(query, region.map(RegionName::as_str), 0, LISTED_MAX);
    let notice = (matches.has_withheld && query.is_personal()).then(|| {
        let node = state.peers.node.to_string();
        ("withheld".to_owned(), LoggedRequest { node, withheld: true, ..LoggedRequest::default() })
    });
    matches
        .requests
        .into_iter()
        .map(|(number, request)| (number.to_string(), request))
        .chain(notice)
        .collect()
}

/// Drops what each new policy no longer permits here, which includes all requests of a removed or erased tenant.
pub(super) async fn review(state: &Arc<AdminState>) {
    let mut published = state.shared.published();
    loop {
        let policy = Arc::clone(&state.shared.snapshot().policy);
        let reviewed = Arc::clone(state);
        let reviewing = state.background.run(move || {
            reviewed.shared.review_requests();
            reviewed.own_lists.forget_requests();
        });
        // A search checks the rules too.
        let _ = reviewing.await;
        state.shared.another_policy(&policy, &mut published).await;
    }
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, answer_peer);
    router.add(state, forwarding::accept);
}

async fn answer_peer(state: &Arc<AdminState>, call: FindRequests) -> Result<Matches, CallRefusal> {
    let (shared, here) = (Arc::clone(&state.shared), state.peers.region.clone());
    let finding = state.background.run(move || {
        let matches =
            shared.find_requests(&call.query, Some(call.region.as_str()), call.after, limit(&call.query));
        LargeJson::encode(&(here, matches))
    });
    Ok(finding.await?)
}

impl PeerCall for FindRequests {
    type Reply = Matches;
    const PREFIX: &'static str = "/v1/requests/";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Viewer)
    }

    graticule_node_control::json_arguments!();
}

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 500;
/// How many requests each node adds to the list `requests`.
const LISTED_MAX: usize = 250;

#[cfg(test)]
mod tests;
