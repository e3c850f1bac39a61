//! Exchanges messages about the history of documents with other nodes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use graticule_gossip_core::{Member, NodeName, RegionName};
use graticule_node_base::BodyError;
use graticule_node_consensus::history::{Entry, Notice, Request, Response, TextQuery};
use graticule_node_consensus::raft::MESSAGE_BYTES_MAX;
use graticule_node_consensus::replication::{MemberStatus, Membership, Reach};
use graticule_node_mesh::framing::StreamKind;
use graticule_node_mesh::mesh::Condition;
use graticule_node_policy::document::DocumentFormat;
use graticule_node_runtime::task;
use quinn::{Connection, RecvStream, SendStream};
use tokio::time::timeout;

use super::long_messages::{
    HISTORY_TIMEOUT, TIME_PER_MIB, read_long, read_pieces, time_for, write_long, write_parts,
};
use super::streams::CALL_TIMEOUT;
use super::{Link, Mesh};
use crate::peer_calls::{CallError, PeerCall, Reply, TransportError, encode_call};

/// What this node has told all peers about its history.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    last: RefCell<Bytes>,
    count: Cell<u64>,
}

impl Mesh {
    /// Sends a notice to a node. It is lost if there is no tunnel to it, or too much in flight.
    pub(crate) fn notify(&self, node: &NodeName, notice: &Notice) {
        if let Some(link) = self.links.to(node) {
            send(&link, notice.encode().into());
        }
    }

    /// Like [`notify`](Self::notify), for a long notice that is encoded in parts.
    pub(crate) fn notify_in_parts(&self, node: &NodeName, parts: Vec<Bytes>) {
        if let Some(link) = self.links.to(node) {
            send_parts(&link, parts);
        }
    }

    /// Sends a notice to all nodes that there are tunnels to. In a large fleet, peers take turns at getting one that only
    /// repeats the last, unless either end is a voter: that is how nodes know that there still is a leader.
    pub(crate) fn broadcast(&self, notice: &Notice) {
        let message = Bytes::from(notice.encode());
        let mut links = self.links.all();
        links.dedup_by(|other, link| other.peer.node == link.peer.node);
        let is_repeated = self.announcements.last.replace(message.clone()) == message;
        let count = self.announcements.count.replace(self.announcements.count.get() + 1);
        if is_repeated && self.is_large() {
            let voters = self.voters();
            if !voters.contains(&self.shared.snapshot().here.node) {
                links.retain(|link| {
                    (count + link.number).is_multiple_of(TURNS) || voters.contains(&link.peer.node)
                });
            }
        }
        for link in links {
            send(&link, message.clone());
        }
    }

    /// Returns this node and those that there are tunnels to, unless they are leaving, with their regions.
    pub(crate) fn reachable_nodes(&self) -> Vec<(NodeName, RegionName)> {
        let view = self.view.borrow();
        let own = &self.shared.snapshot().here.node;
        let is_reachable = |member: &&Member| {
            let node = &member.announcement.node;
            !member.announcement.draining && (node == own || member.alive && self.links.to(node).is_some())
        };
        let reachable = view.members.values().filter(is_reachable);
        reachable
            .map(|member| (member.announcement.node.clone(), member.announcement.region.clone()))
            .collect()
    }

    /// Returns the nodes that may be serving clients, with their regions: also dead ones, and those that have left.
    pub(crate) fn known_nodes(&self) -> Vec<(NodeName, RegionName)> {
        let snapshot = self.shared.snapshot();
        let view = self.view.borrow();
        let roster = self.members.roster();
        let members = view
            .members
            .values()
            .map(|Member { announcement, .. }| (announcement.node.clone(), announcement.region.clone()));
        let departed = roster.departed().filter(|left| view.member(&left.node).is_none());
        let all = members.chain(departed.map(|left| (left.node, left.region)));
        all.filter(|(node, _)| !snapshot.policy.fleet.revoked.contains(node)).collect()
    }

    /// Calls a node, which can be this one.
    pub(crate) async fn ask<C: PeerCall>(
        self: &Rc<Self>,
        node: &NodeName,
        call: &C,
    ) -> Result<C::Reply, CallError> {
        let own = self.identity.own();
        let call = encode_call(call, None);
        let answer = if *node == own.node {
            self.admin.answer(&own, call).await
        } else {
            Box::pin(self.call_admin(node, call, true)).await?
        };
        C::Reply::from_answer(answer)
    }

