//! Finds out whether a node decides requests with everything that a history had at some moment.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use graticule_gossip_core::{NodeName, RefusedDocuments};
use graticule_node_api::UnconfirmedNode;
use graticule_node_consensus::history::{Catalogue, Notice, Progress, Relation};
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_mesh::framing::AdminAnswer;
use graticule_node_policy::document::DocumentFormat;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::AdminState;
use super::confirmation::{self, ANSWER_DELAY_MAX};

/// The last entry of a history, with what tells it from that of a fork or another recovery.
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
    pub(super) async fn until_in_use(&self, state: &AdminState, history: &HistoryHandle) {
        let is_reached = |known: &HistoryState| {
            known.catalogue.index() >= self.0.index && known.catalogue.relation(&self.0) == Relation::Same
        };
        history.until(is_reached).await;
        let presentation = history.state().presentation;
        while !state.shared.documents_in_use.include(presentation) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the known nodes that do not confirm within `time` that they use all that this node has, once that includes
/// the entry at `index`.
pub(super) async fn unconfirmed_nodes(
    state: &AdminState,
    history: &HistoryHandle,
    index: u64,
    time: Duration,
) -> Vec<UnconfirmedNode> {
    let position = watch::Sender::new(None);
    let applying = async {
        history.until(|known| known.catalogue.index() >= index).await;
        position.send_replace(Some(Position::of(&history.state().catalogue)));
        std::future::pending().await
    };
    let asking = confirmation::ask_all(state, time, |node| {
        let mut position = position.subscribe();
        async move {
            let known = position.wait_for(Option::is_some).await.ok().and_then(|known| known.clone());
            ask(state, &node, &known.ok_or("this node is stopping")?).await
        }
    });
    tokio::select! {
        biased;
        never = applying => never,
        answers = asking => answers.unconfirmed,
    }
}

/// Responds to another node. The call needs no token, because every node may copy the history.
pub(super) async fn answer_remote(state: &AdminState, path: &str) -> AdminAnswer {
    let status = match path.strip_prefix(PATH).and_then(Position::decode) {
        Some(position) => status_here(state, &position).await,
        None => NOT_YET,
    };
    AdminAnswer { status, body: Bytes::new() }
}

/// Returns whether a call of another node is one for [`answer_remote`].
pub(super) fn is_remote_call(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Waits until a node uses the position. The error says why it will not.
async fn ask(state: &AdminState, node: &NodeName, position: &Position) -> Result<(), String> {
    if *node == state.node {
        loop {
            if let Some(verdict) = verdict(status_here(state, position).await) {
                return verdict;
            }
        }
    }
    let path = format!("{PATH}{}", position.encode());
    let read = |answer: AdminAnswer| {
        verdict(answer.status)
            .or_else(|| is_earlier_release_with_same_documents(state, node).then_some(Ok(())))
    };
    confirmation::call_until(state, node, &path, read).await
}

fn verdict(status: u16) -> Option<Result<(), String>> {
    let error = match status {
        IN_USE => return Some(Ok(())),
        REFUSED => "it refuses some of the documents; see its log",
        NO_HISTORY => "it takes no part in the history; add `[history]` to its node.toml",
        _ => return None,
    };
    Some(Err(error.to_owned()))
}

async fn status_here(state: &AdminState, position: &Position) -> u16 {
    let Some(history) = &state.history else { return NO_HISTORY };
    let deadline = Instant::now() + ANSWER_DELAY_MAX;
    if timeout_at(deadline, position.until_in_use(state, history)).await.is_err() {
        return NOT_YET;
    }
    // Documents that were read while the next change arrived can be refused for a moment.
    while !history.state().rejected.is_empty()
        || state.shared.reloads.documents() != RefusedDocuments::default()
    {
        if Instant::now() >= deadline {
            return REFUSED;
        }
        sleep(POLL_INTERVAL).await;
    }
    IN_USE
}

/// Earlier releases respond with an error. Only the digest that they announce shows what they use.
fn is_earlier_release_with_same_documents(state: &AdminState, node: &NodeName) -> bool {
    let view = Arc::clone(&state.view.borrow());
    let Some((member, history)) = view.member(node).zip(state.history.as_ref()) else { return false };
    member.announcement.document_format < FIRST_FORMAT.0
        && state.shared.documents_in_use.include(history.state().presentation)
        && member.announcement.policy_digest == state.shared.snapshot().policy.digest.to_string()
}

/// The path between nodes, which the encoded position follows.
const PATH: &str = "/v1/position/";
/// The document format of the first release that knows [`PATH`].
const FIRST_FORMAT: DocumentFormat = DocumentFormat(6);
const IN_USE: u16 = 204;
const NOT_YET: u16 = 404;
const NO_HISTORY: u16 = 409;
const REFUSED: u16 = 422;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
