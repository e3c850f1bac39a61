//! The streams of control tunnels: gossip, requests for exceptions, and admin calls.

use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::LocalBoxFuture;
use graticule_gossip::Inbound;
use graticule_gossip_core::NodeName;
use graticule_node_base::BodyError;
use graticule_node_link::tunnel::{self, ShutdownReason};
use graticule_node_mesh::framing::{
    self, AdminAnswer, AdminAnswerDecoder, AdminCall, AdminCallDecoder, Decoder, FramingError, Protocol,
    StreamKind,
};
use graticule_node_runtime::task;
use graticule_node_tls::identity::PeerIdentity;
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{Link, Mesh, Role};
use crate::peer_calls::{CallRefusal, RemoteCall, Reply, TransportError};

/// Sends the calls of this node to the nodes that they are for.
pub fn send_calls(mesh: Rc<Mesh>, mut calls: mpsc::Receiver<RemoteCall>) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        while let Some(RemoteCall { node, call, may_pass_on, answer }) = calls.recv().await {
            let mesh = Rc::clone(&mesh);
            task::spawn_detached("remote admin call", async move {
                // Fails if the caller has stopped waiting.
                let _ = answer.send(mesh.call_admin(&node, call, may_pass_on).await);
            });
        }
    })
}

impl Mesh {
    /// Adds a tunnel to the table and serves it until it is closed.
    pub(super) async fn serve_link(self: Rc<Self>, connection: Connection, peer: PeerIdentity, role: Role) {
        let node = peer.node.clone();
        let entered = match self.links.enter(connection.clone(), peer, role) {
            Ok(entered) => entered,
            Err(refusal) => {
                tracing::warn!(%node, reason = refusal.text(), "refused a peer");
                return refusal.close(&connection);
            }
        };
        let link = entered.link();
        self.announce_history(link);
        self.links.learn_address(link.connection.remote_address(), &link.peer.node);
        let probes = task::spawn("probes", {
            let mesh = Rc::clone(&self);
            let link = Rc::clone(link);
            async move { mesh.serve_probes(&link).await }
        });
        let _cordons = task::spawn("cordons", Rc::clone(&self).share_cordons(Rc::clone(link)));
        let _clock = task::spawn("clock", Rc::clone(&self).follow_clock(Rc::clone(link)));
        tokio::join!(self.serve_uni(link), self.serve_bi(link));
        drop(probes);
        if ShutdownReason::of(&connection) == Some(ShutdownReason::Left) {
            self.members.record_departure(&node);
            self.shared
                .cache
                .update_absences(|absences| absences.handle_departure(&node, self.world.clock.now()));
        }
    }

    async fn serve_uni(self: &Rc<Self>, link: &Rc<Link>) {
        while let Ok(stream) = link.connection.accept_uni().await {
            let mesh = Rc::clone(self);
            let link = Rc::clone(link);
            task::spawn_detached("gossip stream", async move {
                if let Err(error) = mesh.take_message(&link, stream).await {
                    tracing::debug!(node = %link.peer.node, %error, "cannot receive a message");
                }
            });
        }
    }

    async fn take_message(self: &Rc<Self>, link: &Link, mut stream: RecvStream) -> Result<(), BodyError> {
        match timeout(READ_TIMEOUT, tunnel::kind(&mut stream)).await?? {
            StreamKind::Gossip => self.take_gossip(link, stream).await,
            StreamKind::History => self.take_notice(link, stream).await,
            StreamKind::Buckets => self.take_reports(link, stream).await,
            kind => Err(format!("unexpected kind {kind:?} of a unidirectional stream").into()),
        }
    }

    async fn take_gossip(&self, link: &Link, mut stream: RecvStream) -> Result<(), BodyError> {
        let bytes = timeout(READ_TIMEOUT, read_all(&mut stream, framing::GOSSIP_BYTES_MAX)).await??;
        let message = framing::decode_gossip(bytes)?;
        let node = link.peer.node.clone();
        // A member that was dead may be back at another address, and its last one may belong to another member.
        let view = self.view.borrow();
        let announced = view.member(&node).filter(|member| member.alive);
        let known_at =
            announced.map(|live| self.dial_only.borrow().address(&node, live.announcement.mesh.base));
        let from = known_at.unwrap_or_else(|| link.connection.remote_address());
        // Nodes at different sites can announce the same address before they have aliases, and the response is for this one.
        self.links.learn_address(from, &node);
        // If the queue is full, the message is dropped. Gossip repeats it.
        let _ = self.gossip_in.try_send(Inbound { from, node, message });
        Ok(())
    }

