//! Responds to the calls of peers about missed purges.
//!
//! They need no token, which could not be saved. A node that lies in them can only empty caches.

use std::sync::Arc;

use graticule_gossip_core::NodeName;
use graticule_node_cache_core::MissedPurge;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};

use super::catch_up;
use super::missed::{PREFIX, add};
use super::order::call;
use crate::AdminState;

pub(crate) fn is_peer_call(path: &str) -> bool {
    path.starts_with(PREFIX)
}

/// Responds to a call for which [`is_peer_call`] holds.
pub(crate) async fn answer_peer(state: &AdminState, call: &AdminCall) -> AdminAnswer {
    let body = respond(state, call).await;
    AdminAnswer { status: if body.is_some() { 200 } else { 404 }, body: body.unwrap_or_default().into() }
}

async fn respond(state: &AdminState, call: &AdminCall) -> Option<String> {
    let store = &state.missed_purges;
    let now = state.clock.now();
    match call.path.strip_prefix(PREFIX)?.split_once('/')? {
        // The first line says for how many milliseconds this node has known all purges that were missed.
        ("of", node) => {
            let memory =
                store.known_since.map_or("all".to_owned(), |at| now.since(at).as_millis().to_string());
            let records = store.table().of_node(&node.parse().ok()?);
            Some(format!("{memory}\n{}", MissedPurge::write(&records, now)))
        }
        ("record", id) => {
            let record = store.table().get(u64::from_str_radix(id, 16).ok()?)?.clone();
            Some(MissedPurge::write(&[record], now))
        }
        ("copy", source) => {
            let (holder, id) = source.split_once('/')?;
            let holder = holder.parse().ok()?;
            let id = u64::from_str_radix(id, 16).ok()?;
            copy(state, &holder, id, call.token.as_deref()).await.then(String::new)
        }
        ("ask", holder) => {
            let holder = holder.parse().ok()?;
            catch_up::ask(state, &holder).await.map(|_| String::new())
        }
        _ => None,
    }
}

/// Returns whether the record has arrived. It is too long for the path of a call.
async fn copy(state: &AdminState, holder: &NodeName, id: u64, token: Option<&str>) -> bool {
    let answer = call(state, holder, AdminCall { path: format!("{PREFIX}record/{id:x}"), token: None }).await;
    let read =
        |answer: AdminAnswer| MissedPurge::read(str::from_utf8(&answer.body).ok()?, state.clock.now())?.pop();
    let Some(mut record) = answer.ok().and_then(read) else { return false };
    record.token = token.map(Arc::from);
    record.nodes.remove(&state.node);
    // Nothing is kept for a tenant that may have been erased.
    if record
        .tenant
        .as_ref()
        .is_none_or(|tenant| state.shared.snapshot().policy.tenant_by_id(tenant).is_some())
    {
        add(state, record);
    }
    true
}
