//! What a node reads and binds before its tasks start.

use std::net::SocketAddr;
use std::sync::Arc;

use graticule_gossip_core::Generation;
use graticule_node_core::Snapshot;
use graticule_node_core::config::NodeConfig;
use graticule_node_core::mesh::PeerId;
use graticule_node_core::policy::TenantId;
use graticule_node_core::pool::MemberId;
use graticule_node_core::shared::StreakEvent;
use quinn::Endpoint;
use tokio::sync::mpsc;

use super::reload::{LoadedFiles, ReloadSetup};
use super::{StartError, Threads, generation, worker};
use crate::certificates::Certificates;
use crate::identity::Identity;
use crate::node_state::NodeState;
use crate::replication::{self, DriverParts};
use crate::task::Background;
use crate::tunnel::{self, TunnelPurpose};
use crate::upstream::{ClientCertificateStore, PoolContext, Trust};
use crate::world::{Listener, World};

pub(super) mod certificates;
mod files;

use certificates::{load_admin_certificates, load_certificates, load_identity};

/// The files and sockets of a node, and the state that its runtimes share.
pub(super) struct Resources {
    /// Its disk has the documents of the history, if the node takes part in it.
    pub(super) world: World,
    pub(super) config: Arc<NodeConfig>,
    pub(super) threads: Threads,
    pub(super) identity: Identity,
    pub(super) shared: Arc<NodeState>,
    /// Tenants that peers have refused to serve.
    pub(super) refusals: mpsc::Receiver<(PeerId, TenantId)>,
    /// The files that were read, with what is needed to reload them.
    pub(super) files: ReloadSetup,
    /// The certificates for clients, if there is an HTTPS listener.
    pub(super) certificates: Option<Certificates>,
    pub(super) admin_certificates: Option<Certificates>,
    /// The control endpoint.
    pub(super) endpoint: Endpoint,
    /// The listener of the admin API, with its address.
    pub(super) admin: (Box<dyn Listener>, SocketAddr),
    pub(super) generation: Generation,
    pub(super) pools: PoolContext,
    /// The backends at which requests fail.
    pub(super) failing: mpsc::Receiver<(MemberId, StreakEvent)>,
    /// The history of documents, if the node takes part in it.
    pub(super) history: Option<Box<DriverParts>>,
}

impl Resources {
    /// Reads all files, and binds the sockets of the control runtime.
    pub(super) async fn open(world: World, config: NodeConfig, threads: Threads) -> Result<Self, StartError> {
        let config = Arc::new(config);
        let identity = load_identity(&world, &config)?;
        let (world, mut history) = open_history(world, &config, &identity, threads).await?;
        let reading = read_files((&world, &config, &identity), threads, history.as_deref_mut());
        let (snapshot, files, file_thread) = reading.await?;
        let (shared, refusals) = NodeState::new(snapshot, worker::workers(&config));
        let generation = generation::next(&world, &config.data);

        let server = (identity.server_config()?, &identity.tunnel_secret());
        let endpoint = tunnel::bind(&world, config.mesh.listen, server, TunnelPurpose::Control)?;
        let admin = worker::listen(&world, config.admin.listen, false)?;
        let certificates = load_certificates(&world, &config, &files.loaded)?;
        let admin_certificates = load_admin_certificates(&world, &config, certificates.as_ref())?;
        let (reports, failing) = mpsc::channel(FAILING_MAX);
        let directory = config.client_certificates.clone();
        let trust = Trust::new(ClientCertificateStore { directory, region: identity.own().region });
        let pools = PoolContext { failing: reports, trust };
        // An unusable client certificate affects only its tenant. The first reload logs it.
        pools.trust.adopt(&world, &config.documents, &[&files.loaded.policy]);
        let files = ReloadSetup {
            world: world.clone(),
            identity: identity.clone(),
            files,
            file_thread,
            certificates: certificates.iter().chain(&admin_certificates).cloned().collect(),
            trust: pools.trust.clone(),
            geo: config.geo.clone(),
        };
        Ok(Self {
            world,
            config,
            threads,
            identity,
            shared: Arc::new(shared),
            refusals,
            files,
            certificates,
            admin_certificates,
            endpoint,
            admin,
            generation,
            pools,
            failing,
            history,
        })
    }
}

/// Opens the history of documents, if it is configured. Returns the world in which its documents are files.
async fn open_history(
    world: World,
    config: &NodeConfig,
    identity: &Identity,
    threads: Threads,
) -> Result<(World, Option<Box<DriverParts>>), StartError> {
    let Some(history) = &config.history else { return Ok((world, None)) };
    // Boxed, because few nodes need this large future, and only once.
    let opening = Box::pin(replication::open(&world, (config, history), identity, threads));
    let opened = opening.await.map_err(StartError::History)?;
    Ok((opened.world, Some(opened.parts)))
}

/// Reads the documents and geo databases. If documents of the history cannot be loaded, others take their place,
/// so that all other tenants are served.
async fn read_files(
    (world, config, identity): (&World, &Arc<NodeConfig>, &Identity),
    threads: Threads,
    mut history: Option<&mut DriverParts>,
) -> Result<(Snapshot, LoadedFiles, Background), StartError> {
    loop {
        let found = match files::read(world, config, identity, threads).await {
            Err(StartError::Documents(found)) => found,
            read => return read,
        };
        let is_replaced = match &mut history {
            Some(parts) => Box::pin(parts.replace_failed(config, identity, &found)).await,
            None => false,
        };
        if !is_replaced {
            return Err(StartError::Documents(found));
        }
    }
}

/// Maximum number of queued reports of backends with consecutive failures. Dropped ones are repeated
/// after further failures.
const FAILING_MAX: usize = 256;
