//! Periodically confirms that this node's documents are current, while a tenant has `unconfirmed_max`. Workers refuse such a
//! tenant's requests when the last confirmation is too old. The node asks the leader, and its peers if the leader's
//! confirmations do not arrive.
//!
//! A confirmation counts from the moment of the question, and only once the node uses what the answer names. It compares
//! no clocks of different nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_consensus::history::DocumentKind;
use graticule_node_mesh::framing::AdminAnswer;
use graticule_node_policy::policy::TenantId;
use graticule_node_runtime::task::Task;
use graticule_node_runtime::world::{Clock, World};
use graticule_node_state::NodeState;
use rand::seq::IteratorRandom;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::history::HistoryHandle;
use crate::history_position::Position;
use crate::peer_calls::{
    Access, Audience, CallError, CallRefusal, CallRouter, Deadline, Pace, PeerCall, Peers, Reply, body_of,
};
use crate::service::supervise;

/// The background service that obtains confirmations, and publishes them to the workers in `RuleConfirmations`.
#[derive(Debug)]
pub struct RuleConfirmer {
    pub shared: Arc<NodeState>,
    pub world: World,
    pub peers: Peers,
}

/// Asks for a peer's last confirmation by the leader.
struct LastConfirmation;

struct Confirmation {
    age_ms: u64,
    /// It includes what was confirmed.
    position: Position,
}

impl RuleConfirmer {
    pub fn start(self, history: HistoryHandle) -> Task {
        supervise("rule confirmations", self, async move |confirmer| {
            tokio::join!(follow_leader(confirmer, &history), follow_peers(confirmer, &history));
        })
    }
}

impl PeerCall for LastConfirmation {
    type Reply = Confirmation;
    const PREFIX: &'static str = "/v1/confirmed";

    /// Every node may copy the history.
    fn access(&self) -> Access {
        Access::Member
    }

    crate::no_arguments!();
}

impl Reply for Confirmation {
    fn into_answer(self) -> AdminAnswer {
        AdminAnswer { status: CONFIRMED, body: format!("{} {}", self.age_ms, self.position.encode()).into() }
    }

    fn from_answer(answer: AdminAnswer) -> Result<Self, CallError> {
        let body = body_of(answer, CONFIRMED)?;
        let read = || {
            let (age_ms, position) = str::from_utf8(&body).ok()?.split_once(' ')?;
            Some(Self { age_ms: age_ms.parse().ok()?, position: Position::decode(position)? })
        };
        read().ok_or_else(|| CallError::malformed("expected an age and a position"))
    }
}

impl Confirmation {
    /// Returns its time on this node's clock, at the earliest.
    fn time(&self, asked_at: Moment) -> Option<Moment> {
        // The clock of a machine that has just booted does not reach back that far.
        asked_at.as_micros().checked_sub(self.age_ms.checked_mul(1_000)?).map(Moment::from_micros)
    }
}

/// Lets other nodes take over the confirmations of this one.
pub fn add_calls(
    router: &mut CallRouter,
    shared: &Arc<NodeState>,
    clock: Arc<dyn Clock>,
    history: Option<HistoryHandle>,
) {
    router.add(shared, async move |shared, _: LastConfirmation| {
        let (at, history) =
            by_leader(shared).zip(history.as_ref()).ok_or(CallRefusal::Status(NOT_CONFIRMED))?;
        let age_ms = clock.now().since(at).as_millis() as u64 + 1;
        Ok(Confirmation { age_ms, position: Position::of(&history.state().catalogue) })
    });
}

