//! Carries calls about quotas between nodes, and answers them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_consensus::count::CountKey;
use graticule_node_consensus::history::{Entry, Request, Response};
use graticule_node_consensus::quota::{Allocator, Answer, Bookkeeper, Call, Surroundings};
use graticule_node_mesh::framing::StreamKind;
use quinn::{RecvStream, SendStream};
use tokio::sync::Notify;

use super::Mesh;
use super::streams::{exchange, read_all};

/// The state machines that answer calls. They are never borrowed across an `await`.
#[derive(Debug, Default)]
pub(crate) struct QuotaBooks {
    /// `None` before the first quota.
    pub(crate) bookkeeper: RefCell<Option<Bookkeeper>>,
    /// `None` unless this node leads.
    pub(crate) allocator: RefCell<Option<Allocator>>,
    /// Until when no other node can have begun to grant allowances.
    pub(crate) confirmed_until: Cell<Moment>,
    /// This node leads, and was called without having an allocator.
    pub(crate) allocator_wanted: Notify,
}

impl Mesh {
    /// Returns the leader of the history, if it is known.
    pub(crate) fn leader(&self) -> Option<NodeName> {
        self.history.as_ref()?.state().status.leader.clone()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader().is_some_and(|leader| leader == self.shared.snapshot().here.node)
    }

    /// Calls `decide` with this node's bookkeeper, if it has one.
    pub(crate) fn with_bookkeeper<T>(
        &self,
        decide: impl FnOnce(&mut Bookkeeper, &Surroundings<'_>) -> T,
    ) -> Option<T> {
        let snapshot = self.shared.snapshot();
        let state = self.history.as_ref().map(crate::history::HistoryHandle::state);
        // A history that was not founded is like none.
        let state = state.filter(|state| state.catalogue.index() > 0 || !state.status.has_started);
        let catalogue = state.as_ref().map(|state| &*state.catalogue);
        let voters =
            catalogue.map_or(0, |catalogue| catalogue.voters().filter(|voter| voter.is_voter).count());
        let before = self
            .view
            .borrow()
            .live()
            .filter(|other| !other.draining && other.node < snapshot.here.node)
            .count();
        let census = snapshot
            .budgets
            .limits_models()
            .then(|| [self.census(|_| true), self.census(|other| other.node < snapshot.here.node)]);
        let surroundings = Surroundings {
            catalogue,
            has_quotas: !snapshot.budgets.quotas.is_empty(),
            nodes: self.equal_shares().max(voters as u32),
            position: before as u32,
            census: census.as_ref(),
            now: self.world.clock.now(),
            now_s: self.shared.time.now_s(&*self.world.clock),
            passed_s: self.passed_s(),
        };
        Some(decide(self.quotas.bookkeeper.borrow_mut().as_mut()?, &surroundings))
    }

    /// Returns all nodes that gossip knows to be alive.
    pub(crate) fn live_nodes(&self) -> Vec<NodeName> {
        self.view.borrow().live().map(|announcement| announcement.node.clone()).collect()
    }

    /// Returns this node and the live ones that there are tunnels to. Those that drain still admit requests.
    pub(crate) fn spending_nodes(&self) -> BTreeSet<NodeName> {
        let linked = self.live_nodes().into_iter().filter(|node| self.links.to(node).is_some());
        linked.chain([self.shared.snapshot().here.node.clone()]).collect()
    }

    /// Sends a call to a node, which may be this one. Any failure results in [`Answer::Unavailable`].
    pub(crate) async fn call_about_quotas(self: &Rc<Self>, node: &NodeName, call: &Call) -> Answer {
        if *node == self.shared.snapshot().here.node {
            return self.decide_about_quotas(node, call).await;
        }
        self.dial_on_demand(node).await;
        let Some(link) = self.links.to(node) else { return Answer::Unavailable };
        let answer = exchange(&link.connection, StreamKind::Quota, &call.encode(), Call::BYTES_MAX).await;
        answer.and_then(|answer| Ok(Answer::decode(&answer)?)).unwrap_or_else(|error| {
            tracing::debug!(%node, %error, "cannot call a node about quotas");
            Answer::Unavailable
        })
    }

    /// Answers the call of the node whose certificate names it `from`.
    pub(super) async fn answer_about_quotas(
        &self,
        from: &NodeName,
        mut sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let call = Call::decode(&read_all(&mut receiver, Call::BYTES_MAX).await?)?;
        sender.write_chunk(self.decide_about_quotas(from, &call).await.encode().into()).await?;
        Ok(sender.finish()?)
    }

    async fn decide_about_quotas(&self, from: &NodeName, call: &Call) -> Answer {
        let Some(history) = self.history.as_ref().filter(|_| self.is_leader()) else {
            return self.decide_without_history(call).unwrap_or(Answer::Unavailable);
        };
        let state = history.state();
        let now = self.world.clock.now();
        let (checkpoint, answer) = {
            let mut allocator = self.quotas.allocator.borrow_mut();
            let Some(allocator) = allocator.as_mut() else {
                self.quotas.allocator_wanted.notify_one();
                return Answer::Unavailable;
            };
            let used = |allocator: &Allocator, keys: &[CountKey]| {
                Answer::Used(keys.iter().map(|key| allocator.used(key, &state.catalogue)).collect())
            };
            match call {
                _ if now >= self.quotas.confirmed_until.get() => return Answer::Unavailable,
                Call::Report(report) => return allocator.handle_report(from, report, &state.catalogue, now),
                _ if allocator.is_frozen() => return Answer::Unavailable,
                Call::Read(keys) => return used(allocator, keys),
                Call::Reset(keys) => {
                    (allocator.reset(keys, &state.catalogue, self.passed_s(), now), used(allocator, keys))
                }
            }
        };
        match history.request(Request::Submit(Entry::Counts(checkpoint))).await {
            Response::Submitted(_) => answer,
            _ => Answer::Unavailable,
        }
    }

    /// Reads or resets this node's part of counts, if the fleet has no history.
    fn decide_without_history(&self, call: &Call) -> Option<Answer> {
        self.with_bookkeeper(|bookkeeper, surroundings| {
            let keys = match call {
                _ if surroundings.catalogue.is_some() => return None,
                Call::Report(_) => return None,
                Call::Read(keys) => keys,
                Call::Reset(keys) => {
                    for key in keys {
                        bookkeeper.reset(key, surroundings);
                    }
                    keys
                }
            };
            Some(Answer::Used(keys.iter().map(|key| bookkeeper.used(key, surroundings)).collect()))
        })?
    }
}
