//! Asks every known node to confirm a change, and names those that do not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_gossip_core::{Announcement, Member, MemberState, NodeName, View};
use graticule_node_api::UnconfirmedNode;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{AdminState, RemoteCall};

/// What the known nodes have said about a change, ordered by name.
#[derive(Debug)]
pub(super) struct Answers<T> {
    pub(super) confirmed: Vec<(NodeName, T)>,
    pub(super) unconfirmed: Vec<UnconfirmedNode>,
    /// Those of `unconfirmed` that are alive, and have not answered in time.
    pub(super) late: Vec<NodeName>,
}

enum Answer<T> {
    /// The error says why the node will not confirm.
    Given(Result<T, String>),
    Late,
    /// It is dead, or has left.
    Gone,
}

/// Waits up to `time` until `ask` has a result for every node, including this one.
///
/// Only an answer confirms, so a node that has just been cut off is named too. A node that gossip considers dead is
/// named without being waited for.
pub(super) async fn ask_all<T, F>(
    state: &AdminState,
    time: Duration,
    ask: impl Fn(NodeName) -> F,
) -> Answers<T>
where
    F: Future<Output = Result<T, String>>,
{
    // A node that has just started may not know all others yet.
    let mut joining = state.shared.readiness.joining.subscribe();
    let _ = timeout(JOIN_WAIT_MAX, async { drop(joining.wait_for(|is_joining| !is_joining).await) }).await;

    // A node that returns meanwhile is asked too, or it would be neither among the answers nor among the departed.
    let mut given = BTreeMap::new();
    let began_at = state.clock.now();
    loop {
        let nodes: Vec<_> = known_nodes(state).into_keys().filter(|node| !given.contains_key(node)).collect();
        if nodes.is_empty() {
            break;
        }
        let rest = time.saturating_sub(state.clock.now().since(began_at));
        let waiting: Vec<_> = nodes.iter().map(|node| answer(state, node, rest, ask(node.clone()))).collect();
        let round = join_all(waiting).await;
        given.extend(nodes.into_iter().zip(round));
    }
    let still_known = known_nodes(state);
    let mut answers = Answers { confirmed: Vec::new(), unconfirmed: Vec::new(), late: Vec::new() };
    for (node, answer) in given {
        match answer {
            Answer::Given(Ok(value)) => answers.confirmed.push((node, value)),
            Answer::Given(Err(error)) => answers.unconfirmed.push(UnconfirmedNode { node, error }),
            Answer::Gone if !still_known.contains_key(&node) => {}
            Answer::Gone => answers.unconfirmed.push(UnconfirmedNode { node, error: DEAD.to_owned() }),
            Answer::Late => {
                answers.late.push(node.clone());
                let error =
                    format!("it is slow or cannot be reached, and was awaited for {} s", time.as_secs());
                answers.unconfirmed.push(UnconfirmedNode { node, error });
            }
        }
    }
    answers
}

/// Returns all known nodes, none of which can confirm a change before its rollout has ended.
pub(super) fn during_rollout(state: &AdminState) -> Vec<UnconfirmedNode> {
    let nodes = known_nodes(state).into_iter();
    let error = |is_alive| if is_alive { "the rollout has not ended" } else { DEAD };
    nodes.map(|(node, is_alive)| UnconfirmedNode { node, error: error(is_alive).to_owned() }).collect()
}

/// Returns the nodes that do not respond, and have neither left in order nor been revoked.
pub(super) fn dead_members(state: &AdminState) -> Vec<Member> {
    let snapshot = state.shared.snapshot();
    let view = Arc::clone(&state.view.borrow());
    let may_be_running = |member: &&Member| {
        let node = &member.announcement.node;
        member.state() == MemberState::Dead
            && *node != state.node
            && !snapshot.policy.fleet.revoked.contains(node)
    };
    view.members.values().filter(may_be_running).cloned().collect()
}

/// Like [`dead_members`], with the reason.
pub(super) fn dead_nodes(state: &AdminState) -> Vec<UnconfirmedNode> {
    let nodes = dead_members(state).into_iter().map(|member| member.announcement.node);
    nodes.map(|node| UnconfirmedNode { node, error: DEAD.to_owned() }).collect()
}

/// Returns the nodes that have left in order, and are neither back nor forgotten. Nobody can tell whether one has ended
/// for good, or has started again where it reaches no other node.
///
/// Except with [`ask_all`], list absent nodes before asking the others: one may return meanwhile.
pub(super) fn departed(state: &AdminState) -> Vec<Announcement> {
    let snapshot = state.shared.snapshot();
    let view = Arc::clone(&state.view.borrow());
    let may_return = |left: &Announcement| {
        left.node != state.node
            && view.member(&left.node).is_none_or(|member| member.state() == MemberState::Left)
            && snapshot.policy.fleet.region_by_name(&left.region).is_some()
    };
    state.members.roster().departed().filter(may_return).collect()
}

