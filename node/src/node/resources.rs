//! What a node reads and binds before its tasks start.

use std::net::SocketAddr;
use std::sync::Arc;

use graticule_node_acme::{Acme, AcmeSetup, Uploads, UploadsSetup};
use graticule_node_archive::{Archive, Copies, DataClass, Owner, Permission, TenantLife};
use graticule_node_atomics::{PeerId, StreakEvent};
use graticule_node_config::config::NodeConfig;
use graticule_node_control::archive_keeper;
use graticule_node_control::cordons::CordonStore;
use graticule_node_control::feeds::Feeds;
use graticule_node_control::members::MemberStore;
use graticule_node_control::own_certificates::OwnCertificates;
use graticule_node_control::replication::{self, DriverParts};
use graticule_node_data::DataDirectory;
use graticule_node_dns::NameServer;
use graticule_node_link::tunnel::{MeshPort, TunnelPurpose};
use graticule_node_policy::policy::{Policy, TenantId};
use graticule_node_proxy::upstream::{
    ClientCertificateStore, PoolContext, ProviderKeyFiles, ProviderProxy, Secrets, SpareConnections, Trust,
};
use graticule_node_routing::pool::MemberId;
use graticule_node_runtime::FairThreads;
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::{Listener, World};
use graticule_node_state::NodeState;
use graticule_node_tls::certificates::Certificates;
use graticule_node_tls::identity::Identity;
use quinn::Endpoint;
use tokio::sync::mpsc;

use super::generation::Generations;
use super::guarded_net::GuardedNet;
use super::reload::ReloadSetup;
use super::{StartError, worker};

pub(super) mod certificates;
mod files;

use certificates::{load_admin_certificates, load_certificates, load_identity};
use files::{ParsedFiles, ReadFiles};

/// The files and sockets of a node, and the state that its runtimes share.
pub(super) struct Resources {
    /// Its disk has the documents of the history, if the node takes part in it.
    pub(super) world: World,
    /// The network of `world`.
    pub(super) net: Arc<GuardedNet>,
    pub(super) config: Arc<NodeConfig>,
    pub(super) data: DataDirectory,
    pub(super) threads: Threads,
    pub(super) identity: Identity,
    pub(super) shared: Arc<NodeState>,
    pub(super) cordons: Arc<CordonStore>,
    pub(super) members: Arc<MemberStore>,
    /// Tenants that peers have refused to serve.
    pub(super) refusals: mpsc::Receiver<(PeerId, TenantId)>,
    /// The files that were read, with what is needed to reload them.
    pub(super) files: ReloadSetup,
    /// The certificates for clients, if there is an HTTPS listener.
    pub(super) certificates: Option<Certificates>,
    /// The automatic certificates, if they are enabled.
    pub(super) acme: Option<Arc<Acme>>,
    pub(super) uploads: Arc<Uploads>,
    /// The feeds, until their task starts.
    pub(super) feeds: Option<Box<Feeds>>,
    pub(super) name_server: Arc<NameServer>,
    pub(super) admin_certificates: Option<Certificates>,
    pub(super) sockets: ControlSockets,
    pub(super) generations: Generations,
    pub(super) pools: PoolContext,
    /// The backends at which requests fail.
    pub(super) failing: mpsc::Receiver<(MemberId, StreakEvent)>,
    /// The history of documents, if the node takes part in it.
    pub(super) history: Option<Box<DriverParts>>,
}

/// The sockets of the control runtime.
pub(super) struct ControlSockets {
    /// The control endpoint.
    pub(super) endpoint: Endpoint,
    /// The listener of the admin API.
    pub(super) admin: Box<dyn Listener>,
    pub(super) admin_address: SocketAddr,
    /// The listener of the tenant API and its address, if it is configured.
    pub(super) tenant_api: Option<(Box<dyn Listener>, SocketAddr)>,
    /// The listener for metrics and its address, if it is configured.
    pub(super) metrics: Option<(Box<dyn Listener>, SocketAddr)>,
}

