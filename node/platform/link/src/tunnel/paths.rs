//! Lists the request tunnels of all workers for the control runtime, by peer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_mesh::mesh::TrafficCounts;
use quinn::Connection;

use super::congestion;
use super::gauges::PathGauges;

/// The request tunnels of all workers, dialled or accepted, by peer. Workers take the lock only when a tunnel opens or
/// closes.
#[derive(Debug, Default)]
pub struct Paths(Mutex<BTreeMap<NodeName, PeerPaths>>);

#[derive(Debug, Default)]
struct PeerPaths {
    open: Vec<Arc<PathGauges>>,
    /// The counts of tunnels that were closed while others remained.
    closed: TrafficCounts,
}

/// The request tunnels to one peer, taken together.
#[derive(Debug, Clone)]
pub struct PathSummary {
    /// The peer.
    pub node: NodeName,
    /// What they have sent since the first of them was opened.
    pub counts: TrafficCounts,
    /// The sum of their congestion windows.
    pub window_bytes: u64,
}

/// Keeps a tunnel in [`Paths`] until this is dropped.
#[derive(Debug)]
pub struct PathGuard {
    paths: Arc<Paths>,
    node: NodeName,
    gauges: Arc<PathGauges>,
}

impl Paths {
    /// Adds a request tunnel to `node`.
    pub fn add(self: &Arc<Self>, node: &NodeName, connection: &Connection) -> Option<PathGuard> {
        let gauges = congestion::gauges(connection)?;
        self.lock().entry(node.clone()).or_default().open.push(Arc::clone(&gauges));
        Some(PathGuard { paths: Arc::clone(self), node: node.clone(), gauges })
    }

    /// Returns how long ago `node` last acknowledged a packet after it had sent data; `None` if there is no tunnel to it.
    pub fn since_acknowledgement(&self, node: &NodeName) -> Option<Duration> {
        let latest = self.lock().get(node)?.open.iter().map(|gauges| gauges.acknowledged_at()).max()?;
        Some(tokio::time::Instant::now().into_std().saturating_duration_since(latest))
    }

    /// Returns the tunnels of each peer, ordered by its name.
    pub fn summaries(&self) -> Vec<PathSummary> {
        let summary = |(node, paths): (&NodeName, &PeerPaths)| PathSummary {
            node: node.clone(),
            counts: paths.open.iter().fold(paths.closed, |counts, gauges| counts + gauges.counts()),
            window_bytes: paths.open.iter().map(|gauges| gauges.window_bytes()).sum(),
        };
        self.lock().iter().map(summary).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeName, PeerPaths>> {
        // Every change leaves the table valid, even if its thread panics.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PathGuard {
    fn drop(&mut self) {
        let mut by_peer = self.paths.lock();
        let Some(paths) = by_peer.get_mut(&self.node) else { return };
        paths.open.retain(|gauges| !Arc::ptr_eq(gauges, &self.gauges));
        paths.closed = paths.closed + self.gauges.counts();
        if paths.open.is_empty() {
            by_peer.remove(&self.node);
        }
    }
}
