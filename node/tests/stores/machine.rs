//! A machine with the files that a node of some release has left, at the time when it left them.

#![expect(clippy::disallowed_methods, reason = "the disk of the tests passes calls on")]

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use async_trait::async_trait;
use graticule::node::{GossipCodec, Node, StartError};
use graticule_node_atomics::Moment;
use graticule_node_base::resolved::Resolved;
use graticule_node_config::config::NodeConfig;
use graticule_node_reader::source::Source;
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::{Clock, Disk, DiskFile, Listener, Names, Net, Stream, World};
use graticule_node_state::testing::{Backend, full};
use graticule_node_tls::identity::ca::{self, Issue};
use tempfile::TempDir;

/// The files of a stopped node. Their keys protect nothing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recording {
    /// The archive, below `tests/fixtures/released`.
    pub(crate) path: &'static str,
    /// A time just after the node has stopped, in seconds since 1970. The machine's clock begins there.
    pub(crate) stopped_s: u64,
    /// The port of the backend in its documents.
    pub(crate) backend_port: u16,
}

pub(crate) struct Machine {
    pub(crate) home: TempDir,
    pub(crate) hardware: Arc<Hardware>,
    pub(crate) node: &'static str,
    pub(crate) region: &'static str,
    pub(crate) has_features: bool,
    pub(crate) has_history: bool,
    _backend: Backend,
}

/// The real disk with faults, a clock that is set back, and a network that leads only to the backend.
#[derive(Debug)]
pub(crate) struct Hardware {
    real: World,
    recording: Recording,
    data: PathBuf,
    backend: SocketAddr,
    began: Moment,
    pub(crate) skipped_s: AtomicU64,
    /// Whether every use of the data directory waits.
    pub(crate) is_hanging: AtomicBool,
    /// Whether all its files fail to open, except for the history.
    pub(crate) is_unreadable: AtomicBool,
}

impl Recording {
    pub(crate) fn unpack(&self) -> TempDir {
        let home = TempDir::new().unwrap();
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/released").join(self.path);
        let archive = flate2::read::GzDecoder::new(fs::File::open(path).unwrap());
        tar::Archive::new(archive).unpack(home.path()).unwrap();
        home
    }
}

impl Machine {
    /// Returns a machine with every store of release 0.4.0.
    ///
    /// Its node was `eu-1`, the only voter. It had cordoned and forgotten `eu-2`, which missed a purge. It had served four requests
    /// of `acme`, used up the budgets `slow` and `credits` of `broken`, and erased `gone`.
    pub(crate) async fn new() -> Self {
        Self::with(&Recording { path: "0.4.0/stores.tar.gz", stopped_s: 1_798_744_921, backend_port: 3_000 })
            .await
    }

    pub(crate) async fn with(recording: &Recording) -> Self {
        let home = recording.unpack();
        let backend = Backend::on_loopback(|_| async { http::Response::new(full("ok")) }).await;
        let real = World::system();
        let hardware = Arc::new(Hardware {
            began: real.clock.now(),
            real,
            recording: *recording,
            data: home.path().join("data"),
            backend: backend.address,
            skipped_s: AtomicU64::new(0),
            is_hanging: AtomicBool::new(false),
            is_unreadable: AtomicBool::new(false),
        });
        Self {
            home,
            hardware,
            node: "eu-1",
            region: "eu",
            has_features: true,
            has_history: true,
            _backend: backend,
        }
    }

    pub(crate) async fn start(&self) -> Result<Node, StartError> {
        let Self { node, hardware, .. } = self;
        let home = self.home.path();
        ca::init(&home.join("ca"), &"example".parse().unwrap(), 365, hardware.wall()).unwrap();
        let issue = Issue {
            region: self.region.parse().unwrap(),
            node: node.parse().unwrap(),
            valid_days: 90,
            overwrite: true,
        };
        ca::issue(&home.join("ca"), &home.join("tls"), &issue, hardware.wall()).unwrap();
        let history = format!(
            "admin.signing_key = 'signup.key'\n{}",
            fs::read_to_string(home.join("history.toml")).unwrap()
        );
        let text = format!(
            "name = '{node}'\nmesh.certificate = 'tls/{node}.pem'\nmesh.key = 'tls/{node}.key'\n{SETTINGS}{}{}",
            if self.has_features { FEATURES } else { "" },
            if self.has_history { &history } else { "" },
        );
        self.start_with(text, &[]).await
    }

