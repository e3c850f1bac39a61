//! A node on this machine: its addresses, its files and its process.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use graticule_cli_common::{input, node_token};
use graticule_node_api::Call;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::{IdentityFiles, ca};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::ports::reserve_ports;
use super::{Process, Settings, admin};

/// A node, running or not. Its process is killed on drop.
#[derive(Debug)]
pub struct Node {
    pub name: String,
    /// The region in its certificate.
    pub region: String,
    /// Its address for HTTP clients.
    pub http: SocketAddr,
    /// Its address for HTTPS clients, if the fleet has certificates for them.
    pub https: SocketAddr,
    /// The address of its admin API.
    pub admin: SocketAddr,
    /// The address of its control endpoint in the mesh; that of its worker has the next port.
    pub mesh: SocketAddr,
    /// The directory of its configuration, certificate, data and log.
    pub home: PathBuf,
    /// Whether it is a seed of the other nodes.
    pub is_seed: bool,
    /// Further lines of its table `ingress`.
    pub ingress: String,
    process: RefCell<Option<Process>>,
}

/// The addresses of other nodes in the configuration of a node.
#[derive(Debug, Clone, Default)]
pub struct PeerAddresses {
    pub seeds: Vec<SocketAddr>,
    /// The names of peers that are not dialled at the address that they announce, and the addresses to
    /// dial instead.
    pub dial: Vec<(String, SocketAddr)>,
}

