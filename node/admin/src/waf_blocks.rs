//! Looks up a request id among the requests that the firewalls of all nodes have objected to.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use graticule_gossip_core::{MemberState, NodeName};
use graticule_node_api::{WafBlock, WafBlockQuery, WafBlocks, WafMatch};
use graticule_node_base::RegionIndex;
use graticule_node_base::waf_outcome::Verdict;
use graticule_node_http::headers::REQUEST_ID_BYTES_MAX;
use graticule_node_http::path;
use graticule_node_mesh::framing::AdminCall;
use graticule_node_routing::decide::{Snapshot, permitted_regions};
use graticule_node_telemetry::access_log::rfc_3339;
use graticule_node_waf_core::Block;

use super::{AdminState, access, problems, remote};

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<WafBlockQuery>, QueryRejection>,
) -> Response {
    match problems::parameters(query) {
        Ok(query) => {
            Json(everywhere(&state, &query.request_id, access::bearer(&headers)).await).into_response()
        }
        Err(problem) => problems::problem(problem),
    }
}

/// Returns the answer to another node's call, if it is such a call.
pub(super) fn answer_remote(state: &AdminState, path: &str) -> Option<Vec<WafBlock>> {
    let (region, request_id) = path.strip_prefix(REMOTE_PREFIX)?.split_once('/')?;
    let snapshot = state.shared.snapshot();
    let asking = region.parse().ok().and_then(|name| snapshot.policy.fleet.region_by_name(&name));
    Some(here(state, &snapshot, request_id, asking))
}

async fn everywhere(state: &AdminState, request_id: &str, token: Option<&str>) -> WafBlocks {
    if request_id.len() > REQUEST_ID_BYTES_MAX {
        return WafBlocks::default();
    }
    let call = AdminCall {
        path: format!("{REMOTE_PREFIX}{}/{request_id}", state.region.as_str()),
        token: token.map(str::to_owned),
    };
    let view = Arc::clone(&state.view.borrow());
    let mut calls = Vec::new();
    let mut silent_nodes = Vec::new();
    for member in view.members.values() {
        let node = &member.announcement.node;
        if *node == state.node || member.state() == MemberState::Left {
            continue;
        }
        if member.alive {
            let call = call.clone();
            calls.push(async move { (node.clone(), at_peer(state, node, call).await) });
        } else {
            silent_nodes.push(node.clone());
        }
    }
    let answers: Vec<_> = stream::iter(calls).buffer_unordered(CALLS_MAX).collect().await;
    let snapshot = state.shared.snapshot();
    let mut blocks = here(state, &snapshot, request_id, Some(snapshot.here.region));
    for (node, answer) in answers {
        match answer {
            Some(found) => blocks.extend(found),
            None => silent_nodes.push(node),
        }
    }
    blocks.sort_by(|one, other| other.time.cmp(&one.time));
    silent_nodes.sort();
    WafBlocks { blocks, silent_nodes }
}

async fn at_peer(state: &AdminState, node: &NodeName, call: AdminCall) -> Option<Vec<WafBlock>> {
    let answer = remote::ask(state, node, call).await.ok().filter(|answer| answer.status == 200)?;
    serde_json::from_slice(&answer.body).ok()
}

/// Returns the blocks that the current rules of their tenants let this node keep, as the region `asking` may see them.
fn here(
    state: &AdminState,
    snapshot: &Snapshot,
    request_id: &str,
    asking: Option<RegionIndex>,
) -> Vec<WafBlock> {
    let shown = |block: &Arc<Block>| {
        let tenant = snapshot.policy.tenant(snapshot.policy.tenant_in_life(&block.tenant, &block.life)?)?;
        let path = path::read(&block.path).ok()?;
        let is_permitted = |region| {
            let permits = |path: &str| permitted_regions(tenant, path, block.client).contains(region);
            permits(&path.path) && path.alternatives.iter().all(|path| permits(path))
        };
        let has_fields = asking.is_some_and(is_permitted);
        let verdict = block.outcome.verdict.as_ref();
        is_permitted(snapshot.here.region).then(|| WafBlock {
            time: rfc_3339(block.time_s),
            node: state.node.clone(),
            tenant: block.tenant.to_string(),
            result: block.outcome.result.label().to_owned(),
            score: verdict.map(|verdict| verdict.score),
            matches: verdict.map(|verdict| matches(verdict, has_fields)).unwrap_or_default(),
            fields_withheld: !has_fields,
        })
    };
    state.shared.firewall.blocks(request_id.as_bytes()).iter().filter_map(shown).collect()
}

fn matches(verdict: &Verdict, has_fields: bool) -> Vec<WafMatch> {
    let explained = verdict.matches.iter().map(|found| WafMatch {
        rule: found.rule,
        message: Some(found.message.clone()),
        field: if has_fields { found.field.clone() } else { None },
    });
    let others = verdict.rules.iter().filter(|rule| verdict.matches.iter().all(|found| found.rule != **rule));
    explained.chain(others.map(|&rule| WafMatch { rule, message: None, field: None })).collect()
}

const REMOTE_PREFIX: &str = "/v1/waf/blocks/";
/// The number of calls to other nodes that are under way at once.
const CALLS_MAX: usize = 32;
