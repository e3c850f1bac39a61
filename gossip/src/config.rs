//! The configuration of gossip: identity, seeds, and timing.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat::{ChitchatConfig, ChitchatId, FailureDetectorConfig, ProtocolVersion};
use graticule_gossip_core::{Announcement, Generation, MeshName};

/// The configuration for [`Gossip::start`](crate::Gossip::start).
#[derive(derive_more::Debug)]
pub struct GossipConfig {
    /// The name of the mesh. Messages of other meshes are rejected.
    pub mesh: MeshName,
    /// This node's initial announcement. Its generation must be higher than any that this name has used.
    pub announcement: Announcement,
    /// Advertised base addresses of the nodes to contact first. They may include this node's own
    /// address.
    pub seeds: Vec<SocketAddr>,
    /// The interval of gossip, and the limits for failure detection.
    pub timing: Timing,
    /// Returns a new generation for each restart of chitchat.
    #[debug(skip)]
    pub next_generation: Box<dyn FnMut() -> Generation + Send>,
}

/// The interval of gossip, and the limits for failure detection. Chitchat reads them only at its start;
/// if the fleet is larger than they are intended for, some of its rounds are skipped.
#[derive(Debug, Clone, PartialEq)]
pub struct Timing {
    /// The time between two rounds of gossip. Each round contacts three live nodes.
    pub interval: Duration,
    /// The number of mean heartbeat intervals without a heartbeat after which a node counts as dead.
    pub suspicion_phi: f64,
    /// How long a dead node is remembered. It is included in gossip for the first half of that time.
    pub dead_grace: Duration,
}

impl Timing {
    /// Returns the timing for a fleet of about `nodes`: an interval of 250 ms up to 50 nodes, growing
    /// linearly to 1 s at 200.
    ///
    /// At 250 ms, a failure is detected within 2 to 3 s. In measurements, faster detection reported live
    /// nodes as dead.
    pub(crate) fn for_fleet(nodes: usize) -> Self {
        let beyond = nodes.clamp(FAST_NODES_MAX, SLOW_NODES_MIN) - FAST_NODES_MAX;
        let span = (SLOW_NODES_MIN - FAST_NODES_MAX) as u32;
        let growth = INTERVAL_GROWTH * beyond as u32 / span;
        Self { interval: INTERVAL_MIN + growth, suspicion_phi: SUSPICION_PHI, dead_grace: DEAD_GRACE }
    }

    /// Returns the time without heartbeats after which a node counts as dead if the network is healthy.
    pub(crate) fn silence_max(&self) -> Duration {
        self.interval.mul_f64(self.suspicion_phi)
    }

    /// Returns [`Timing::silence_max`] for a fleet that gossips every `interval`.
    pub(crate) fn silence_max_for(interval: Duration) -> Duration {
        interval.mul_f64(SUSPICION_PHI)
    }

    fn failure_detector(&self) -> FailureDetectorConfig {
        FailureDetectorConfig {
            phi_threshold: self.suspicion_phi,
            sampling_window_size: HEARTBEATS_REMEMBERED_MAX,
            max_interval: self.interval * MISSED_HEARTBEATS_MAX,
            initial_interval: self.interval,
            dead_node_grace_period: self.dead_grace,
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::for_fleet(FAST_NODES_MAX)
    }
}

/// Returns the configuration for one start of chitchat.
pub(crate) fn chitchat_config(
    mesh: &MeshName,
    own: &Announcement,
    seeds: &[SocketAddr],
    timing: &Timing,
) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(own.node.as_str(), own.generation.0, own.mesh.base),
        cluster_id: mesh.to_string(),
        gossip_interval: timing.interval,
        listen_addr: own.mesh.base,
        // Chitchat resolves host names by itself, but uses IP addresses as they are.
        seed_nodes: seeds.iter().map(SocketAddr::to_string).collect(),
        failure_detector_config: timing.failure_detector(),
        // Only values that other members have injected into this node's state are ever deleted.
        marked_for_deletion_grace_period: timing.dead_grace,
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    }
}

const INTERVAL_MIN: Duration = Duration::from_millis(250);
const FAST_NODES_MAX: usize = 50;
const SLOW_NODES_MIN: usize = 200;
/// The growth of the interval between these two sizes of a fleet.
const INTERVAL_GROWTH: Duration = Duration::from_millis(750);
const SUSPICION_PHI: f64 = 8.0;
const DEAD_GRACE: Duration = Duration::from_mins(15);
/// The number of heartbeats from which the mean interval of a node is computed. Chitchat stores eight
/// bytes for each, even for nodes that a hostile member has made up.
const HEARTBEATS_REMEMBERED_MAX: usize = 200;
/// Longer gaps are excluded from the mean interval.
const MISSED_HEARTBEATS_MAX: u32 = 40;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_grows_with_the_fleet() {
        let millis = |nodes| Timing::for_fleet(nodes).interval.as_millis();
        assert_eq!([0, 6, 50].map(millis), [250, 250, 250]);
        assert_eq!([51, 100, 125, 199].map(millis), [255, 500, 625, 995]);
        assert_eq!([200, 201, 100_000].map(millis), [1_000, 1_000, 1_000]);
    }

    #[test]
    fn small_fleet_detects_a_failure_after_two_seconds() {
        assert_eq!(Timing::default().silence_max(), Duration::from_secs(2));
    }
}
