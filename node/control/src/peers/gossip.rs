//! Sends gossip messages, each on a unidirectional stream. Messages to slow peers are dropped.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip::Outbound;
use graticule_node_mesh::framing::StreamKind;
use graticule_node_runtime::task;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{Link, Mesh};

/// Sends the messages of `outbound` until that is closed.
pub async fn send_gossip(mesh: Rc<Mesh>, mut outbound: mpsc::Receiver<Outbound>) {
    while let Some(Outbound { to, message }) = outbound.recv().await {
        let Some(link) = mesh.links().to_address(to) else { continue };
        let Ok(slot) = Arc::clone(&link.gossip_slots).try_acquire_owned() else { continue };
        task::spawn_detached("gossip message", async move {
            if timeout(SEND_TIMEOUT, send(&link, message)).await.is_err() {
                tracing::debug!(node = %link.peer.node, "gossip message timed out");
            }
            drop(slot);
        });
    }
}

async fn send(link: &Link, message: Bytes) {
    // The task that maintains the connection handles its end, and gossip repeats lost messages.
    let Ok(mut stream) = link.connection.open_uni().await else { return };
    let preface = Bytes::copy_from_slice(&StreamKind::Gossip.preface());
    if stream.write_all_chunks(&mut [preface, message]).await.is_ok() {
        let _ = stream.finish();
    }
}

/// After this time, the next message is more current.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
