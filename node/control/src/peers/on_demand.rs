//! Dials the members of a large region that this node keeps no tunnel to, when it has a call for them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_link::tunnel::{self, Dial, Renewal};
use graticule_node_runtime::task::{self, Task};
use graticule_node_tls::identity::ExpectedPeer;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

use super::targets::expected_rtt;
use super::{Mesh, Role};

/// The tunnels that were dialled for calls, at most one for each member.
#[derive(Debug)]
pub(super) struct OnDemandTunnels {
    by_node: RefCell<BTreeMap<NodeName, OnDemandTunnel>>,
    dials: Semaphore,
}

#[derive(Debug)]
struct OnDemandTunnel {
    /// Closed when the dial has ended, with or without a tunnel.
    dialling: watch::Receiver<()>,
    /// Whether there was a call since the last check.
    is_used: Rc<Cell<bool>>,
    task: Task,
}

impl Default for OnDemandTunnels {
    fn default() -> Self {
        Self { by_node: RefCell::default(), dials: Semaphore::new(DIALS_MAX) }
    }
}

impl OnDemandTunnels {
    /// Keeps the tunnel to `node` open for longer, if it is one of these.
    pub(super) fn record_call(&self, node: &NodeName) {
        if let Some(tunnel) = self.by_node.borrow().get(node) {
            tunnel.is_used.set(true);
        }
    }
}

impl Mesh {
    /// Dials `node` if it is a live member to which there is no tunnel, and no task that maintains one. Returns whether it
    /// is such a member, once the dial has ended.
    pub(super) async fn dial_on_demand(self: &Rc<Self>, node: &NodeName) -> bool {
        self.on_demand.record_call(node);
        if self.links.to(node).is_some() || self.tracking.is_kept(node) {
            return false;
        }
        let Some(dial) = self.dial_of_member(node) else { return false };
        let mut dialling = {
            let mut by_node = self.on_demand.by_node.borrow_mut();
            by_node.retain(|_, tunnel| !tunnel.task.has_ended());
            let tunnel = by_node.entry(node.clone()).or_insert_with(|| {
                let (sender, dialling) = watch::channel(());
                let is_used = Rc::default();
                let serving = Rc::clone(self).serve_on_demand(dial, sender, Rc::clone(&is_used));
                OnDemandTunnel { dialling, is_used, task: task::spawn("tunnel on demand", serving) }
            });
            tunnel.dialling.clone()
        };
        // Nothing is ever sent.
        let _ = dialling.changed().await;
        true
    }

    fn dial_of_member(&self, node: &NodeName) -> Option<Dial> {
        let snapshot = self.shared.snapshot();
        let fleet = &snapshot.policy.fleet;
        if *node == snapshot.here.node || fleet.revoked.contains(node) {
            return None;
        }
        let view = self.view.borrow();
        let announcement = &view.member(node).filter(|member| member.alive)?.announcement;
        Some(Dial {
            address: self.dial_address(announcement),
            expect: ExpectedPeer::node(node.clone(), announcement.region.clone()),
            expected_rtt: expected_rtt(
                fleet,
                snapshot.here.region,
                fleet.region_by_name(&announcement.region)?,
            ),
            carries: self.purpose(),
        })
    }

    /// Dials a tunnel, and serves it until it has had no call for [`UNUSED_TIME_MIN`].
    async fn serve_on_demand(
        self: Rc<Self>,
        dial: Dial,
        dialling: watch::Sender<()>,
        is_used: Rc<Cell<bool>>,
    ) {
        let address = dial.address;
        let renewal = Renewal::new(&self.identity, &*self.world.clock);
        let permit = self.on_demand.dials.acquire().await;
        let dialled = tunnel::dial(&self.endpoint, &self.identity, dial, |peer| self.admit(peer)).await;
        drop(permit);
        let (connection, peer) = match dialled {
            Ok(dialled) => dialled,
            Err(error) => {
                tracing::debug!(%address, %error, "cannot dial a member for a call");
                drop(dialling);
                return sleep(FAILURE_PAUSE).await;
            }
        };
        let node = peer.node.clone();
        let mut serving = pin!(self.serve_dialled(connection, peer, Role::OnDemand, renewal));
        let unused = async {
            drop(dialling);
            loop {
                sleep(UNUSED_TIME_MIN).await;
                if !is_used.take() {
                    break;
                }
            }
        };
        tokio::select! {
            // The tunnel is in the table before the callers go on.
            biased;
            _ = &mut serving => return,
            () = unused => {}
        }
        for link in
            self.links.all().iter().filter(|link| link.role == Role::OnDemand && link.peer.node == node)
        {
            tunnel::close_superseded(&link.connection);
        }
    }
}

/// A call to all nodes of a large fleet needs hundreds of handshakes, which must not delay probes.
const DIALS_MAX: usize = 64;
/// After a failed dial, calls to the member do not cause another for this time.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// Longer than the intervals at which the console and the metrics ask each node.
const UNUSED_TIME_MIN: Duration = Duration::from_mins(1);