/// Asks the leader, which answers only after a majority of the voters has confirmed that it leads.
async fn follow_leader(confirmer: &RuleConfirmer, history: &HistoryHandle) {
    let shared = &confirmer.shared;
    loop {
        let started_at = Instant::now();
        let asked_at = confirmer.world.clock.now();
        let is_starting = *shared.readiness.outdated.borrow();
        if shared.snapshot().policy.needs_confirmations {
            if let Ok(Ok(known)) = timeout(LEADER_WAIT_MAX, history.confirmed_state()).await {
                let position = Position::of(&known.catalogue);
                drop(known);
                record(confirmer, history, asked_at, &position).await;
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
async fn follow_peers(confirmer: &RuleConfirmer, history: &HistoryHandle) {
    loop {
        sleep(PEER_INTERVAL).await;
        let known = by_leader(&confirmer.shared);
        let is_recent =
            known.is_some_and(|at| confirmer.world.clock.now().since(at) < INTERVAL + PEER_INTERVAL);
        if is_recent || !confirmer.shared.snapshot().policy.needs_confirmations {
            continue;
        }
        let view = Arc::clone(&confirmer.peers.view.borrow());
        // Each other member would have to be dialled.
        let kept: BTreeSet<_> =
            confirmer.peers.tunnels.borrow().iter().map(|tunnel| tunnel.node.clone()).collect();
        let others = view.live().map(|live| live.node.clone()).filter(|node| kept.contains(node));
        let peers = others.sample(&mut confirmer.world.random.generator(), PEERS_ASKED_MAX);
        let ask = |peer| follow_peer(confirmer, history, peer);
        confirmer.peers.ask_all(Audience::Nodes(peers), Pace::AllAtOnce, Deadline::PerCall, ask).await;
    }
}

async fn follow_peer(
    confirmer: &RuleConfirmer,
    history: &HistoryHandle,
    peer: NodeName,
) -> Result<(), CallError> {
    let asked_at = confirmer.world.clock.now();
    let confirmation = confirmer.peers.ask(&peer, &LastConfirmation, None).await?;
    if let Some(at) = confirmation.time(asked_at)
        && Some(at) > by_leader(&confirmer.shared)
    {
        record(confirmer, history, at, &confirmation.position).await;
    }
    Ok(())
}

/// Records that `position` was current `at` that time, once the node uses it.
async fn record(confirmer: &RuleConfirmer, history: &HistoryHandle, at: Moment, position: &Position) {
    if timeout(ACTIVATION_WAIT_MAX, position.until_in_use(&confirmer.shared, history)).await.is_ok()
        && let Some(refused) = refused_tenants(&confirmer.shared, history)
    {
        let confirmations = &confirmer.shared.confirmations;
        confirmations.replace(confirmations.current().unwrap_or_default().confirmed(at, refused));
    }
}

/// Returns the tenants whose current documents this node refuses; `None` if that may concern all.
pub(crate) fn refused_tenants(shared: &NodeState, history: &HistoryHandle) -> Option<Vec<TenantId>> {
    let mut tenants = shared.reloads.kept_tenants(REFUSED_TENANTS_MAX)?;
    for rejected in &history.state().rejected {
        match rejected.path.kind() {
            DocumentKind::Tenant(id) if tenants.len() < REFUSED_TENANTS_MAX => tenants.push(id),
            _ => return None,
        }
    }
    Some(tenants)
}

fn by_leader(shared: &NodeState) -> Option<Moment> {
    shared.confirmations.current()?.by_leader()
}

const CONFIRMED: u16 = 200;
const NOT_CONFIRMED: u16 = 404;

/// Less than half of `Tenant::UNCONFIRMED_MIN`.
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
            Confirmation::from_answer(AdminAnswer { status, body: body.into() })
                .ok()?
                .time(Moment::from_millis(5_000))
        };
        assert_eq!(time(CONFIRMED, format!("1500 {position}")), Some(Moment::from_millis(3_500)));
        assert_eq!(time(NOT_CONFIRMED, format!("1500 {position}")), None);
        for age in ["5001", "-1", "18446744073709551615", ""] {
            assert_eq!(time(CONFIRMED, format!("{age} {position}")), None, "{age}");
        }
        assert_eq!(time(CONFIRMED, "1 !".to_owned()), None);
    }
}
