//! A disk and a clock, on which recorders start, stop and crash.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use graticule_gossip_core::{Announcement, Generation, MeshAddress, View};
use graticule_node_atomics::Moment;
use graticule_node_config::config::EvidenceConfig;
use graticule_node_consensus::fleet_clock::FleetClock;
use graticule_node_data::DataDirectory;
use graticule_node_evidence::{KeyNames, Recorder, RecorderSetup};
use graticule_node_policy::policy::Policy;
use graticule_node_runtime::task::{self, Task, Threads};
use graticule_node_runtime::world::{Clock, Disk, World};
use graticule_node_state::testing::snapshot;
use graticule_node_state::{AppliedRule, ClientRule, Handling, NodeState, Tally, TallyBatch};
use graticule_node_tls::identity::ca::Authority;
use graticule_node_tls::identity::{Identity, IdentityFiles};
use graticule_sim::MemoryDisk;
use tokio::sync::watch;
use tokio::time::Instant;

pub(super) struct Machine {
    pub(super) name: String,
    pub(super) region: &'static str,
    pub(super) clock: Arc<MachineClock>,
    pub(super) disk: MemoryDisk,
    /// That of the last start, as the disk has it.
    pub(super) generation: u64,
    pub(super) documents: Documents,
    pub(super) process: Option<Process>,
}

/// One version of the tenant, and the regions that it permits.
#[derive(Clone)]
pub(super) struct Documents {
    pub(super) policy: Arc<Policy>,
    pub(super) regions: &'static [&'static str],
}

/// Dropping it is a crash.
pub(super) struct Process {
    pub(super) recorder: Arc<Recorder>,
    pub(super) shared: Arc<NodeState>,
    pub(super) fleet_clock: FleetClock,
    pub(super) view: watch::Sender<Arc<View>>,
    _saving: Task,
}

/// The runtime's time, and what was skipped without running any timer.
#[derive(Debug)]
pub(super) struct TrueTime {
    pub(super) origin: Instant,
    pub(super) start_s: u64,
    pub(super) skipped_s: AtomicU64,
}

#[derive(Debug)]
pub(super) struct MachineClock {
    time: Arc<TrueTime>,
    pub(super) ahead_s: AtomicI64,
}

impl Machine {
    pub(super) fn new(
        name: String,
        region: &'static str,
        time: &Arc<TrueTime>,
        documents: Documents,
    ) -> Self {
        let clock = Arc::new(MachineClock { time: Arc::clone(time), ahead_s: AtomicI64::new(0) });
        Self { name, region, clock, disk: MemoryDisk::default(), generation: 0, documents, process: None }
    }

    /// Writes a certificate that is valid by every clock.
    pub(super) fn certify(&self, authority: &Authority) {
        let issued =
            authority.issue(&self.region.parse().unwrap(), &self.name.parse().unwrap(), 1_000, long_ago());
        let (issued, files) = (issued.unwrap(), identity_files());
        self.disk.put(files.certificate, issued.certificate.as_str());
        self.disk.put(files.key, issued.key.as_str());
        self.disk.put(files.authorities, authority.certificate());
    }

    pub(super) async fn start(&mut self) {
        let policy = Policy::clone(&self.documents.policy);
        let shared = Arc::new(NodeState::new(snapshot(policy, (&self.name, self.region), &[]), 1).0);
        let previous_generation = Generation(self.generation);
        // As a node numbers its starts.
        let now_ms = self.clock.since_1970().as_millis() as u64;
        self.generation =
            if now_ms > self.generation { now_ms } else { self.generation + 1 + now_ms % 65_536 };
        let (world, data) = (self.world(), self.data());
        let starting = Recorder::start(RecorderSetup {
            world: &world,
            shared: &shared,
            data: &data,
            config: EvidenceConfig { retention: Duration::from_hours(62 * 24) },
            otlp: None,
            identity: Identity::load(identity_files(), &world).unwrap(),
            keys: Box::new(|| KeyNames { supplied: [].into(), automatic: [].into() }),
            workers: 1,
            generation: Generation(self.generation),
            previous_generation,
            expects_peers: true,
        });
        let recorder = Box::pin(starting).await.unwrap();
        // Requests are handed over as they occur, so no round has to wait for the worker.
        shared.accounting.evidence.get().unwrap().answer(0, u64::MAX, TallyBatch::default());
        let view = watch::Sender::new(Arc::default());
        self.process = Some(Process {
            _saving: task::spawn("evidence", Arc::clone(&recorder).run(view.subscribe())),
            fleet_clock: FleetClock::new(self.clock.since_1970(), self.clock.now()),
            recorder,
            shared,
            view,
        });
    }