    async fn serve_bi(self: &Rc<Self>, link: &Rc<Link>) {
        while let Ok((sender, receiver)) = link.connection.accept_bi().await {
            let mesh = Rc::clone(self);
            let link = Rc::clone(link);
            task::spawn_detached("control stream", async move {
                if let Err(error) = mesh.answer(&link, sender, receiver).await {
                    tracing::debug!(node = %link.peer.node, %error, "cannot answer a request on a control tunnel");
                }
            });
        }
    }

    async fn answer(
        &self,
        link: &Link,
        sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let kind = timeout(READ_TIMEOUT, tunnel::kind(&mut receiver)).await??;
        match kind {
            StreamKind::History => self.answer_history(sender, receiver).await,
            StreamKind::Buckets => self.answer_with_levels(link, sender).await,
            StreamKind::Lease => {
                timeout(CALL_TIMEOUT, self.answer_ask(&link.peer.node, sender, receiver)).await?
            }
            kind @ (StreamKind::Dns | StreamKind::Certificates) => {
                timeout(CALL_TIMEOUT, self.answer_feature_call(kind, link, sender, receiver)).await?
            }
            StreamKind::Cordons => {
                timeout(CALL_TIMEOUT, self.answer_about_cordons(link, sender, receiver)).await?
            }
            StreamKind::Roster => timeout(CALL_TIMEOUT, self.answer_about_roster(sender, receiver)).await?,
            StreamKind::Quota => {
                timeout(CALL_TIMEOUT, self.answer_about_quotas(&link.peer.node, sender, receiver)).await?
            }
            _ => timeout(CALL_TIMEOUT, self.answer_call(link, kind, sender, receiver)).await?,
        }
    }

    async fn answer_call(
        &self,
        link: &Link,
        kind: StreamKind,
        mut sender: SendStream,
        mut receiver: RecvStream,
    ) -> Result<(), BodyError> {
        let bytes = timeout(READ_TIMEOUT, read_all(&mut receiver, CALL_BYTES_MAX)).await??;
        let mut answer = BytesMut::new();
        match kind {
            StreamKind::Exceptions => {
                framing::encode_exceptions(&self.tracking.exceptions(), &mut answer)?;
            }
            StreamKind::Admin => {
                let call = only(AdminCallDecoder::new(), bytes)?;
                let reply = if let Some(call) = self.admin.admit(&link.peer, &call) {
                    self.answer_port_check(link, call)
                        .await
                        .map_or_else(CallRefusal::into_answer, Reply::into_answer)
                } else if let Some(time) =
                    self.admin.admit(&link.peer, &call).map(|call| self.tell_time(call))
                {
                    time.into_answer()
                } else if let Some(seen_at) =
                    self.admin.admit(&link.peer, &call).map(|call| self.answer_knock(link, call))
                {
                    seen_at.into_answer()
                } else {
                    self.on_demand.record_call(&link.peer.node);
                    self.admin.answer(&link.peer, call).await
                };
                reply.encode(&mut answer)?;
            }
            kind => return Err(format!("unexpected kind {kind:?} of a stream on a control tunnel").into()),
        }
        let answer = answer.freeze();
        sender.write_chunk(answer).await?;
        sender.finish()?;
        Ok(())
    }

    /// Sends an admin call to a node and returns its answer. If there is no tunnel to it, none can be dialled and
    /// `may_pass_on` is set, the call is forwarded by another node of its region.
    pub(crate) async fn call_admin(
        self: &Rc<Self>,
        node: &NodeName,
        call: AdminCall,
        may_pass_on: bool,
    ) -> Result<AdminAnswer, TransportError> {
        let was_dialled = if may_pass_on {
            self.dial_on_demand(node).await
        } else {
            // The node that has passed the call on waits for the answer.
            timeout(FORWARDED_DIAL_TIMEOUT, self.dial_on_demand(node)).await.unwrap_or(true)
        };
        let first = self.call_peer(node, &call).await;
        if !may_pass_on || self.links.to(node).is_some() {
            return first;
        }
        // A node that could not be dialled is probably dead, and each neighbour takes a while to find that out.
        let count = if was_dialled { NEIGHBOURS_MAX / 2 } else { NEIGHBOURS_MAX };
        for neighbour in self.neighbours(node).into_iter().take(count) {
            match self.call_peer(&neighbour, &call.forwarded_to(node)).await {
                // This neighbour has no tunnel to the node either, or its release does not support
                // forwarding.
                Ok(AdminAnswer { status: 400 | 502, .. }) | Err(_) => {}
                outcome => return outcome,
            }
        }
        first
    }

