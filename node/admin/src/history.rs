//! The history of the fleet's documents in the admin API.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use graticule_node_api::history::{self as api, UseQuery};
use graticule_node_api::snapshots::FoundQuery;
use graticule_node_api::{Problem, UnconfirmedNode};
use graticule_node_consensus::history::{
    Catalogue, Change, ChangeRecord, ChangeState, Contents, DocumentPath, DocumentVersions, Entry, Halt,
    PartialVersion, RecoveryProof, Request, Response as Reply, Revision, SignedDocument, SubmitError,
    VoterCount,
};
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_control::peer_calls::CONFIRMATION_TIME_MAX;
use graticule_node_control::problems::{ProblemKind, bad_query, no_history};
use graticule_node_control::snapshots::unconfirmed_archive;
use graticule_node_control::{feeds, history_position, history_use};
use graticule_node_tenant_api::texts::{document_texts, kept_texts, signer_name};
use graticule_node_tenant_api::{long_bodies, spread_keys};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::AdminState;
use super::encoding::in_background;
use super::problems::AdminError;
use super::query::Query;
use super::requirement::Requirement;

pub(super) mod snapshots;

pub(super) async fn overview(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<api::HistoryQuery>,
) -> Result<Response, AdminError> {
    let Some(history) = &state.history else { return Ok(Json(api::History::default()).into_response()) };
    let confirmed = query.confirmed && history.state().catalogue.index() > 0;
    let known = if confirmed {
        history.confirmed_state().await.map_err(|error| refusal(&error))?
    } else {
        history.state()
    };
    let mesh = state.shared.snapshot().policy.fleet.mesh.to_string();
    // Each of 1,000 changes can have many documents.
    in_background(state, move |_| Json(api::History { confirmed, ..describe(&known, mesh) })).await
}

pub(super) fn describe(history: &HistoryState, mesh: String) -> api::History {
    let rejected = history.rejected.iter().map(|rejected| api::RejectedDocument {
        path: rejected.path.to_string(),
        version: rejected.version,
        reason: rejected.problem.to_string(),
    });
    api::History {
        index: history.catalogue.index(),
        mesh,
        silent_voters: history.status.silent_voters.clone(),
        recoveries: history.catalogue.recoveries(),
        leader: history.status.leader.as_ref().map(ToString::to_string),
        unreachable_leader: history.status.unreachable_leader.as_ref().map(ToString::to_string),
        voters: voter_names(history),
        automatic_voters: history.catalogue.voter_count() == VoterCount::Automatic
            && history.progress.candidacy.is_some(),
        has_vote: history.progress.candidacy.map(|own| history.catalogue.voter(own.id).is_some()),
        changes: changes(history),
        rejected: rejected.collect(),
        id: format!("{:016x}", history.catalogue.history()),
        recovered_ms: history.catalogue.epoch().recovery.signed_ms,
        may_lack_tenants: Some(history.catalogue.may_lack_tenants()),
        confirmed: false,
        conflicts: history.status.conflicts.clone(),
        failing_disks: history.status.failing_disks.clone(),
        discarded_on: history.status.discarded_on.clone(),
        differing_nodes: history.status.differing_nodes.clone(),
    }
}

fn voter_names(history: &HistoryState) -> Vec<String> {
    let voters = history.catalogue.voters().filter(|voter| voter.is_voter);
    let mut names: Vec<_> = voters.map(|voter| voter.node.to_string()).collect();
    names.sort_unstable();
    names
}

/// Returns the latest changes, the newest first.
pub(super) fn changes(state: &HistoryState) -> Vec<api::HistoryChange> {
    state.catalogue.changes().rev().map(|change| shown_change(change, state)).collect()
}

fn shown_change(change: &ChangeRecord, history: &HistoryState) -> api::HistoryChange {
    let (state, reason) = label_and_reason(&change.state);
    let documents = change.documents.iter().map(|document| api::ChangedDocument {
        path: document.path.to_string(),
        version: document.version,
        removed: document.is_removed,
        signer: signer_name(history, &document.key),
    });
    api::HistoryChange {
        index: change.index,
        accepted_ms: change.accepted_ms,
        note: change.note.clone(),
        state: state.to_owned(),
        reason: reason.or(change.failures.as_deref()).map(str::to_owned),
        requests: change.requests,
        nodes: history.catalogue.nodes(change).iter().map(ToString::to_string).collect(),
        documents: documents.collect(),
        summary: change.summary.clone().unwrap_or_default(),
    }
}

