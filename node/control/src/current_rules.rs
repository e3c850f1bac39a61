//! Confirms again and again that this node's documents are current, while a tenant has `unconfirmed_max`.
//!
//! A confirmation counts from the moment of the question, and only once the node uses what the answer names. It compares
//! no clocks of different nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use graticule_gossip_core::NodeName;
use graticule_node_api::{Finding, WhyStage};
use graticule_node_consensus::history::DocumentKind;
use graticule_node_control::history::HistoryHandle;
use graticule_node_diagnosis::local;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_policy::policy::{Tenant, TenantId};
use graticule_node_shared::Moment;
use rand::seq::IteratorRandom;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::history_position::Position;
use super::{AdminState, remote};

/// Runs until the future is dropped.
pub(super) async fn confirm(state: &AdminState) {
    if let Some(history) = &state.history {
        tokio::join!(follow_leader(state, history), follow_peers(state, history));
    }
}

/// Tells another node the age of this node's confirmation in milliseconds, and a position that includes what was
/// confirmed. The call needs no token, because every node may copy the history.
pub(super) fn answer_remote(state: &AdminState) -> AdminAnswer {
    let Some((at, history)) = by_leader(state).zip(state.history.as_ref()) else {
        return AdminAnswer { status: NOT_CONFIRMED, body: Bytes::new() };
    };
    let age_ms = state.clock.now().since(at).as_millis() + 1;
    let position = Position::of(&history.state().catalogue).encode();
    AdminAnswer { status: CONFIRMED, body: format!("{age_ms} {position}").into() }
}

/// Returns whether a call of another node is one for [`answer_remote`].
pub(super) fn is_remote_call(path: &str) -> bool {
    path == PATH
}

/// Returns the problem of the tenants that this node refuses. Takes a while with many tenants.
pub(super) fn finding(state: &AdminState) -> Option<Finding> {
    let snapshot = state.shared.snapshot();
    let mut tenants = snapshot.policy.tenants.iter();
    let has_expired = |tenant: &&Arc<Tenant>| state.shared.confirmations.have_expired(tenant, &*state.clock);
    let first = tenants.find(has_expired)?;
    let ids = [first].into_iter().chain(tenants.filter(has_expired)).map(|tenant| tenant.id.to_string());
    Some(local::unconfirmed_rules(
        state.node.as_str(),
        state.region.as_str(),
        ids.collect(),
        age(state, &first.id),
    ))
}

/// Explains the limit of a tenant, if it has one.
pub(super) fn stage(state: &AdminState, tenant: &Tenant) -> Option<WhyStage> {
    let limit = tenant.unconfirmed_max?;
    let has_expired = state.shared.confirmations.have_expired(tenant, &*state.clock);
    let detail = if state.history.is_some() {
        format!("{}; the limit is {} s", age(state, &tenant.id), limit.as_secs())
    } else {
        "no effect, because this node has no history".to_owned()
    };
    let result = if has_expired { "refuses" } else { "passes" };
    Some(WhyStage { stage: "unconfirmed_max".to_owned(), route: None, result: result.to_owned(), detail })
}

fn age(state: &AdminState, tenant: &TenantId) -> String {
    match state.shared.confirmations.current().and_then(|known| known.confirmed_at(tenant)) {
        Some(at) => format!("the rules were last confirmed {} s ago", state.clock.now().since(at).as_secs()),
        None => "the rules have not been confirmed since the node started".to_owned(),
    }
}

/// Asks the leader, which answers only after a majority of the voters has confirmed that it leads.
async fn follow_leader(state: &AdminState, history: &HistoryHandle) {
    let shared = &state.shared;
    loop {
        let started_at = Instant::now();
        let asked_at = state.clock.now();
        let is_starting = *shared.readiness.outdated.borrow();
        if shared.snapshot().policy.needs_confirmations {
            if let Ok(Ok(known)) = timeout(LEADER_WAIT_MAX, history.confirmed_state()).await {
                let position = Position::of(&known.catalogue);
                drop(known);
                record(state, history, asked_at, &position).await;
            }
        } else if !is_starting {
            shared
                .confirmations
                .replace(shared.confirmations.current().unwrap_or_default().without_limits(asked_at));
        }
        sleep_until(started_at + if is_starting { START_INTERVAL } else { INTERVAL }).await;
    }
}