    /// Starts the node with the `node.toml` and the certificates of the recording.
    pub(crate) async fn start_as_recorded(&self) -> Node {
        let text = fs::read_to_string(self.home.path().join("node.toml")).unwrap();
        let overrides = [
            ("documents", "source"),
            ("history.stage_time", "1s"),
            ("ingress.http", "127.0.0.1:8080"),
            ("mesh.listen", "127.0.0.1:7000"),
            ("admin.listen", "127.0.0.1:9901"),
            ("admin.open", "true"),
        ];
        self.start_with(text, &overrides.map(|(key, value)| (key.to_owned(), value.to_owned())))
            .await
            .unwrap()
    }

    async fn start_with(&self, text: String, overrides: &[(String, String)]) -> Result<Node, StartError> {
        let hardware = &self.hardware;
        let (config, diagnostics) = NodeConfig::parse(&Source::new("node.toml", text), overrides);
        let config = config.unwrap_or_else(|| panic!("{diagnostics:?}")).relative_to(self.home.path());
        let world = World {
            net: hardware.clone(),
            clock: hardware.clone(),
            disk: hardware.clone(),
            names: hardware.clone(),
            ..hardware.real.clone()
        };
        let node = Box::pin(Node::start_in(world, config, Threads::Own, GossipCodec::Bytes)).await?;
        node.joined().await;
        Ok(node)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.hardware.data.join(name)
    }

    /// Returns the contents of all files in the data directory.
    pub(crate) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let mut files = BTreeMap::new();
        let mut paths = vec![self.path("")];
        while let Some(path) = paths.pop() {
            if let Ok(entries) = fs::read_dir(&path) {
                paths.extend(entries.map(|entry| entry.unwrap().path()));
            } else if let Ok(contents) = fs::read(&path) {
                files.insert(path.strip_prefix(self.path("")).unwrap().display().to_string(), contents);
            }
        }
        files
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.hardware.is_hanging.store(false, Ordering::Relaxed);
    }
}

impl Hardware {
    fn disk(&self, path: &Path) -> &dyn Disk {
        while path.starts_with(&self.data) && self.is_hanging.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(20));
        }
        &*self.real.disk
    }

    fn readable(&self, path: &Path) -> io::Result<&dyn Disk> {
        if self.is_unreadable.load(Ordering::Relaxed)
            && path.starts_with(&self.data)
            && !path.ends_with("history.redb")
        {
            return Err(io::Error::other("input/output error"));
        }
        Ok(self.disk(path))
    }
}

impl Disk for Hardware {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.readable(path)?.read(path, bytes_max)
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.disk(path).replace(path, contents)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk(path).list(path)
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        self.disk(path).stamp(path)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.disk(path).create_directory(path)
    }

    fn rename(&self, path: &Path, new: &Path) -> io::Result<()> {
        self.disk(path).rename(path, new)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk(path).remove(path)
    }

    fn append(&self, path: &Path) -> io::Result<Box<dyn io::Write + Send>> {
        self.disk(path).append(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.readable(path)?.open(path)
    }
}

impl Clock for Hardware {
    fn now(&self) -> Moment {
        self.real.clock.now() + Duration::from_secs(self.skipped_s.load(Ordering::Relaxed))
    }

    fn wall(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.recording.stopped_s) + self.now().since(self.began)
    }

    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
}

#[async_trait]
impl Net for Hardware {
    fn listen(&self, address: SocketAddr, shared: bool) -> io::Result<Box<dyn Listener>> {
        self.real.net.listen(SocketAddr::new(address.ip(), 0), shared)
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        if address.port() != self.recording.backend_port {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        self.real.net.connect(self.backend).await
    }

    fn is_local(&self, address: IpAddr) -> io::Result<bool> {
        Ok(address.is_loopback())
    }

    fn bind_udp(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.real.net.bind_udp(SocketAddr::new(address.ip(), 0))
    }
}

#[async_trait]
impl Names for Hardware {
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![address.parse().map_err(io::Error::other)?])
    }

    async fn lookup(&self, _: &str) -> io::Result<Resolved> {
        Err(io::ErrorKind::NotFound.into())
    }
}

const SETTINGS: &str = "
data = 'data'
documents = 'source'
workers = 1
ingress = { http = '127.0.0.1:8080', https = '127.0.0.1:8443', public = ['127.0.0.1'], trusted = ['127.0.0.1/32'] }
mesh.listen = '127.0.0.1:7000'
mesh.authorities = 'tls/ca.pem'
backends.secrets = 'secrets'
admin.listen = '127.0.0.1:9901'
admin.open = true
";
const FEATURES: &str = "
usage = {}
calls = {}
evidence = {}
acme = { email = 'ops@example.com', authorities = [{ directory = 'https://127.0.0.1:14000/dir' }] }
webhooks.destinations = [{ name = 'billing', url = 'http://127.0.0.1:3001/events', secret_file = 'webhook.secret' }]
";