fn label_and_reason(state: &ChangeState) -> (&'static str, Option<&str>) {
    match state {
        ChangeState::Rolling { .. } => ("rolling", None),
        ChangeState::Active => ("active", None),
        ChangeState::RolledBack { reason } => ("rolled-back", Some(reason)),
        ChangeState::Halted { reason, .. } => ("halted", Some(reason)),
    }
}

pub(super) async fn documents(State(state): State<Arc<AdminState>>) -> Result<Response, AdminError> {
    in_background(state, |state| {
        let Some(history) = &state.history else { return Json(Vec::new()) };
        let catalogue = &history.state().catalogue;
        let documents = catalogue.versions().map(|versions| shown_document(versions, catalogue));
        Json(documents.collect::<Vec<_>>())
    })
    .await
}

fn shown_document(versions: DocumentVersions<'_>, catalogue: &Catalogue) -> api::HistoryDocument {
    let DocumentVersions { path, latest, active, previous, partial } = versions;
    let text = |signed: &SignedDocument| signed.contents.as_ref().map(Contents::to_text);
    let shown_partial = |partial: &PartialVersion<'_>| api::PartialVersion {
        rolling: partial.rolling,
        version: partial.document.version,
        text: text(partial.document),
        nodes: partial.nodes.iter().map(ToString::to_string).collect(),
    };
    let signed = active.or(partial.first().map(|partial| partial.document));
    let erased = path.tenant_id().map_or_default(|id| catalogue.erasures().lives(id));
    api::HistoryDocument {
        path: path.to_string(),
        latest,
        version: active.map_or(0, |active| active.version),
        text: active.and_then(text),
        previous: previous.and_then(text),
        key: signed.map_or_default(|signed| signed.key.to_string()),
        partial: partial.iter().map(shown_partial).collect(),
        erased_lives: erased.iter().map(ToString::to_string).collect(),
        revoked_keys: catalogue.revoked_keys(path).to_vec(),
    }
}

pub(super) async fn texts(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<api::TextsQuery>,
) -> Result<Response, AdminError> {
    let path = query.path.map_or(Ok(DocumentPath::fleet()), |path| path.parse().map_err(bad_query))?;
    let known = state.history.as_ref().map_or_default(HistoryHandle::state);
    let texts = match &state.history {
        Some(history) => kept_texts(history, &known, &path).await?,
        None => Vec::new(),
    };
    in_background(state, move |_| Json(document_texts(&known, &path, texts))).await
}

/// A call that changes the history. Extracting it fails at a node without one.
pub(super) struct ChangeCall {
    state: Arc<AdminState>,
    history: HistoryHandle,
    requirement: Requirement,
}

impl FromRequestParts<Arc<AdminState>> for ChangeCall {
    type Rejection = AdminError;

    async fn from_request_parts(head: &mut Parts, state: &Arc<AdminState>) -> Result<Self, AdminError> {
        let history = state.history.clone().ok_or_else(no_history)?;
        let requirement = head.extensions.get::<Requirement>().copied().unwrap_or(Requirement::Names);
        Ok(Self { state: Arc::clone(state), history, requirement })
    }
}

impl ChangeCall {
    /// Responds with the index of a committed entry, and the nodes that have not confirmed it.
    async fn respond(&self, reply: Reply) -> Result<Json<api::Committed>, AdminError> {
        let Self { state, history, requirement } = self;
        let index = committed(reply)?;
        let mut result = api::Committed {
            index,
            unconfirmed_nodes: None,
            left_nodes: Vec::new(),
            unconfirmed_archive: None,
            lacks_feeds: false,
        };
        if *requirement != Requirement::Nothing {
            result.unconfirmed_nodes =
                Some(confirm(state, history, index, *requirement == Requirement::All).await?);
            result.left_nodes = state.peers.left_nodes();
            result.unconfirmed_archive = unconfirmed_archive(&state.peers, history, index).await;
        }
        Ok(Json(result))
    }
}