impl Node {
    /// Creates a node with free ports, and its directory `home`. The first node of each region is a
    /// seed.
    pub fn new(name: &str, region: &str, home: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&home)?;
        let first = reserve_ports(3 + MESH_PORTS)?;
        let local = |offset| SocketAddr::from((Ipv4Addr::LOCALHOST, first + offset));
        Ok(Self {
            name: name.to_owned(),
            region: region.to_owned(),
            http: local(0),
            https: local(1),
            admin: local(2),
            mesh: local(3),
            home,
            is_seed: name.ends_with("-1"),
            ingress: String::new(),
            process: RefCell::default(),
        })
    }

    /// Issues its certificate, in its own directory.
    pub(super) fn issue_certificate(&self, authority: &Path) -> io::Result<IdentityFiles> {
        let issue = ca::Issue {
            region: self.region.parse().map_err(io::Error::other)?,
            node: self.name.parse().map_err(io::Error::other)?,
            valid_days: ca::CERTIFICATE_DAYS_DEFAULT,
            overwrite: false,
        };
        let issued = ca::issue(authority, &self.home, &issue, World::system().clock.wall());
        issued.map(|issued| issued.files).map_err(io::Error::other)
    }

    /// Writes its configuration. The table `mesh.dial` is the last one.
    pub fn configure(
        &self,
        settings: &Settings<'_>,
        identity: &IdentityFiles,
        peers: &PeerAddresses,
    ) -> io::Result<()> {
        let Self { name, http, https, admin, mesh, ingress, .. } = self;
        let Settings { documents, certificates, tables, .. } = settings;
        let https = certificates.map_or_else(String::new, |directory| {
            format!("https = \"{https}\"\ncertificates = \"{directory}\"\n")
        });
        let seeds: Vec<_> = peers.seeds.iter().map(ToString::to_string).collect();
        let dial: Vec<_> =
            peers.dial.iter().map(|(peer, address)| format!("{peer} = \"{address}\"\n")).collect();
        let text = format!(
            r#"name = "{name}"
data = "data"
documents = "{documents}"
workers = {WORKERS}

[ingress]
http = "{http}"
trusted = ["127.0.0.0/8"]
client_address = "x-forwarded-for"
{ingress}{https}
[mesh]
listen = "{mesh}"
seeds = {seeds:?}
certificate = "{certificate}"
key = "{key}"
authorities = "{authorities}"

[admin]
listen = "{admin}"

{tables}
[mesh.dial]
{dial}"#,
            certificate = identity.certificate.display(),
            key = identity.key.display(),
            authorities = identity.authorities.display(),
            dial = dial.concat(),
        );
        fs::write(self.configuration(), text)
    }

    /// Returns the path of its configuration.
    pub fn configuration(&self) -> PathBuf {
        self.home.join("node.toml")
    }

    /// Returns the arguments with which `graticule` runs the node.
    pub fn arguments(&self) -> [PathBuf; 4] {
        ["node".into(), "--until-input-closes".into(), "--config".into(), self.configuration()]
    }

    /// Starts its process with a command that contains [`Node::arguments`]. It appends its output to the
    /// log.
    pub fn start(&self, command: &mut Command) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(self.log_file())?;
        self.start_logging_to(command, log.into())
    }

    /// Starts its process, which writes its output to `log`.
    pub fn start_logging_to(&self, command: &mut Command, log: OwnedFd) -> io::Result<()> {
        let process = Process::spawn(command.stdout(log.try_clone()?).stderr(log))?;
        self.process.replace(Some(process));
        Ok(())
    }

    /// Returns whether its process was started, and not killed or stopped. It may have ended by itself.
    pub fn is_running(&self) -> bool {
        self.process.borrow().is_some()
    }

    /// Returns the id of its process.
    pub fn pid(&self) -> Option<u32> {
        self.process.borrow().as_ref().map(|process| process.0.id())
    }

    /// Returns the exit status of its process if that has ended by itself.
    pub fn ended(&self) -> io::Result<Option<ExitStatus>> {
        self.process.borrow_mut().as_mut().map_or(Ok(None), |process| process.0.try_wait())
    }

    /// Returns an error with the end of the log if its process has ended by itself.
    pub fn check(&self) -> io::Result<()> {
        let Some(status) = self.ended()? else { return Ok(()) };
        Err(io::Error::other(format!("node {} ended ({status})\n{}", self.name, self.log_end())))
    }

    /// Sends a signal to its process, if there is one.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        self.process.borrow().as_ref().map_or(Ok(()), |process| process.signal(signal))
    }

    /// Kills its process.
    pub fn kill(&self) {
        self.process.take();
    }

    /// Sends SIGTERM to its process and waits for its end. Returns whether it ended within `limit`;
    /// otherwise it is killed.
    pub async fn stop(&self, limit: Duration) -> io::Result<bool> {
        let Some(mut process) = self.process.take() else { return Ok(true) };
        process.signal(Signal::TERM)?;
        let ending = async {
            while process.0.try_wait()?.is_none() {
                sleep(POLL_INTERVAL).await;
            }
            Ok(true)
        };
        timeout(limit, ending).await.unwrap_or(Ok(false))
    }

    /// Calls its admin API.
    pub async fn call<T: DeserializeOwned>(&self, call: &Call<T>) -> io::Result<T> {
        admin::call(self.admin, self.token().as_deref(), call).await
    }

    /// Returns the token that it has made for its admin API, while it runs.
    pub fn token(&self) -> Option<String> {
        node_token::read(self.token_file().as_os_str().as_encoded_bytes(), self.admin, self.admin)
    }

    /// Returns the path of that token.
    pub fn token_file(&self) -> PathBuf {
        self.home.join("data").join(node_token::FILE_NAME)
    }

    /// Returns the path of its log.
    pub fn log_file(&self) -> PathBuf {
        self.home.join("log")
    }

    /// Returns its whole log.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&input::read(&self.log_file(), LOG_BYTES_MAX).unwrap_or_default())
            .into_owned()
    }

    /// Returns the last lines of its log under a heading.
    pub fn log_end(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        let last = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        format!("--- end of the log of {}\n{}", self.name, last.join("\n"))
    }
}

/// The number of workers of every node.
const WORKERS: u16 = 1;
/// The number of UDP ports of every node: one for its control endpoint, and one for each worker.
pub const MESH_PORTS: u16 = 1 + WORKERS;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const LOG_BYTES_MAX: usize = 1 << 30;
const LOG_LINES_SHOWN: usize = 60;