/// Takes over the confirmations of other nodes while the leader's do not arrive. Each step can only make them older.
async fn follow_peers(state: &AdminState, history: &HistoryHandle) {
    loop {
        sleep(PEER_INTERVAL).await;
        let known = by_leader(state);
        let is_recent = known.is_some_and(|at| state.clock.now().since(at) < INTERVAL + PEER_INTERVAL);
        if is_recent || !state.shared.snapshot().policy.needs_confirmations {
            continue;
        }
        let view = Arc::clone(&state.view.borrow());
        // Each other member would have to be dialled.
        let kept: BTreeSet<_> = state.tunnels.borrow().iter().map(|tunnel| tunnel.node.clone()).collect();
        let others = view.live().map(|live| live.node.clone()).filter(|node| kept.contains(node));
        let peers = others.sample(&mut state.world.random.generator(), PEERS_ASKED_MAX);
        let asking: Vec<_> = peers.into_iter().map(|peer| follow_peer(state, history, peer)).collect();
        join_all(asking).await;
    }
}

async fn follow_peer(state: &AdminState, history: &HistoryHandle, peer: NodeName) {
    let asked_at = state.clock.now();
    let answer = remote::ask(state, &peer, AdminCall { path: PATH.to_owned(), token: None }).await;
    if let Some((at, position)) = answer.ok().and_then(|answer| read(&answer, asked_at))
        && Some(at) > by_leader(state)
    {
        record(state, history, at, &position).await;
    }
}

/// Returns the time of a peer's confirmation on this node's clock, at the earliest.
fn read(answer: &AdminAnswer, asked_at: Moment) -> Option<(Moment, Position)> {
    let text = str::from_utf8(&answer.body).ok().filter(|_| answer.status == CONFIRMED)?;
    let (age_ms, position) = text.split_once(' ')?;
    // The clock of a machine that has just booted does not reach back that far.
    let at = asked_at.as_micros().checked_sub(age_ms.parse::<u64>().ok()?.checked_mul(1_000)?)?;
    Some((Moment::from_micros(at), Position::decode(position)?))
}

/// Records that `position` was current `at` that time, once the node uses it.
async fn record(state: &AdminState, history: &HistoryHandle, at: Moment, position: &Position) {
    if timeout(ACTIVATION_WAIT_MAX, position.until_in_use(state, history)).await.is_ok()
        && let Some(refused) = refused_tenants(state, history)
    {
        let confirmations = &state.shared.confirmations;
        confirmations.replace(confirmations.current().unwrap_or_default().confirmed(at, refused));
    }
}

/// Returns the tenants whose current documents this node refuses; `None` if that may concern all.
fn refused_tenants(state: &AdminState, history: &HistoryHandle) -> Option<Vec<TenantId>> {
    let mut tenants = state.shared.reloads.kept_tenants(REFUSED_TENANTS_MAX)?;
    for rejected in &history.state().rejected {
        match rejected.path.kind() {
            DocumentKind::Tenant(id) if tenants.len() < REFUSED_TENANTS_MAX => tenants.push(id),
            _ => return None,
        }
    }
    Some(tenants)
}

fn by_leader(state: &AdminState) -> Option<Moment> {
    state.shared.confirmations.current()?.by_leader()
}

/// The path between nodes.
const PATH: &str = "/v1/confirmed";
const CONFIRMED: u16 = 200;
const NOT_CONFIRMED: u16 = 404;

/// Less than half of [`Tenant::UNCONFIRMED_MIN`].
const INTERVAL: Duration = Duration::from_secs(2);
/// The interval while clients wait for a node that has just started.
const START_INTERVAL: Duration = Duration::from_millis(100);
const PEER_INTERVAL: Duration = Duration::from_millis(500);
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);
const ACTIVATION_WAIT_MAX: Duration = Duration::from_secs(10);
const PEERS_ASKED_MAX: usize = 3;
/// With more, nothing is confirmed.
const REFUSED_TENANTS_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use graticule_node_consensus::history::Catalogue;

    use super::*;

    #[test]
    fn confirmation_of_a_peer_is_as_old_as_it_says_at_the_time_of_the_question() {
        let position = Position::of(&Catalogue::default()).encode();
        let time = |status, body: String| {
            read(&AdminAnswer { status, body: body.into() }, Moment::from_millis(5_000)).map(|(at, _)| at)
        };
        assert_eq!(time(CONFIRMED, format!("1500 {position}")), Some(Moment::from_millis(3_500)));
        assert_eq!(time(NOT_CONFIRMED, format!("1500 {position}")), None);
        for age in ["5001", "-1", "18446744073709551615", ""] {
            assert_eq!(time(CONFIRMED, format!("{age} {position}")), None, "{age}");
        }
        assert_eq!(time(CONFIRMED, "1 !".to_owned()), None);
    }
}
