//! The errors that prevent the start of a node, and their locations in its configuration.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use graticule_gossip::GossipError;
use graticule_node_archive::OpenError;
use graticule_node_config::config::NodeConfig;
use graticule_node_control::replication::HistoryStartError;
use graticule_node_link::tunnel::EndpointError;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_telemetry::CredentialsError;
use graticule_node_tls::identity::IdentityError;

/// An error that prevents the start of a node. The message contains advice for the operator.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub enum StartError {
    /// The documents are invalid.
    #[error(fmt = write_diagnostics)]
    Documents(Vec<Diagnostic>),
    /// The certificate's region is not in the fleet document.
    Region(String),
    /// The certificate and the configuration name different nodes.
    Name(String),
    /// The certificates cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A TCP listener cannot be bound.
    #[error(fmt = write_listen_error)]
    Listen(SocketAddr, io::Error),
    /// The UDP socket for HTTP/3 cannot be bound.
    #[error(fmt = write_http3_error)]
    Http3(SocketAddr, io::Error),
    /// A QUIC endpoint cannot be bound.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The certificates for clients cannot be used.
    Certificates(String),
    /// The certificates of the admin API cannot be used.
    AdminCertificates(String),
    /// The key for the tenant API cannot be used.
    SigningKey(String),
    /// Automatic certificates cannot be set up.
    Acme(String),
    /// A geo database cannot be used.
    Geo(String),
    /// The access log cannot be opened.
    #[error(
        "cannot write the access log at {path}: {1}; set `access_log.path` to a file in an existing directory, or \
         to `-` for standard output", path = .0.display()
    )]
    AccessLog(PathBuf, io::Error),
    /// A file for the collector cannot be used.
    #[error(transparent)]
    Collector(#[from] CredentialsError),
    /// A setting of the archive cannot be used.
    #[error(transparent)]
    Archive(#[from] OpenError),
    /// The data directory cannot be read.
    #[error("cannot use {0} as the data directory: {1}")]
    Data(PathBuf, io::Error),
    /// The history of documents cannot be opened.
    #[error("cannot open the history of the fleet's documents: {0}")]
    History(HistoryStartError),
    /// Gossip cannot be started.
    #[error("cannot start gossip: {0}")]
    Gossip(GossipError),
    /// A thread cannot be started, or ended before it was ready.
    Thread(String),
}

fn write_diagnostics(diagnostics: &[Diagnostic], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    writeln!(f, "invalid documents; fix them and run `graticule check`:")?;
    diagnostics.iter().try_for_each(|diagnostic| writeln!(f, "{diagnostic}"))
}

fn write_listen_error(address: &SocketAddr, error: &io::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, "cannot listen on {address}: ")?;
    if error.kind() == io::ErrorKind::AddrNotAvailable {
        let advice = "start the node once the address is configured, or choose another one";
        write!(f, "no interface of this machine has this address; {advice}")
    } else if error.kind() == io::ErrorKind::AddrInUse
        && address.port() == 53
        && address.ip().is_unspecified()
    {
        write!(
            f,
            "{error}; name one address of this machine, because systemd-resolved may have 127.0.0.53:53"
        )
    } else {
        write!(f, "{error}; choose another address or stop what uses it")
    }
}

fn write_http3_error(address: &SocketAddr, error: &io::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let advice = if error.kind() == io::ErrorKind::PermissionDenied {
        "give the node the capability CAP_NET_BIND_SERVICE"
    } else {
        "stop what uses this port, choose another in `ingress.https`"
    };
    write!(f, "cannot bind UDP {address} for HTTP/3: {error}; {advice}, or set `ingress.http3 = false`")
}

impl StartError {
    /// Returns the error for a thread that cannot be started.
    pub(super) fn thread(error: impl fmt::Display) -> Self {
        Self::Thread(error.to_string())
    }

    /// Returns the error for an access log that cannot be opened, or whose thread cannot be started.
    pub(super) fn access_log(config: &NodeConfig, error: io::Error) -> Self {
        match &config.access_log {
            Some(path) => Self::AccessLog(path.clone(), error),
            None => Self::thread(error),
        }
    }

    /// Returns the error for certificates from which no TLS configuration can be made.
    pub(super) fn tls(error: impl fmt::Display) -> Self {
        Self::Certificates(format!("the TLS library refused: {error}"))
    }

