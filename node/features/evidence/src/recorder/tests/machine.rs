//! A node's files and clock, on which recorders start and crash.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicI64;
use std::time::{SystemTime, UNIX_EPOCH};

use graticule_node_atomics::Moment;
use graticule_node_consensus::fleet_clock::FleetClock;
use graticule_node_evidence_core::{Audit, Authorities, Demand, Report, verify};
use graticule_node_policy::document::testing::{loaded, tenant};
use graticule_node_policy::policy::{Life, Policy};
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::{Disk, DiskFile};
use graticule_node_state::testing::snapshot;
use graticule_node_state::{AppliedRule, ClientRule, Handling, Tally, TallyBatch};
use graticule_node_tls::identity::IdentityFiles;
use graticule_node_tls::identity::ca::Authority;
use graticule_node_tls::identity::testing::{authority, today};
use tempfile::TempDir;

use super::super::*;
use crate::{KeyNames, part_of_stopped_node};

pub(super) struct Machine {
    pub(super) home: TempDir,
    pub(super) clock: Arc<SetClock>,
    pub(super) disk: Arc<FailingDisk>,
    /// The names of the certificates in its directory.
    pub(super) keys: Arc<Mutex<Vec<&'static str>>>,
    /// The names of those from ACME.
    pub(super) automatic_keys: Arc<Mutex<Vec<&'static str>>>,
    pub(super) generation: u64,
    pub(super) policy: Policy,
    pub(super) region: &'static str,
    pub(super) expects_peers: bool,
    authority: Authority,
    world: World,
}

/// Dropping it is a crash.
pub(super) struct Process {
    pub(super) recorder: Arc<Recorder>,
    pub(super) identity: Identity,
    clock: Arc<SetClock>,
}

impl Machine {
    /// Returns a node that knows the tenants `acme` and `beta`, which may be served and received in the EU.
    pub(super) fn new(region: &'static str) -> Self {
        let clock = Arc::new(SetClock::default());
        let system = World::system();
        let disk =
            Arc::new(FailingDisk { real: Arc::clone(&system.disk), changes_left: AtomicI64::new(i64::MAX) });
        let machine = Self {
            home: tempfile::tempdir().unwrap(),
            world: World { clock: clock.clone(), disk: disk.clone(), ..system },
            clock,
            disk,
            keys: Arc::default(),
            automatic_keys: Arc::default(),
            generation: 0,
            policy: loaded(&[tenant("acme", EU_ONLY), tenant("beta", EU_ONLY)]).policy,
            region,
            expects_peers: false,
            authority: authority("atlas"),
        };
        machine.issue_certificate();
        machine
    }

    /// Writes a certificate that is valid for 90 days from now.
    pub(super) fn issue_certificate(&self) {
        let region = self.region.parse().unwrap();
        let issued =
            self.authority.issue(&region, &"node-1".parse().unwrap(), 90, self.clock.wall()).unwrap();
        let IdentityFiles { certificate, key, authorities } = self.files();
        std::fs::write(certificate, &issued.certificate).unwrap();
        std::fs::write(key, &issued.key).unwrap();
        std::fs::write(authorities, self.authority.certificate()).unwrap();
    }

    pub(super) async fn start(&mut self) -> Process {
        let (shared, _) = NodeState::new(snapshot(self.policy.clone(), ("node-1", self.region), &[]), 1);
        let identity = Identity::load(self.files(), &self.world).unwrap();
        let [supplied, automatic] = [&self.keys, &self.automatic_keys].map(Arc::clone);
        let names = |keys: &Mutex<Vec<&str>>| lock(keys).iter().map(|name| (*name).to_owned()).collect();
        self.generation += 1;
        let shared = Arc::new(shared);
        shared.time.set_passed_s(u64::MAX);
        let data = DataDirectory::new(&self.world, self.home.path(), Threads::This);
        let starting = Recorder::start(RecorderSetup {
            world: &self.world,
            shared: &shared,
            data: &data,
            config: EvidenceConfig { retention: Duration::from_hours(62 * 24) },
            otlp: None,
            identity: identity.clone(),
            keys: Box::new(move || KeyNames { supplied: names(&supplied), automatic: names(&automatic) }),
            workers: 1,
            generation: Generation(self.generation),
            previous_generation: Generation(self.generation - 1),
            expects_peers: self.expects_peers,
        });
        let recorder = starting.await.unwrap();
        // The tests hand over their counts before they save.
        recorder.queue.answer(0, u64::MAX, TallyBatch::default());
        Process { recorder, identity, clock: Arc::clone(&self.clock) }
    }