    /// Returns all members and regions, for the replacement of voters.
    pub(crate) fn membership(&self) -> Membership {
        let snapshot = self.shared.snapshot();
        let peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
        let suspects: BTreeSet<_> =
            peers.filter(|peer| peer.condition == Condition::Suspect).map(|peer| &peer.node).collect();
        let view = self.view.borrow();
        let members = view.members.iter().map(|(node, Member { announcement, .. })| {
            let reach = if *node != snapshot.here.node && self.links.to(node).is_none() {
                Reach::Unreachable
            } else if suspects.contains(node) {
                Reach::Suspect
            } else {
                Reach::Connected
            };
            (
                node.clone(),
                MemberStatus {
                    region: announcement.region.clone(),
                    reach,
                    has_drained: announcement.draining,
                    is_dial_only: announcement.is_dial_only || self.dial_only.borrow().contains(node),
                },
            )
        });
        let regions = snapshot.policy.fleet.regions.iter().map(|region| region.name.clone());
        let has_earlier_release = self.oldest_node().is_some();
        Membership { members: members.collect(), regions: regions.collect(), has_earlier_release }
    }

    /// Returns the nodes that there are tunnels to, even if they are leaving.
    pub(crate) fn linked_nodes(&self) -> Vec<NodeName> {
        let mut nodes: Vec<_> = self.links.all().iter().map(|link| link.peer.node.clone()).collect();
        nodes.dedup();
        nodes
    }

    /// Returns the live node that can read the fewest keys of documents, if it is of an earlier release.
    pub(crate) fn oldest_node(&self) -> Option<(NodeName, DocumentFormat)> {
        let view = self.view.borrow();
        let formats = view.live().map(|node| (DocumentFormat(node.document_format), &node.node));
        let (format, node) = formats.min().filter(|(format, _)| *format < DocumentFormat::CURRENT)?;
        Some((node.clone(), format))
    }

    /// Tells a peer how much of the history this node has.
    pub(super) fn announce_history(&self, link: &Link) {
        let progress = self.history.as_ref().map(|history| history.state().progress.clone());
        if let Some(progress) = progress.filter(|progress| progress.index > 0) {
            send(link, Notice::Progress(progress).encode().into());
        }
    }

    /// Sends a request with a small response to a node, and returns that response.
    pub(crate) async fn call_history(
        &self,
        node: &NodeName,
        request: &Request,
    ) -> Result<Response, TransportError> {
        let link = self.links.to(node).ok_or_else(|| TransportError::NoTunnel(node.clone()))?;
        let bytes = if let Request::Submit(Entry::Change(change)) = request { change.bytes() } else { 0 };
        let request = request.clone();
        let encode = move || Bytes::from(request.encode());
        let encoded = match &self.history {
            Some(history) => history.copying(bytes, encode).await.ok_or(TransportError::Panicked)?,
            None => encode(),
        };
        let time = CALL_TIMEOUT + TIME_PER_MIB * (bytes >> 20) as u32;
        let called = timeout(time, call_encoded(&link.connection, encoded)).await;
        let called = called.map_err(|_| TransportError::TimedOut { node: node.clone(), time })?;
        if called.as_ref().is_ok_and(Bytes::is_empty) {
            return Err(TransportError::NoHistory(node.clone()));
        }
        let response = called.and_then(|response| Ok(Response::decode(&response)?));
        response.map_err(|source| TransportError::Failed { node: node.clone(), source })
    }

    /// Gets the records that were modified after the entry at `index`, as a stream of pages.
    pub(crate) async fn copy_history(&self, node: &NodeName, index: u64) -> Result<Vec<Bytes>, BodyError> {
        let link = self.links.to(node).ok_or_else(|| TransportError::NoTunnel(node.clone()))?;
        copy_records(&link.connection, index).await
    }

    /// Gets one page of earlier texts, as an encoded response.
    pub(crate) async fn copy_texts(
        &self,
        node: &NodeName,
        queries: Vec<TextQuery>,
    ) -> Result<Bytes, BodyError> {
        let link = self.links.to(node).ok_or("there is no tunnel to it")?;
        call_encoded(&link.connection, Request::Texts(queries).encode().into()).await
    }