    /// Returns the errors with their locations: in the documents, or for other errors at the key in the
    /// configuration.
    pub fn diagnostics(&self, config: &NodeConfig) -> Vec<Diagnostic> {
        match self {
            Self::Documents(diagnostics) => diagnostics.clone(),
            _ => vec![config.places.error(self.key(config), self.to_string())],
        }
    }

    /// Returns the configuration key that the error is about, if there is one.
    fn key(&self, config: &NodeConfig) -> Option<&'static str> {
        match self {
            Self::Name(_) => Some("name"),
            Self::Region(_) => Some("mesh.certificate"),
            Self::Identity(IdentityError::File { path, .. }) => key_of_file(config, path),
            Self::Listen(address, _) => key_of_address(config, *address),
            Self::Http3(..) => Some("ingress.http3"),
            Self::Endpoint(_) => Some("mesh.listen"),
            Self::Certificates(_) => Some("ingress.certificates"),
            Self::AdminCertificates(_) => Some("admin.certificates"),
            Self::SigningKey(_) => Some("admin.signing_key"),
            Self::Data(..) => Some("data"),
            Self::History(_) => Some("history"),
            Self::Acme(_) => Some("acme"),
            Self::Geo(_) => Some("geo.databases"),
            Self::Collector(error) => Some(error.key),
            Self::Archive(error) => Some(error.key),
            Self::AccessLog(..) => Some("access_log.path"),
            Self::Documents(_) | Self::Identity(_) | Self::Gossip(_) | Self::Thread(_) => None,
        }
    }
}

fn key_of_file(NodeConfig { mesh, .. }: &NodeConfig, path: &Path) -> Option<&'static str> {
    let files = [
        (&mesh.certificate, "mesh.certificate"),
        (&mesh.key, "mesh.key"),
        (&mesh.authorities, "mesh.authorities"),
    ];
    files.into_iter().find(|(file, _)| *file == path).map(|(_, key)| key)
}

fn key_of_address(config: &NodeConfig, address: SocketAddr) -> Option<&'static str> {
    let listeners = [
        (Some(config.ingress.http), "ingress.http"),
        (config.ingress.https.as_ref().map(|(https, _)| *https), "ingress.https"),
        (Some(config.admin.listen), "admin.listen"),
        (config.admin.tenant_api, "admin.tenant_api"),
        (config.metrics.listen, "metrics.listen"),
        (Some(config.mesh.listen), "mesh.listen"),
    ];
    let tcp = config.ingress.tcp.iter().map(|listen| (Some(*listen), "ingress.tcp"));
    let dns = config.ingress.dns.iter().map(|listen| (Some(*listen), "ingress.dns"));
    listeners
        .into_iter()
        .chain(tcp)
        .chain(dns)
        .chain(config.ingress.named_addresses().map(|listen| (Some(listen), "ingress.listeners")))
        .find(|(listen, _)| *listen == Some(address))
        .map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use super::*;

    const CONFIG: &str = "\
name = 'eu-1'
data = 'data'
documents = '.'
[ingress]
http = '127.0.0.1:80'
https = '127.0.0.1:443'
certificates = 'clients'
[mesh]
listen = '127.0.0.1:7400'
certificate = 'node.pem'
key = 'node.key'
authorities = 'ca.pem'
[admin]
listen = '127.0.0.1:9901'
";

    fn config() -> NodeConfig {
        let (config, found) = NodeConfig::parse(&Source::new("node.toml", CONFIG), &[]);
        config.unwrap_or_else(|| panic!("{found:?}"))
    }

    #[test]
    fn listen_error_points_to_the_line_with_its_address() {
        let line = |port| {
            let error = StartError::Listen(([127, 0, 0, 1], port).into(), io::ErrorKind::AddrInUse.into());
            error.diagnostics(&config())[0].line
        };
        assert_eq!([80, 443, 7_400, 9_901].map(line), [5, 6, 9, 14]);
        assert_eq!(line(1), 0, "no setting has this address");
    }

    #[test]
    fn identity_file_is_found_by_its_path() {
        let keys = ["node.pem", "node.key", "ca.pem", "other.pem"]
            .map(|path| key_of_file(&config(), Path::new(path)));
        assert_eq!(keys, [Some("mesh.certificate"), Some("mesh.key"), Some("mesh.authorities"), None]);
    }
}