    /// Verifies what the files say about `acme` in a period.
    pub(super) fn audit(&self, from: u64, to: u64) -> Audit {
        let subject = Subject::new(&"acme".parse().unwrap(), &Life::UNNAMED);
        let period = Period { from, to };
        let part = part_of_stopped_node(
            &DataDirectory::new(&self.world, self.home.path(), Threads::This),
            &subject,
            period,
        );
        let report = Report::new(subject, period, part.unwrap().into_iter().collect(), Vec::new());
        let authorities = Authorities::from_pem(self.authority.certificate().as_bytes()).unwrap();
        verify(&report, &authorities, &[], &Demand { life: Some("first".to_owned()), ..Demand::default() })
    }

    /// Returns the sizes of the files of the records, in their order.
    pub(super) fn record_bytes(&self) -> Vec<u64> {
        let files = self.disk.list(&self.home.path().join("evidence/records")).unwrap();
        files.iter().map(|path| path.metadata().unwrap().len()).collect()
    }

    fn files(&self) -> IdentityFiles {
        let home = self.home.path();
        IdentityFiles {
            certificate: home.join("node.pem"),
            key: home.join("node.key"),
            authorities: home.join("ca.pem"),
        }
    }
}

impl Process {
    /// Hands over requests that were decrypted and served for every tenant, of which `open` have not ended.
    pub(super) fn serve(&self, requests: u64, open: u64) {
        let policy = Arc::clone(&self.recorder.shared.snapshot().policy);
        let mut counts = [0; Handling::COUNT];
        counts[Handling::Decrypted as usize] = requests;
        counts[Handling::Served as usize] = requests;
        let tallies = policy.tenants.iter().map(|tenant| Tally {
            policy: Arc::clone(&policy),
            tenant: Arc::clone(tenant),
            rule: AppliedRule::Matched { route: None, client: ClientRule::General },
            counts,
            model_calls: Vec::new(),
            open,
        });
        self.recorder.queue.answer(0, 0, TallyBatch { tallies: tallies.collect(), has_loss: false });
    }

    /// Compares the clock with that of a peer.
    pub(super) fn meet_peer(&self, peer_s: u64) {
        let now = self.clock.now();
        let [mut own, peer] =
            [self.clock.wall_s(), peer_s].map(|wall_s| FleetClock::new(Duration::from_secs(wall_s), now));
        own.observe_peer(&"node-2".parse().unwrap(), peer.reading(now), now..now);
        own.decide(now);
        self.recorder.shared.time.publish(&own);
    }

    /// Lets time pass, and saves. Returns whether that has succeeded.
    pub(super) async fn wait(&self, seconds: u64) -> bool {
        self.clock.elapsed_s.fetch_add(seconds, Ordering::Relaxed);
        self.recorder.step(Order::Save).await.is_ok()
    }

    /// Signs a record, and returns its end.
    pub(super) async fn sign(&self) -> u64 {
        self.clock.elapsed_s.fetch_add(2, Ordering::Relaxed);
        let now_s = self.recorder.now_s();
        self.recorder.sign_until(now_s).await.unwrap();
        now_s
    }
}

#[derive(Debug, Default)]
#[expect(clippy::struct_field_names, reason = "the suffix is the unit")]
pub(super) struct SetClock {
    pub(super) elapsed_s: AtomicU64,
    /// How far the wall clock has stepped back.
    pub(super) behind_s: AtomicU64,
    pub(super) ahead_s: AtomicU64,
}

impl Clock for SetClock {
    fn now(&self) -> Moment {
        Moment::from_millis(1_000 * self.elapsed_s.load(Ordering::Relaxed))
    }

    fn wall(&self) -> SystemTime {
        let [elapsed_s, behind_s, ahead_s] =
            [&self.elapsed_s, &self.behind_s, &self.ahead_s].map(|seconds| seconds.load(Ordering::Relaxed));
        today() + Duration::from_secs(elapsed_s + ahead_s) - Duration::from_secs(behind_s)
    }

    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
}

/// Real files, which cannot be replaced, opened or removed after a number of such calls.
#[derive(Debug)]
pub(super) struct FailingDisk {
    real: Arc<dyn Disk>,
    pub(super) changes_left: AtomicI64,
}

impl FailingDisk {
    fn changing(&self) -> io::Result<&dyn Disk> {
        let is_working = self.changes_left.fetch_sub(1, Ordering::Relaxed) > 0;
        if is_working { Ok(&*self.real) } else { Err(io::ErrorKind::StorageFull.into()) }
    }
}

#[expect(clippy::disallowed_methods, reason = "it passes calls on")]
impl Disk for FailingDisk {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.real.read(path, bytes_max)
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.changing()?.replace(path, contents)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.real.list(directory)
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        self.real.stamp(path)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.real.create_directory(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.changing()?.remove(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.changing()?.open(path)
    }
}

/// Returns the time at which every machine starts, which is a midnight.
pub(super) fn start_s() -> u64 {
    today().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

pub(super) const EU_ONLY: &str = "allow = [\"set:EU\"]\nreceive = \"allowed\"";