pub(super) async fn found(
    call: ChangeCall,
    query: Result<Query<FoundQuery>, AdminError>,
    body: Body,
) -> Result<Json<api::Committed>, AdminError> {
    let convert = |new: api::NewHistory| new.documents.into_iter().map(signed).collect();
    let documents: Vec<_> = read_large(&call.state, body, convert).await?;
    let Query(FoundQuery { rebuild }) = query?;
    call.respond(call.history.found(documents, rebuild).await).await
}

pub(super) async fn recover(call: ChangeCall, body: Bytes) -> Result<Json<api::Committed>, AdminError> {
    let proof = recovery_proof(read(&body)?)?;
    call.respond(call.history.recover(proof).await).await
}

pub(super) async fn change(
    call: ChangeCall,
    query: Result<Query<api::ChangeQuery>, AdminError>,
    body: Body,
) -> Result<Json<api::Committed>, AdminError> {
    let mut change = read_large(&call.state, body, signed_change).await?;
    let Query(query) = query?;
    change.forced = query.force.then_some(true);
    Box::pin(spread_keys(&call.state.tenants, &change)).await;
    call.respond(call.history.request(Request::Submit(Entry::Change(change))).await).await
}

pub(super) async fn voters(
    call: ChangeCall,
    Query(query): Query<api::VoterQuery>,
) -> Result<Json<api::Committed>, AdminError> {
    let request = match (query.add, query.remove, query.auto) {
        (Some(node), None, false) => Request::SetVoter { node, is_voter: true },
        (None, Some(node), false) => Request::SetVoter { node, is_voter: false },
        (None, None, true) => Request::SelectVoters,
        _ => return Err(bad_query("expected add=NODE, remove=NODE or auto").into()),
    };
    call.respond(call.history.request(request).await).await
}

pub(super) async fn halt(
    call: ChangeCall,
    Query(query): Query<api::HaltQuery>,
) -> Result<Json<api::Committed>, AdminError> {
    let change = query.change.parse().map_err(|_| bad_query("expected change=NUMBER"))?;
    let halt = Halt { change, reason: "halted by an operator".to_owned(), is_kept: false };
    call.respond(call.history.request(Request::Submit(Entry::Halt(halt))).await).await
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(body)
        .map_err(|error| ProblemKind::BadBody.with(format!("not the expected JSON: {error}")))
}

/// Reads and converts a body on the background thread, because it can contain all documents of a fleet.
async fn read_large<T: DeserializeOwned + 'static, U: Send + 'static>(
    state: &AdminState,
    body: Body,
    convert: fn(T) -> Result<U, Problem>,
) -> Result<U, AdminError> {
    let body = long_bodies::read(body, BODY_BYTES_MAX).await?;
    Ok(state.background.run(move || read(&body).and_then(convert)).await??)
}

fn recovery_proof(api::NewRecovery { proof, order }: api::NewRecovery) -> Result<RecoveryProof, Problem> {
    Ok(RecoveryProof { count: signed(proof)?, order: order.map(signed).transpose()? })
}

fn signed_change(new: api::NewChange) -> Result<Change, Problem> {
    let revision = |new: api::NewRevision| {
        Ok(Revision { document: signed(new.document)?, fallback: signed(new.fallback)? })
    };
    let revisions = new.revisions.into_iter().map(revision).collect::<Result<_, Problem>>()?;
    Ok(Change {
        accepted_ms: 0,
        note: new.note,
        revisions,
        immediate: new.now,
        summary: None,
        memos: None,
        forced: None,
    })
}

fn signed(document: api::SignedDocument) -> Result<SignedDocument, Problem> {
    let malformed =
        |error: &dyn std::fmt::Display| ProblemKind::BadDocument.with(format!("{}: {error}", document.path));
    Ok(SignedDocument {
        path: document.path.parse::<DocumentPath>().map_err(|error| malformed(&error))?,
        version: document.version,
        key: document.key.parse().map_err(|error| malformed(&error))?,
        signature: document.signature.parse().map_err(|error| malformed(&error))?,
        contents: document.text.map(Contents::from_text),
    })
}

