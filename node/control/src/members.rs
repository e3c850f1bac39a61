//! Keeps this node's copy of the roster, in memory and in a file, and completes the view of gossip with it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{MeshName, NodeName, View};
use graticule_node_mesh::roster::Roster;
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::state_file::StateFile;

mod long_partitions;

use long_partitions::LongPartitions;

/// The only writer of the roster. It is used on the control runtime.
#[derive(Debug)]
pub struct MemberStore {
    shared: Arc<NodeState>,
    mesh: MeshName,
    own: NodeName,
    roster: watch::Sender<Arc<Roster>>,
    view: watch::Sender<Arc<View>>,
    file: StateFile,
}

impl MemberStore {
    /// Reads the file in the directory `data`. One that is damaged, or belongs to another mesh, is ignored.
    pub fn open(
        world: &World,
        shared: &Arc<NodeState>,
        mesh: MeshName,
        data: &Path,
        threads: Threads,
    ) -> Arc<Self> {
        let path = data.join(FILE);
        let read = world.disk.read(&path, Roster::BYTES_MAX);
        let read = read.and_then(|bytes| {
            Roster::parse(&String::from_utf8_lossy(&bytes), &mesh).map_err(io::Error::other)
        });
        let roster = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "cannot read the members; using those of peers");
            }
            Roster::default()
        });
        Arc::new(Self {
            shared: Arc::clone(shared),
            own: shared.snapshot().here.node.clone(),
            file: StateFile::new(Arc::clone(&world.disk), data, FILE, roster.text(&mesh), threads),
            mesh,
            roster: watch::Sender::new(Arc::new(roster)),
            view: watch::Sender::default(),
        })
    }

    /// Returns whether the roster has another member in a region of the fleet.
    pub fn has_peers(&self) -> bool {
        let fleet = &self.shared.snapshot().policy.fleet;
        self.roster().without(&self.own).regions().any(|region| fleet.region_by_name(region).is_some())
    }

    /// Returns the view of all members, including lost ones, and the future that keeps it and the file up to date.
    pub fn follow(
        self: Arc<Self>,
        mut gossip: watch::Receiver<Arc<View>>,
    ) -> (watch::Receiver<Arc<View>>, impl Future<Output = ()>) {
        self.update(&gossip.borrow_and_update());
        (self.view.subscribe(), async move {
            tokio::join!(self.keep_view(gossip), self.keep_file());
        })
    }

    pub fn mesh(&self) -> &MeshName {
        &self.mesh
    }

    pub fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.roster.borrow())
    }

    /// Applies the greater entries of `other`. They are saved in the background.
    pub fn merge(&self, other: &Roster) {
        self.publish(self.roster().merged(other));
    }

    /// Records that a peer has closed its tunnel after a drain. Gossip can miss a short one.
    pub(crate) fn record_departure(&self, node: &NodeName) {
        self.merge(&self.roster().departure(node));
    }

    /// Returns when the roster is durable. The file lacks this node, which would be lost after a change of its name.
    pub async fn save(&self) -> io::Result<()> {
        self.file.save(|| self.roster().without(&self.own).text(&self.mesh)).await
    }

    async fn keep_view(&self, mut gossip: watch::Receiver<Arc<View>>) {
        let mut rosters = self.roster.subscribe();
        let mut published = self.shared.published();
        let mut partitions = LongPartitions::default();
        loop {
            let policy = Arc::clone(&self.shared.snapshot().policy);
            let gossiped = Arc::clone(&gossip.borrow_and_update());
            self.update(&gossiped);
            rosters.mark_unchanged();
            let has_joined = !*self.shared.readiness.joining.borrow();
            let was_unknown = has_joined && partitions.meets_older_node(&gossiped, &self.own);
            if partitions.has_ended(gossiped) || was_unknown {
                self.shared.handle_absence();
            }
            tokio::select! {
                biased;
                Ok(()) = gossip.changed() => {}
                Ok(()) = rosters.changed() => {}
                () = self.shared.another_policy(&policy, &mut published) => {}
            }
        }
    }

    fn update(&self, gossip: &View) {
        let snapshot = self.shared.snapshot();
        let fleet = &snapshot.policy.fleet;
        let mut roster = self.roster().updated(gossip, |node| fleet.revoked.contains(node));
        if let Some(objection) = gossip.member(&self.own).and_then(|own| roster.objection(&own.announcement))
        {
            tracing::info!("peers took this node for a former member; it is a member again");
            self.shared.handle_absence();
            roster = roster.merged(&objection);
        }
        let view = roster.complete(gossip, |region| fleet.region_by_name(region).is_some());
        self.publish(roster);
        if view != **self.view.borrow() {
            self.view.send_replace(Arc::new(view));
        }
    }

    fn publish(&self, roster: Roster) {
        if roster != *self.roster() {
            self.roster.send_replace(Arc::new(roster));
        }
    }

    async fn keep_file(&self) {
        let mut rosters = self.roster.subscribe();
        let mut is_failing = false;
        loop {
            rosters.mark_unchanged();
            if let Err(error) = self.save().await {
                if !std::mem::replace(&mut is_failing, true) {
                    let path = self.file.path().display();
                    tracing::warn!(%path, %error, "cannot save the members; the next start may need a seed");
                }
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            is_failing = false;
            sleep(SAVE_INTERVAL_MIN).await;
            // Cannot fail, because `self` holds the sender.
            let _ = rosters.changed().await;
        }
    }
}

/// The name of the file in the data directory.
const FILE: &str = "members";
const SAVE_INTERVAL_MIN: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