impl Resources {
    /// Reads all files, and binds the sockets of the control runtime.
    pub(super) async fn open(world: World, config: NodeConfig, threads: Threads) -> Result<Self, StartError> {
        let identity = load_identity(&world, &config)?;
        let net = Arc::new(GuardedNet::new(world.net, config.destination_rules()));
        let world = World { net: net.clone(), ..world };
        let data = DataDirectory::new(&world, &config.data, threads);
        data.claim(identity.own().mesh.as_str(), config.name.as_str());
        let mut loader =
            Loader { world, net, data: data.clone(), config: Arc::new(config), identity, threads };
        let (parsed, history) = loader.open_documents().await?;
        let files = loader.clone().complete_in_background(parsed).await?;
        let mut resources = Self::bind(loader, files, history)?;
        Box::pin(resources.uploads.load()).await;
        let Self { world, config, shared, .. } = &resources;
        let feeds = Box::pin(Feeds::open(world, shared, &data, &config.documents, threads)).await;
        resources.feeds = Some(Box::new(feeds));
        let Self { world, config, shared, identity, certificates, uploads, .. } = &resources;
        if let Some((acme, certificates)) = config.acme.as_ref().zip(certificates.clone()) {
            let setup = AcmeSetup {
                world,
                config,
                acme,
                shared,
                region: identity.own().region,
                certificates,
                uploads: Arc::clone(uploads),
                data: &data,
            };
            resources.acme = Some(Box::pin(Acme::open(setup)).await.map_err(StartError::Acme)?);
        }
        graticule_node_acme::register_erasure(&data, &resources.shared, resources.acme.as_ref());
        Ok(resources)
    }

    /// Completes the resources of a node whose documents have been read.
    fn bind(loader: Loader, read: ReadFiles, history: Option<Box<DriverParts>>) -> Result<Self, StartError> {
        let Loader { world, net, config, .. } = &loader;
        let (mut shared, refusals) = NodeState::new(read.snapshot, worker::workers(config));
        shared.capacity.in_flight_max = config.requests_in_flight_max;
        shared.capacity.connections_max = config.ingress.limits.connections_max;
        shared.models.json_threads = FairThreads::new("model-json", loader.threads, worker::workers(config));
        shared.passwords.threads = FairThreads::new("passwords", loader.threads, worker::workers(config));
        // The fewest threads suffice, because no request waits for them.
        shared.cache.encoder_threads = FairThreads::new("cache-encoder", loader.threads, 1);
        shared.cache.write().set_bytes_max(usize::try_from(config.cache.bytes_max).unwrap_or(usize::MAX));
        graticule_node_waf::task::configure(
            &shared.firewall,
            net.unguarded(),
            config,
            worker::workers(config),
        );
        let generations = Generations::begin(world, &loader.data);
        let sockets = loader.bind_sockets(&shared)?;
        let certificates =
            load_certificates(world, config, &read.files.loaded, &loader.identity.own().region)?;
        let admin_certificates = load_admin_certificates(world, config, certificates.as_ref())?;
        let (reports, failing) = mpsc::channel(FAILING_MAX);
        let pools = PoolContext {
            failing: reports,
            limits: config.worker_limits,
            spares: SpareConnections::default(),
            trust: loader.trust(&read.files.loaded.policy, &shared),
        };
        let shared = Arc::new(shared);
        loader.open_archive(&shared)?;
        let Loader { world, net, data, config, identity, threads } = loader;
        let files = ReloadSetup {
            world: world.clone(),
            identity: identity.clone(),
            files: read.files,
            file_thread: read.thread,
            certificates: OwnCertificates {
                mesh: None,
                ingress: certificates.clone(),
                admin: admin_certificates.clone(),
            },
            trust: pools.trust.clone(),
            geo: config.geo.clone(),
            history: history.as_deref().map(DriverParts::documents_disk),
        };
        Ok(Self {
            uploads: Uploads::new(UploadsSetup {
                world: &world,
                shared: &shared,
                data: &data,
                region: identity.own().region,
                certificates: certificates.clone(),
                has_history: history.is_some(),
            }),
            cordons: CordonStore::open(&world, &shared, &data),
            members: MemberStore::open(&shared, identity.own().mesh, &data),
            world,
            net,
            config,
            threads,
            identity,
            shared,
            refusals,
            files,
            certificates,
            acme: None,
            feeds: None,
            name_server: Arc::default(),
            admin_certificates,
            sockets,
            data,
            generations,
            pools,
            failing,
            history,
        })
    }
}

/// Opens the resources of a node whose identity is known.
#[derive(Clone)]
struct Loader {
    data: DataDirectory,
    world: World,
    net: Arc<GuardedNet>,
    config: Arc<NodeConfig>,
    identity: Identity,
    threads: Threads,
}