/// Returns the names of the [`departed`] nodes.
pub(super) fn left_nodes(state: &AdminState) -> Vec<NodeName> {
    departed(state).into_iter().map(|left| left.node).collect()
}

/// Calls a node without a token until `read` accepts its response.
pub(super) async fn call_until<T>(
    state: &AdminState,
    node: &NodeName,
    path: &str,
    read: impl Fn(AdminAnswer) -> Option<T>,
) -> T {
    loop {
        let (answer, answered) = oneshot::channel();
        let call = AdminCall { path: path.to_owned(), token: None };
        // Waits for room in the queue, because the calls of one batch all ask at the same moment. If the queue is closed,
        // the call is dropped, and has no response.
        drop(state.remote.send(RemoteCall { node: node.clone(), call, may_pass_on: true, answer }).await);
        if let Ok(Ok(answer)) = answered.await
            && let Some(accepted) = read(answer)
        {
            return accepted;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Returns the nodes that may be serving clients, and whether each is alive.
fn known_nodes(state: &AdminState) -> BTreeMap<NodeName, bool> {
    let view = Arc::clone(&state.view.borrow());
    let dead = dead_members(state).into_iter().map(|member| (member.announcement.node, false));
    let live = view.live().map(|live| &live.node).chain([&state.node]);
    dead.chain(live.map(|node| (node.clone(), true))).collect()
}

async fn answer<T>(
    state: &AdminState,
    node: &NodeName,
    time: Duration,
    asking: impl Future<Output = Result<T, String>>,
) -> Answer<T> {
    let mut view = state.view.clone();
    let is_gone = |view: &View| *node != state.node && view.member(node).is_none_or(|member| !member.alive);
    let until_gone = async {
        let is_stopping = view.wait_for(|view| is_gone(view)).await.is_err();
        if is_stopping {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        () = until_gone => Answer::Gone,
        given = timeout(time, asking) => given.map_or(Answer::Late, Answer::Given),
    }
}

/// Why a dead node has not confirmed.
pub(super) const DEAD: &str = "it is down or cut off, and may still serve clients as before";
/// Long enough for gossip to notice that a node has died.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(20);
/// How long a node waits for a change before it responds. Calls between nodes may take 3 s.
pub(super) const ANSWER_DELAY_MAX: Duration = Duration::from_secs(2);
const JOIN_WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::watch;

    use super::*;
    use crate::tests::state;

    fn names(unconfirmed: &[UnconfirmedNode]) -> Vec<&str> {
        unconfirmed.iter().map(|unconfirmed| unconfirmed.node.as_str()).collect()
    }

    #[tokio::test]
    async fn dead_node_is_named_without_being_asked_and_one_that_has_left_is_not() {
        let (state, _calls) = state();
        let answers = ask_all(&state, Duration::MAX, |node| async move {
            assert_ne!(node.as_str(), "old-1");
            Ok(())
        });
        let answers = answers.await;
        assert_eq!((answers.confirmed.len(), answers.late.len()), (2, 0));
        assert_eq!(names(&answers.unconfirmed), ["old-1"]);
        assert_eq!(names(&during_rollout(&state)), ["edge-1", "node-1", "old-1"]);
    }

    #[tokio::test]
    async fn node_that_returns_while_others_answer_is_asked_too() {
        let (mut state, _calls) = state();
        let all = Arc::clone(&state.view.borrow());
        let mut others = View::clone(&all);
        others.members.retain(|node, _| node.as_str() != "edge-1");
        let views = watch::Sender::new(Arc::new(others));
        state.view = views.subscribe();
        let ask = |node: NodeName| {
            views.send_replace(Arc::clone(&all));
            async move { if node.as_str() == "edge-1" { Err("it is behind".to_owned()) } else { Ok(()) } }
        };
        assert_eq!(names(&ask_all(&state, Duration::MAX, ask).await.unconfirmed), ["edge-1", "old-1"]);
    }

    #[tokio::test]
    async fn silent_node_is_named_whether_or_not_gossip_notices() {
        let (mut state, _calls) = state();
        let views = watch::Sender::new(Arc::clone(&state.view.borrow()));
        state.view = views.subscribe();
        let ask =
            |node: NodeName| async move { if node.as_str() == "edge-1" { pending().await } else { Ok(()) } };

        let answers = ask_all(&state, Duration::from_millis(10), ask).await;
        assert_eq!((names(&answers.unconfirmed), answers.late.len()), (vec!["edge-1", "old-1"], 1));

        let dying = async {
            let members = |view: &mut Arc<View>| {
                Arc::make_mut(view).members.get_mut(&"edge-1".parse::<NodeName>().unwrap()).unwrap().alive =
                    false;
            };
            tokio::task::yield_now().await;
            views.send_modify(members);
        };
        let (answers, ()) = tokio::join!(ask_all(&state, Duration::MAX, ask), dying);
        assert_eq!((names(&answers.unconfirmed), answers.late.len()), (vec!["edge-1", "old-1"], 0));
    }
}
