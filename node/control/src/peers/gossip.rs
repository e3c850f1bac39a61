//! Sends gossip messages, each on a unidirectional stream. Messages to slow peers are dropped.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip::Outbound;
use graticule_node_mesh::framing::StreamKind;
use graticule_node_mesh::mesh::SMALL_FLEET_NODES_MAX;
use graticule_node_runtime::task;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{Link, Mesh};

/// Sends the messages of `outbound` until that is closed.
pub async fn send_gossip(mesh: Rc<Mesh>, mut outbound: mpsc::Receiver<Outbound>) {
    let mut random = None;
    while let Some(Outbound { to, is_opening, message }) = outbound.recv().await {
        let link = if is_opening && mesh.is_large() {
            partner(&mesh, to, random.get_or_insert_with(|| mesh.world.random.generator()))
        } else {
            mesh.links().to_address(to)
        };
        let Some(link) = link else { continue };
        let Ok(slot) = Arc::clone(&link.gossip_slots).try_acquire_owned() else { continue };
        task::spawn_detached("gossip message", async move {
            if timeout(SEND_TIMEOUT, send(&link, message)).await.is_err() {
                tracing::debug!(node = %link.peer.node, "gossip message timed out");
            }
            drop(slot);
        });
    }
}

/// Returns the tunnel for an exchange that gossip wants to begin with `to`, in a large fleet.
///
/// Gossip draws from all members, to most of which there is no tunnel, and adds a seed to each round. Heartbeats would then
/// depend on the seeds, and flood them. So another peer stands in for such a member, and the seeds get as many exchanges as
/// in a small fleet.
fn partner(mesh: &Mesh, to: SocketAddr, random: &mut SmallRng) -> Option<Rc<Link>> {
    let view = mesh.view();
    let mut draw = |count: usize| (random.next_u32() as usize).checked_rem(count);
    if mesh.settings.seeds.iter().any(|seed| seed.alias == to)
        && draw(view.live().count())? >= SMALL_FLEET_NODES_MAX
    {
        return None;
    }
    let link = mesh.links.to_address(to);
    if link.is_some() || view.live().all(|member| member.mesh.base != to) {
        return link;
    }
    let links = mesh.links.all();
    links.get(draw(links.len())?).cloned()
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