impl Loader {
    /// Opens the history of documents if it is configured, and reads the documents. From then on, those of the history
    /// are files of the world. If some of them cannot be loaded, others take their place, so that all other tenants
    /// are served.
    async fn open_documents(&mut self) -> Result<(ParsedFiles, Option<Box<DriverParts>>), StartError> {
        let Some(history) = &self.config.history else {
            return Ok((self.clone().parse_in_background().await?, None));
        };
        let loader = self.clone();
        let parse = async move |world: World| Self { world, ..loader }.parse_in_background().await;
        // Boxed, because few nodes need this large future, and only once.
        let opening = Box::pin(replication::open(
            &self.world,
            &self.config,
            history,
            &self.identity,
            &self.data,
            parse,
        ));
        let mut opened = opening.await.map_err(StartError::History)?;
        self.world = opened.world;
        loop {
            let parsed = match opened.read.take() {
                Some(parsed) => parsed,
                None => self.clone().parse_in_background().await,
            };
            let found = match parsed {
                Err(StartError::Documents(found)) => found,
                parsed => return Ok((parsed?, Some(opened.parts))),
            };
            if !Box::pin(opened.parts.replace_failed(&self.config, &self.identity, &found)).await {
                return Err(StartError::Documents(found));
            }
        }
    }

    fn open_archive(&self, shared: &Arc<NodeState>) -> Result<(), StartError> {
        let state = Arc::downgrade(shared);
        let rules = move |tenant: &TenantLife, class: DataClass| {
            state
                .upgrade()
                .map_or(Permission::Unknown, |shared| archive_keeper::permission(&shared, tenant, class))
        };
        let is_needed = self.config.has_records() && self.config.archive.is_none();
        let calls_bytes = self.config.calls.as_ref().map_or(0, |calls| calls.bytes_max);
        let calls_bytes_max = calls_bytes.max(CALL_LOG_BYTES_MIN) * CALL_LOGS_COPIED_MAX;
        let clock = Arc::clone(&self.world.clock);
        let copies = Copies::open(&self.data, clock, is_needed, calls_bytes_max, Box::new(rules.clone()));
        let copies = copies.map_err(StartError::thread)?;
        shared.copies.get_or_init(|| copies);

        let Some(config) = &self.config.archive else { return Ok(()) };
        let world = World { net: self.net.unguarded(), ..self.world.clone() };
        let own = self.identity.own();
        let owner = Owner { mesh: own.mesh.to_string(), region: own.region.to_string() };
        let archive = Archive::open(&world, config, self.threads, Some(owner), Box::new(rules))?;
        shared.archive.get_or_init(|| archive);
        Ok(())
    }

    fn bind_sockets(&self, shared: &NodeState) -> Result<ControlSockets, StartError> {
        let server = self.identity.server_config()?;
        let secret = self.identity.tunnel_secret();
        let port = MeshPort { address: self.config.mesh.listen, number: 0, detours: &shared.detours };
        let (endpoint, _) = port.bind(&self.world, server, &secret, TunnelPurpose::Control)?;
        let (admin, admin_address) = worker::listen(&self.world, self.config.admin.listen, false)?;
        let listen = |address| worker::listen(&self.world, address, false);
        let tenant_api = self.config.admin.tenant_api.map(listen).transpose()?;
        let metrics = self.config.metrics.listen.map(listen).transpose()?;
        Ok(ControlSockets { endpoint, admin, admin_address, tenant_api, metrics })
    }

    /// Loads the TLS files of the pools of `policy`.
    fn trust(&self, policy: &Policy, shared: &NodeState) -> Trust {
        let directory = self.config.backends.client_certificates.clone();
        let trust = Trust::new(ClientCertificateStore { directory, region: self.identity.own().region });
        let trust = trust
            .with_secrets(Secrets::new(self.config.backends.secrets.clone(), self.identity.own().region))
            .with_provider_proxy(ProviderProxy::of(World { net: self.net.unguarded(), ..self.world.clone() }))
            .with_provider_keys(ProviderKeyFiles {
                directory: self.config.backends.secrets.clone(),
                disk: Arc::clone(&self.world.disk),
                keys: Arc::clone(&shared.models.keys),
            });
        // An unusable client certificate affects only its tenant. The first reload logs it.
        trust.adopt(&self.world, &self.config.documents, &[policy]);
        trust
    }
}

/// Maximum number of queued reports of backends with consecutive failures. Dropped ones are repeated
/// after further failures.
const FAILING_MAX: usize = 256;
/// The calls in all copies may take as much room as this many call logs, which count with at least the following size.
const CALL_LOGS_COPIED_MAX: u64 = 6;
const CALL_LOG_BYTES_MIN: u64 = 1 << 30;
