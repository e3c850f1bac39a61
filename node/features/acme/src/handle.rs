//! The access to a node's automatic certificates, for its tasks, the admin API and metrics.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_acme_core::Request;
use graticule_node_config::config::{AcmeConfig, NodeConfig};
use graticule_node_control::mirror::Mirror;
use graticule_node_data::DataDirectory;
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use graticule_node_tls::certificates::Certificates;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::authority::Authority;
use super::files::Files;
use super::state::State;
use super::uploads::Uploads;

/// The arguments of [`Acme::open`].
pub struct AcmeSetup<'a> {
    pub world: &'a World,
    pub config: &'a NodeConfig,
    pub acme: &'a AcmeConfig,
    pub shared: &'a Arc<NodeState>,
    /// The region in the node's certificate.
    pub region: RegionName,
    pub certificates: Certificates,
    pub uploads: Arc<Uploads>,
    pub data: &'a DataDirectory,
}

pub struct Acme {
    pub(super) world: World,
    pub(super) shared: Arc<NodeState>,
    pub(super) uploads: Arc<Uploads>,
    pub(super) node: NodeName,
    pub(super) region: RegionName,
    pub(super) email: String,
    pub(super) authorities: Vec<Authority>,
    /// Whether the node has seeds other than itself.
    pub(super) has_seeds: bool,
    pub(super) renewals: tokio::sync::Mutex<mpsc::Receiver<Renewal>>,
    pub(super) account_requests: tokio::sync::Mutex<mpsc::Receiver<AccountRequest>>,
    pub(super) account_request_sender: mpsc::Sender<AccountRequest>,
    pub(crate) counts: Counts,
    renewal_sender: mpsc::Sender<Renewal>,
    pub(super) files: Files,
    pub(super) mirror: Arc<Mirror>,
    /// Only background threads take the lock, and none waits for the disk meanwhile.
    state: Mutex<State>,
    thread: Background,
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) issued: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) rate_limited: AtomicU64,
    /// In the order of `DomainState::MANAGED`.
    pub(crate) domains: [AtomicU64; 7],
    pub(crate) is_disk_failing: AtomicBool,
    /// Also if it leaves the orders to a region that has the fleet's only account.
    pub(crate) can_order: AtomicBool,
}

/// An operator's request on its way to the orderer.
pub(super) struct Renewal {
    pub(super) host: String,
    pub(super) request: Request,
    pub(super) accepted: oneshot::Sender<()>,
}

/// An operator's request to replace accounts, each given by its region and directory.
pub(super) struct AccountRequest {
    pub(super) accounts: Vec<(RegionName, String)>,
    /// Receives the errors.
    pub(super) done: oneshot::Sender<Vec<String>>,
}

impl Acme {
    /// Reads the node's certificates, and hands them to its listeners. The error is for the operator.
    pub async fn open(setup: AcmeSetup<'_>) -> Result<Arc<Self>, String> {
        let AcmeSetup { world, config, acme, shared, region, certificates, uploads, data } = setup;
        let authorities = acme
            .authorities
            .iter()
            .map(|authority| Authority::load(world, authority))
            .collect::<Result<_, _>>()?;
        let thread =
            Background::start_urgent("certificates", data.threads()).map_err(|error| error.to_string())?;
        let files = Files::new(data, region.clone());
        let policy = Arc::clone(&shared.snapshot().policy);
        let own_region = region.clone();
        let own_files = files.clone();
        let mirror = Mirror::new(shared);
        let loading = thread.run(move || State::load(own_files, mirror, own_region, policy, certificates));
        let loaded = loading.await.map_err(|_| "cannot read the certificates in the data directory")?;
        let mut state = loaded.map_err(|error| {
            format!("cannot list {}: {error}; correct its permissions", files.certificates.path("").display())
        })?;
        state.addresses.insert(config.name.clone(), config.ingress.public.clone());
        shared.readiness.lacks_certificates.send_replace(true);
        let (renewal_sender, renewals) = mpsc::channel(RENEWALS_MAX);
        let (account_request_sender, account_requests) = mpsc::channel(1);
        Ok(Arc::new(Self {
            world: world.clone(),
            shared: Arc::clone(shared),
            uploads,
            node: config.name.clone(),
            region,
            email: acme.email.clone(),
            authorities,
            has_seeds: config
                .mesh
                .seeds
                .iter()
                .any(|seed| seed.to_string().parse() != Ok(config.mesh.advertise)),
            renewals: renewals.into(),
            account_requests: account_requests.into(),
            account_request_sender,
            counts: Counts::default(),
            renewal_sender,
            files,
            mirror: Arc::clone(&state.mirror),
            state: Mutex::new(state),
            thread,
        }))
    }

    /// Returns whether the orderer of the host has accepted the request.
    pub async fn renew(&self, host: String, request: Request) -> bool {
        let (accepted, is_accepted) = oneshot::channel();
        self.renewal_sender.try_send(Renewal { host, request, accepted }).is_ok() && is_accepted.await.is_ok()
    }

    /// Runs `job` with the state and the time on the thread for certificates. Returns `None` if it panics.
    pub(super) async fn with<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&mut State, u64) -> T + Send + 'static,
    ) -> Option<T> {
        let acme = Arc::clone(self);
        let job = |state: &mut State, now| (job(state, now), std::mem::take(&mut state.needs_flush));
        let (result, needs_flush) = self.thread.run(move || acme.with_blocking(job)).await.ok()?;
        if needs_flush {
            Box::pin(self.files.flush()).await;
        }
        Some(result)
    }

    /// Like [`with`](Self::with), for callers on a background thread. The job always sees the newest documents.
    pub(super) fn with_blocking<T>(&self, job: impl FnOnce(&mut State, u64) -> T) -> T {
        let mut state = self.state.lock();
        let snapshot = self.shared.snapshot();
        state.follow(&snapshot.policy);
        state.inventory.set_moves(&snapshot.placements.moves);
        state.inventory.set_uploaded(self.uploads.suspended());
        let result = job(&mut state, self.world.clock.wall_s());
        state.publish();
        result
    }
}

impl fmt::Debug for Acme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acme").field("counts", &self.counts).finish_non_exhaustive()
    }
}

const RENEWALS_MAX: usize = 64;