    pub(super) async fn stop(&mut self) {
        self.process.take().unwrap().recorder.finish().await;
    }

    pub(super) fn apply(&mut self, documents: &Documents) {
        if let Some(process) = &self.process
            && !Arc::ptr_eq(&self.documents.policy, &documents.policy)
        {
            process.shared.update(|snapshot| snapshot.policy = Arc::clone(&documents.policy));
            self.documents = documents.clone();
        }
    }

    /// Counts one request that was decrypted, and then handled in this way.
    pub(super) fn count(&self, handling: Handling) {
        let shared = &self.process.as_ref().unwrap().shared;
        let policy = Arc::clone(&shared.snapshot().policy);
        let mut counts = [0; Handling::COUNT];
        counts[Handling::Decrypted as usize] = 1;
        counts[handling as usize] = 1;
        let tally = Tally {
            tenant: Arc::clone(&policy.tenants[0]),
            policy,
            rule: AppliedRule::Matched { route: None, client: ClientRule::General },
            counts,
            model_calls: Vec::new(),
            open: 0,
        };
        shared.accounting.evidence.get().unwrap().answer(
            0,
            0,
            TallyBatch { tallies: vec![tally], has_loss: false },
        );
    }

    pub(super) fn announcement(&self) -> Announcement {
        let address = MeshAddress { base: ([192, 0, 2, 1], 1).into(), workers: 1 };
        let (node, region) = (self.name.parse().unwrap(), self.region.parse().unwrap());
        let mut announcement = Announcement::new(node, region, Generation(self.generation), address);
        env!("CARGO_PKG_VERSION").clone_into(&mut announcement.software);
        announcement
    }

    pub(super) fn copy_of_disk(&self) -> MemoryDisk {
        let copy = MemoryDisk::default();
        for folder in ["/etc", "/data/evidence", "/data/evidence/records", "/data/evidence/tenants"] {
            for path in self.disk.list(Path::new(folder)).unwrap_or_default() {
                copy.put(&path, self.disk.read(&path, usize::MAX).unwrap());
            }
        }
        copy
    }

    pub(super) fn data(&self) -> DataDirectory {
        DataDirectory::new(&self.world(), Path::new("/data"), Threads::This)
    }

    fn world(&self) -> World {
        World { clock: self.clock.clone(), disk: Arc::new(self.disk.clone()), ..World::system() }
    }
}

impl TrueTime {
    pub(super) fn now_s(&self) -> u64 {
        self.start_s + self.elapsed().as_secs()
    }

    fn elapsed(&self) -> Duration {
        self.origin.elapsed() + Duration::from_secs(self.skipped_s.load(Ordering::Relaxed))
    }
}

impl MachineClock {
    pub(super) fn since_1970(&self) -> Duration {
        let start_s = self.time.start_s.saturating_add_signed(self.ahead_s.load(Ordering::Relaxed));
        Duration::from_secs(start_s) + self.time.elapsed()
    }
}

impl Clock for MachineClock {
    fn now(&self) -> Moment {
        Moment::default() + self.time.elapsed()
    }

    fn wall(&self) -> SystemTime {
        UNIX_EPOCH + self.since_1970()
    }

    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
}

pub(super) fn new_authority() -> Authority {
    Authority::create(&"test".parse().unwrap(), 3_650, long_ago()).unwrap()
}

/// Returns the beginning of 2026.
fn long_ago() -> SystemTime {
    UNIX_EPOCH + Duration::from_hours(490_896)
}

fn identity_files() -> IdentityFiles {
    IdentityFiles {
        certificate: "/etc/node.pem".into(),
        key: "/etc/node.key".into(),
        authorities: "/etc/ca.pem".into(),
    }
}
