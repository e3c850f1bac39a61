//! Asks other nodes which events they have delivered, and answers them. No token is needed, because the calls have only
//! hashes of what every node may copy.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use graticule_gossip_core::NodeName;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use tokio::time::{Instant, timeout};

use super::fact::{Owner, Subject};
use super::outbox::PeerAnswer;
use crate::{AdminState, remote};

/// The other nodes, as far as one destination is concerned.
#[derive(Default)]
pub(super) struct Peers {
    /// Until when a node is not asked, because it has not answered or lacks the destination.
    skipped: RefCell<BTreeMap<NodeName, Instant>>,
}

impl Peers {
    /// Returns the answers of the live nodes that have this destination.
    pub(super) async fn ask(
        &self,
        state: &AdminState,
        destination: &str,
        owner: &Owner,
        subjects: &[Subject],
    ) -> Vec<PeerAnswer> {
        let subjects: Vec<_> = subjects.iter().map(|subject| subject.0.to_string()).collect();
        let life = owner.life.as_deref().unwrap_or_default();
        let path = &format!("{PATH}{destination}/{}/{life}/{}", owner.tenant, subjects.join(","));
        let view = Arc::clone(&state.view.borrow());
        self.skipped.borrow_mut().retain(|_, until| *until > Instant::now());
        let alive = view
            .members
            .values()
            .filter(|member| member.alive)
            .map(|member| member.announcement.node.clone());
        let nodes: Vec<_> =
            alive.filter(|node| *node != state.node && !self.skipped.borrow().contains_key(node)).collect();
        let ask = |node: NodeName| async move {
            let call = AdminCall { path: path.clone(), token: None };
            let answer =
                timeout(ANSWER_TIME_MAX, remote::ask(state, &node, call)).await.ok().and_then(Result::ok);
            let read = answer.as_ref().filter(|answer| answer.status == 200);
            if let Some(mut read) =
                read.and_then(|answer| serde_json::from_slice::<PeerAnswer>(&answer.body).ok())
            {
                read.goes_first = node < state.node;
                return Some(read);
            }
            let is_without = answer.is_some_and(|answer| (400..500).contains(&answer.status));
            let time = if is_without { WITHOUT_DESTINATION_SKIPPED } else { SILENT_SKIPPED };
            self.skipped.borrow_mut().insert(node, Instant::now() + time);
            None
        };
        let answers: Vec<_> =
            stream::iter(nodes).map(ask).buffer_unordered(CONCURRENT_NODES_MAX).collect().await;
        answers.into_iter().flatten().collect()
    }
}

/// Returns whether a call of another node is one for [`answer_peer`].
pub(crate) fn is_peer_call(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Responds if the call of another node is about events.
pub(crate) async fn answer_peer(state: &AdminState, path: &str) -> Option<AdminAnswer> {
    let inquiry = path.strip_prefix(PATH)?;
    let empty = |status| AdminAnswer { status, body: Bytes::new() };
    let Some((at, owner, subjects)) = parse(state, inquiry) else { return Some(empty(404)) };
    let answering = state.webhooks.with(state, move |outboxes, _| {
        serde_json::to_vec(&outboxes.all[at].answer(&owner, &subjects)).unwrap_or_default()
    });
    Some(answering.await.map_or_else(|_| empty(503), |body| AdminAnswer { status: 200, body: body.into() }))
}

fn parse(state: &AdminState, inquiry: &str) -> Option<(usize, Owner, Vec<Subject>)> {
    let [destination, tenant, life, subjects] = inquiry.split('/').collect::<Vec<_>>()[..] else {
        return None;
    };
    let at = state.webhooks.config()?.destinations.iter().position(|known| known.name == destination)?;
    let owner = Owner { tenant: tenant.to_owned(), life: (!life.is_empty()).then(|| life.to_owned()) };
    Some((at, owner, subjects.split(',').filter_map(|subject| subject.parse().ok().map(Subject)).collect()))
}

/// The path between nodes, which the destination, the tenant, its life and the subjects follow.
const PATH: &str = "/v1/webhook-marks/";
const ANSWER_TIME_MAX: Duration = Duration::from_secs(3);
const CONCURRENT_NODES_MAX: usize = 4;
const WITHOUT_DESTINATION_SKIPPED: Duration = Duration::from_secs(30);
const SILENT_SKIPPED: Duration = Duration::from_secs(5);
