//! Finds out whether nodes already route requests with the documents of a given entry of the history, or of a later one. The
//! admin API and the tenant API use this to list the nodes that have not confirmed a change.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use futures_util::future::BoxFuture;
use graticule_gossip_core::{NodeName, RefusedDocuments};
use graticule_node_api::UnconfirmedNode;
use graticule_node_consensus::history::{Catalogue, Notice, Progress, Relation};
use graticule_node_state::NodeState;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::history::{HistoryHandle, HistoryState};
use crate::peer_calls::{
    ANSWER_DELAY_MAX, Access, Audience, CallError, CallRefusal, CallRouter, Deadline, Empty, Pace, PeerCall,
    Peers,
};

/// The index of a catalogue's last entry, with the catalogue's lineage. The index alone is ambiguous, because a forked or
/// recovered history can have another entry at the same index.
#[derive(Debug, Clone)]
pub(super) struct Position(Progress);

impl Position {
    pub(super) fn of(catalogue: &Catalogue) -> Self {
        let epoch = catalogue.epoch();
        Self(Progress {
            history: epoch.history,
            recoveries: epoch.recoveries,
            index: catalogue.index(),
            lineage: Some(catalogue.lineage()),
            ..Progress::default()
        })
    }

    pub(super) fn encode(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(Notice::Progress(self.0.clone()).encode())
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        match Notice::decode(&BASE64_URL_SAFE_NO_PAD.decode(text).ok()?).ok()? {
            Notice::Progress(progress) => Some(Self(progress)),
            Notice::Vote { .. } => None,
        }
    }

    /// Waits until this node has the entry, and its snapshot has the documents that it accepts of them.
    pub(super) async fn until_in_use(&self, shared: &NodeState, history: &HistoryHandle) {
        let is_reached = |known: &HistoryState| {
            known.catalogue.index() >= self.0.index && known.catalogue.relation(&self.0) == Relation::Same
        };
        history.until(is_reached).await;
        let presentation = history.state().presentation;
        while !shared.documents_in_use.include(presentation) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the known nodes that do not confirm within `time` that they use all that this node has, once that includes
/// the entry at `index`.
pub fn unconfirmed_nodes<'a>(
    peers: &'a Peers,
    history: &'a HistoryHandle,
    index: u64,
    time: Duration,
) -> BoxFuture<'a, Vec<UnconfirmedNode>> {
    Box::pin(async move {
        let position = watch::Sender::new(None);
        let applying = async {
            history.until(|known| known.catalogue.index() >= index).await;
            position.send_replace(Some(Position::of(&history.state().catalogue)));
            std::future::pending().await
        };
        let asking = peers.ask_all(Audience::Confirming, Pace::AllAtOnce, Deadline::Total(time), |node| {
            let mut position = position.subscribe();
            async move {
                let known = position.wait_for(Option::is_some).await.ok().and_then(|known| known.clone());
                let known = known.ok_or_else(|| CallError::Unable("this node is stopping".to_owned()))?;
                ask(peers, history, &node, &known).await
            }
        });
        tokio::select! {
            biased;
            never = applying => never,
            answers = asking => answers.unconfirmed(),
        }
    })
}

/// Asks whether a node uses a position. It waits a little for that.
struct UsesPosition(Position);

impl PeerCall for UsesPosition {
    type Reply = Empty<IN_USE>;
    const PREFIX: &'static str = "/v1/position/";

    /// Every node may copy the history.
    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        self.0.encode()
    }

    fn decode(arguments: &str) -> Option<Self> {
        Position::decode(arguments).map(Self)
    }

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Err(CallRefusal::Status(NOT_YET)))
    }
}

pub fn add_calls(router: &mut CallRouter, peers: &Peers, history: Option<HistoryHandle>) {
    router.add(peers, async move |peers, call: UsesPosition| {
        let history = history.as_ref().ok_or(CallRefusal::Status(NO_HISTORY))?;
        match status_here(peers, history, &call.0).await {
            IN_USE => Ok(Empty),
            status => Err(CallRefusal::Status(status)),
        }
    });
}

/// Waits until a node uses the position. The error says why it will not.
async fn ask(
    peers: &Peers,
    history: &HistoryHandle,
    node: &NodeName,
    position: &Position,
) -> Result<(), CallError> {
    if *node == peers.node {
        loop {
            if let Some(verdict) = verdict(status_here(peers, history, position).await) {
                return verdict;
            }
        }
    }
    let accept = |reply: Result<Empty<IN_USE>, CallError>| {
        reply.map_or_else(|error| error.status(), |Empty| Some(IN_USE)).and_then(verdict)
    };
    peers.ask_until(node, &UsesPosition(position.clone()), accept).await
}

fn verdict(status: u16) -> Option<Result<(), CallError>> {
    let error = match status {
        IN_USE => return Some(Ok(())),
        REFUSED => "it refuses some of the documents; see its log",
        NO_HISTORY => "it takes no part in the history; add `[history]` to its node.toml",
        _ => return None,
    };
    Some(Err(CallError::Unable(error.to_owned())))
}

async fn status_here(peers: &Peers, history: &HistoryHandle, position: &Position) -> u16 {
    let deadline = Instant::now() + ANSWER_DELAY_MAX;
    if timeout_at(deadline, position.until_in_use(&peers.shared, history)).await.is_err() {
        return NOT_YET;
    }
    // Documents that were read while the next change arrived can be refused for a moment.
    while !history.state().rejected.is_empty()
        || peers.shared.reloads.documents() != RefusedDocuments::default()
    {
        if Instant::now() >= deadline {
            return REFUSED;
        }
        sleep(POLL_INTERVAL).await;
    }
    IN_USE
}

const IN_USE: u16 = 204;
const NOT_YET: u16 = 404;
const NO_HISTORY: u16 = 409;
const REFUSED: u16 = 422;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
