//! Exchanges messages about the history of documents with other nodes.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use graticule_gossip_core::{Member, NodeName, RegionName};
use graticule_node_base::BodyError;
use graticule_node_consensus::history::{Entry, Notice, Request, Response};
use graticule_node_consensus::raft::MESSAGE_BYTES_MAX;
use graticule_node_mesh::framing::StreamKind;
use graticule_node_policy::document::DocumentFormat;
use graticule_node_runtime::task;
use quinn::{Connection, RecvStream, SendStream};
use tokio::time::timeout;

use super::streams::{CALL_TIMEOUT, HISTORY_TIMEOUT, read_all};
use super::{Link, Mesh};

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

    /// Returns the live node that can read the fewest keys of documents, if it is of an earlier release.
    pub(crate) fn oldest_node(&self) -> Option<(NodeName, DocumentFormat)> {
        let view = self.view.borrow();
        let formats = view
            .live()
            .map(|node| (DocumentFormat::of_node(node.document_format, &node.software), &node.node));
        let (format, node) = formats.min().filter(|(format, _)| *format < DocumentFormat::CURRENT)?;
        Some((node.clone(), format))
    }

    /// Returns whether all live nodes can read documents of this format.
    pub(crate) fn all_nodes_read(&self, format: DocumentFormat) -> bool {
        self.oldest_node().is_none_or(|(_, oldest)| oldest >= format)
    }

    /// Tells a peer how much of the history this node has.
    pub(super) fn announce_history(&self, link: &Link) {
        let progress = self.history.as_ref().map(|history| history.state().progress.clone());
        if let Some(progress) = progress.filter(|progress| progress.index > 0) {
            send(link, Notice::Progress(progress).encode().into());
        }
    }

    /// Sends a request with a small response to a node, and returns that response.
    pub(crate) async fn call_history(&self, node: &NodeName, request: &Request) -> Result<Response, String> {
        let link = self.links.to(node).ok_or_else(|| format!("there is no tunnel to `{node}`"))?;
        let called = timeout(CALL_TIMEOUT, call_history(&link.connection, request)).await;
        let called =
            called.map_err(|_| format!("`{node}` did not answer within {} s", CALL_TIMEOUT.as_secs()))?;
        if called.as_ref().is_ok_and(Bytes::is_empty) {
            return Err(format!(
                "`{node}` takes no part in the history; add `[history]` to its configuration"
            ));
        }
        let response = called.and_then(|response| Ok(Response::decode(&response)?));
        response.map_err(|error| format!("the call to `{node}` failed: {error}"))
    }

    /// Gets the records that were modified after the entry at `index`, as an encoded response.
    pub(crate) async fn copy_history(&self, node: &NodeName, index: u64) -> Result<Bytes, String> {
        let link = self.links.to(node).ok_or_else(|| format!("there is no tunnel to `{node}`"))?;
        call_history(&link.connection, &Request::Since(index)).await.map_err(|error| error.to_string())
    }

    pub(super) async fn take_notice(&self, link: &Link, mut stream: RecvStream) -> Result<(), BodyError> {
        let bytes = timeout(HISTORY_TIMEOUT, read_all(&mut stream, NOTICE_BYTES_MAX)).await??;
        let notice = Notice::decode(&bytes)?;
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
        let request = Request::decode(&read_all(&mut receiver, REQUEST_BYTES_MAX).await?)?;
        sender.write_chunk(history.respond(request).await).await?;
        sender.finish()?;
        Ok(())
    }
}

/// Sends a request about the history and returns the encoded response.
pub(crate) async fn call_history(connection: &Connection, request: &Request) -> Result<Bytes, BodyError> {
    let called = async {
        let (mut sender, mut receiver) = connection.open_bi().await?;
        sender.write_chunk(framed(&request.encode())).await?;
        sender.finish()?;
        read_all(&mut receiver, RESPONSE_BYTES_MAX).await
    };
    let called = timeout(HISTORY_TIMEOUT, called).await;
    called.map_err(|_| format!("the response takes more than {} s", HISTORY_TIMEOUT.as_secs()))?
}

fn send(link: &Link, message: Bytes) {
    let Ok(slot) = Arc::clone(&link.notice_slots).try_acquire_owned() else { return };
    let connection = link.connection.clone();
    task::spawn_detached("history notice", async move {
        let sending = async {
            let mut stream = connection.open_uni().await?;
            stream.write_chunk(framed(&message)).await?;
            stream.finish()?;
            // The slot limits what has not arrived yet.
            let _ = stream.stopped().await;
            Ok::<_, BodyError>(())
        };
        // What is lost is repeated.
        let _ = timeout(HISTORY_TIMEOUT, sending).await;
        drop(slot);
    });
}

fn framed(message: &[u8]) -> Bytes {
    let mut whole = BytesMut::from(&StreamKind::History.preface()[..]);
    whole.extend_from_slice(message);
    whole.freeze()
}

/// Notices are repeated every 2 s, and a peer forgets one after 10 s.
const TURNS: u64 = 3;
/// Room for the names and numbers around an entry.
const ENVELOPE_BYTES_MAX: usize = 1_024;
const NOTICE_BYTES_MAX: usize = MESSAGE_BYTES_MAX + ENVELOPE_BYTES_MAX;
const REQUEST_BYTES_MAX: usize = Entry::BYTES_MAX + ENVELOPE_BYTES_MAX;
/// All documents of a fleet, in up to four versions.
const RESPONSE_BYTES_MAX: usize = 512 << 20;