    pub(super) async fn take_notice(&self, link: &Link, mut stream: RecvStream) -> Result<(), BodyError> {
        let bytes = read_long(&mut stream, NOTICE_BYTES_MAX).await?;
        let notice = Notice::decode_shared(&bytes)?;
        if let Some(history) = &self.history {
            history.notice(link.peer.node.clone(), notice);
        }
        Ok(())
    }

    pub(super) async fn answer_history(
        &self,
        mut sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let history = self.history.as_ref().ok_or("this node takes no part in the history")?;
        let bytes = read_long(&mut receiver, REQUEST_BYTES_MAX).await?;
        let request = history.copying(bytes.len(), move || Request::decode(&bytes)).await;
        let request = request.ok_or("decoding the request has panicked")??;
        if let Request::Since { index, .. } = request {
            let mut pages =
                Some(timeout(HISTORY_TIMEOUT, history.pages(index)).await?.ok_or("this node is stopping")?);
            // Flow control keeps the next page from being encoded before the other node takes this one.
            while let Some(current) = pages {
                let (page, rest) = history.next_page(current).await.ok_or("encoding a page has panicked")?;
                write_parts(&mut sender, vec![page]).await?;
                pages = rest;
            }
            return Ok(sender.finish()?);
        }
        let _turn = match request {
            Request::Texts(_) => Some(timeout(HISTORY_TIMEOUT, self.text_pages.acquire()).await??),
            _ => None,
        };
        let response = timeout(HISTORY_TIMEOUT, history.respond(request)).await?;
        write_long(&mut sender, vec![response]).await
    }
}

/// Gets the records that were modified after the entry at `index`, as a stream of pages.
pub(crate) async fn copy_records(connection: &Connection, index: u64) -> Result<Vec<Bytes>, BodyError> {
    let request = Request::Since { index, is_paged: Some(true) };
    read_pieces(&mut send_request(connection, request.encode().into()).await?, RECORDS_BYTES_MAX).await
}

async fn call_encoded(connection: &Connection, request: Bytes) -> Result<Bytes, BodyError> {
    read_long(&mut send_request(connection, request).await?, RESPONSE_BYTES_MAX).await
}

async fn send_request(connection: &Connection, request: Bytes) -> Result<RecvStream, BodyError> {
    let (mut sender, receiver) = timeout(HISTORY_TIMEOUT, connection.open_bi()).await??;
    write_long(&mut sender, framed(vec![request])).await?;
    Ok(receiver)
}

fn send(link: &Link, message: Bytes) {
    send_parts(link, vec![message]);
}

fn send_parts(link: &Link, parts: Vec<Bytes>) {
    let Ok(slot) = Arc::clone(&link.notice_slots).try_acquire_owned() else { return };
    let connection = link.connection.clone();
    let time = time_for(parts.iter().map(Bytes::len).sum());
    task::spawn_detached("history notice", async move {
        let sending = async {
            let mut stream = connection.open_uni().await?;
            write_long(&mut stream, framed(parts)).await?;
            // The slot limits what has not arrived yet.
            let _ = stream.stopped().await;
            Ok::<_, BodyError>(())
        };
        // What is lost is repeated.
        let _ = timeout(time, sending).await;
        drop(slot);
    });
}

fn framed(mut parts: Vec<Bytes>) -> Vec<Bytes> {
    parts.insert(0, Bytes::copy_from_slice(&StreamKind::History.preface()));
    parts
}

/// Notices are repeated every 2 s, and a peer forgets one after 10 s.
const TURNS: u64 = 3;
/// Room for the names and numbers around an entry.
const ENVELOPE_BYTES_MAX: usize = 1_024;
const NOTICE_BYTES_MAX: usize = MESSAGE_BYTES_MAX + ENVELOPE_BYTES_MAX;
const REQUEST_BYTES_MAX: usize = Entry::BYTES_MAX + ENVELOPE_BYTES_MAX;
/// Far more than a page of texts, or a report about all tenants.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The versions of all documents and files that every node has in memory.
const RECORDS_BYTES_MAX: usize = 4 << 30;