    /// Returns other nodes of the region of `node` to which there are tunnels.
    fn neighbours(&self, node: &NodeName) -> Vec<NodeName> {
        let view = self.view.borrow();
        let Some(member) = view.member(node) else { return Vec::new() };
        let others = view.live_in(&member.announcement.region).map(|other| &other.node);
        let others = others.filter(|other| *other != node && self.links.to(other).is_some());
        others.cloned().collect()
    }

    async fn call_peer(&self, node: &NodeName, call: &AdminCall) -> Result<AdminAnswer, TransportError> {
        let link = self.links.to(node).ok_or_else(|| TransportError::NoTunnel(node.clone()))?;
        timeout(REMOTE_ADMIN_TIMEOUT, exchange_call(&link.connection, call, REMOTE_ADMIN_BYTES_MAX))
            .await
            .map_err(|_| TransportError::TimedOut { node: node.clone(), time: REMOTE_ADMIN_TIMEOUT })?
            .map_err(|source| TransportError::Failed { node: node.clone(), source })
    }
}

/// Sends an admin call on this very tunnel, and returns its answer.
pub(super) async fn exchange_call(
    connection: &Connection,
    call: &AdminCall,
    answer_bytes_max: usize,
) -> Result<AdminAnswer, BodyError> {
    let mut message = BytesMut::new();
    call.encode(&mut message)?;
    only(
        AdminAnswerDecoder::new(),
        exchange(connection, StreamKind::Admin, &message, answer_bytes_max).await?,
    )
}

/// Sends a message on a new stream and returns the whole answer.
pub(super) async fn exchange(
    connection: &Connection,
    kind: StreamKind,
    message: &[u8],
    answer_bytes_max: usize,
) -> Result<Bytes, BodyError> {
    let exchanged = async {
        let (mut sender, mut receiver) = connection.open_bi().await?;
        let mut whole = BytesMut::from(&kind.preface()[..]);
        whole.extend_from_slice(message);
        sender.write_chunk(whole.freeze()).await?;
        sender.finish()?;
        read_all(&mut receiver, answer_bytes_max).await
    };
    // The timeout includes opening and writing the stream, which the peer can block by flow control.
    timeout(READ_TIMEOUT, exchanged).await?
}

/// Decodes `bytes`, which must be exactly one frame.
pub(super) fn only<P: Protocol>(mut decoder: Decoder<P>, bytes: Bytes) -> Result<P::Frame, BodyError> {
    decoder.push(bytes);
    let frame = decoder.next()?.ok_or(FramingError::Truncated)?;
    decoder.finish()?;
    Ok(frame)
}

/// Reads the rest of a stream in order, as its kind was read. `read_to_end` must not be used after
/// ordered reads: it reads unordered, counts retransmitted bytes twice, and then never detects the end.
///
/// The caller limits the time, according to the size that it permits.
pub(super) async fn read_all(stream: &mut RecvStream, bytes_max: usize) -> Result<Bytes, BodyError> {
    let mut whole = BytesMut::new();
    while let Some(chunk) = stream.read_chunk(READ_BYTES_MAX, true).await? {
        if whole.len() + chunk.bytes.len() > bytes_max {
            return Err(BodyError::from(format!("more than {bytes_max} bytes")));
        }
        whole.extend_from_slice(&chunk.bytes);
    }
    Ok(whole.freeze())
}

/// Maximum number of nodes that are tried to forward a call.
const NEIGHBOURS_MAX: usize = 4;
/// Maximum size of the answer to an admin call between nodes.
const REMOTE_ADMIN_BYTES_MAX: usize = framing::ADMIN_BODY_BYTES_MAX + 64;
const REMOTE_ADMIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a forwarded call waits for a tunnel within the region.
const FORWARDED_DIAL_TIMEOUT: Duration = Duration::from_millis(750);
/// Maximum size of a request on a control tunnel.
const CALL_BYTES_MAX: usize = framing::ADMIN_PATH_BYTES_MAX + 64;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a chunk that is read from a stream at once.
const READ_BYTES_MAX: usize = 64 * 1024;
/// The time from the first byte of a peer's request to the last byte of the answer.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(15);