fn committed(reply: Reply) -> Result<u64, Problem> {
    reply.into_index().map_err(|error| refusal(&error))
}

fn refusal(error: &SubmitError) -> Problem {
    let kind = match error {
        SubmitError::Rejected(_) | SubmitError::Conflict(_) => ProblemKind::Rejected,
        SubmitError::NoMajority(_) => ProblemKind::NoMajority,
        SubmitError::NotLeader { .. } | SubmitError::Unavailable(_) => ProblemKind::NotConfirmed,
    };
    kind.with(error)
}

/// Returns the nodes that have not confirmed an entry. Only a caller that requires all waits for its rollout.
async fn confirm(
    state: &AdminState,
    history: &HistoryHandle,
    index: u64,
    requires_all: bool,
) -> Result<Vec<UnconfirmedNode>, Problem> {
    let is_rolling = |known: &HistoryState| {
        known.catalogue.change_at(index).is_some_and(|change| change.state.is_rolling())
    };
    let is_ready =
        |known: &HistoryState| known.catalogue.index() >= index && !(requires_all && is_rolling(known));
    let (rollout_time, time) = if requires_all {
        (ROLLOUT_WAIT_MAX, CONFIRMATION_TIME_MAX)
    } else {
        (BRIEF_WAIT_MAX, BRIEF_WAIT_MAX)
    };
    let _ = timeout(rollout_time, history.until(is_ready)).await;
    match history.state().catalogue.change_at(index).map(|change| &change.state) {
        Some(ChangeState::Rolling { .. }) => return Ok(state.peers.during_rollout()),
        Some(ChangeState::RolledBack { reason } | ChangeState::Halted { reason, .. }) if requires_all => {
            let detail = format!("change {index} has not reached all nodes: {reason}");
            return Err(ProblemKind::RolloutFailed.with(detail));
        }
        _ => {}
    }
    Ok(history_position::unconfirmed_nodes(&state.peers, history, index, time).await)
}

pub(super) async fn using_nodes(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<UseQuery>,
) -> Result<Json<Vec<String>>, AdminError> {
    let index = query.change.map(|change| change.parse::<u64>()).transpose();
    let index = index.map_err(|_| bad_query("expected change=NUMBER"))?;
    Ok(Json(history_use::using_nodes(&state.peers, state.history.as_ref(), index).await))
}

pub(super) async fn unconfirmed(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<api::UnconfirmedQuery>, AdminError>,
) -> Result<Json<api::Committed>, AdminError> {
    let history = state.history.as_ref().ok_or_else(no_history)?;
    let Query(query) = query?;
    let names: Result<BTreeSet<_>, _> =
        query.feeds.iter().flat_map(|names| names.split(',')).map(str::parse).collect();
    let names = names.map_err(|_| bad_query("expected feeds=NAME,NAME"))?;
    let index = query.index.unwrap_or_else(|| history.state().catalogue.index());
    let nodes = history_position::unconfirmed_nodes(&state.peers, history, index, UNCONFIRMED_WAIT_MAX).await;
    let lacking = feeds::nodes_without(&state.peers, &names, &nodes).await;
    Ok(Json(api::Committed {
        index,
        lacks_feeds: !lacking.is_empty(),
        unconfirmed_nodes: Some([nodes, lacking].concat()),
        left_nodes: state.peers.left_nodes(),
        unconfirmed_archive: unconfirmed_archive(&state.peers, history, index).await,
    }))
}

/// The limit for the documents in one call. Escapes in JSON can double the size of a description.
const BODY_BYTES_MAX: usize = 256 << 20;
/// How long a change without `require_all` waits for the nodes.
const BRIEF_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long a call that only asks waits for them.
const UNCONFIRMED_WAIT_MAX: Duration = Duration::from_secs(10);
/// A rollout without complaints takes about 25 s by default, and 55 s with the longest `history.stage_time`.
const ROLLOUT_WAIT_MAX: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests;
