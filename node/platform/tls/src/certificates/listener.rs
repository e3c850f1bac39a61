//! The certificates that the clients of one listener get.

use std::sync::Arc;

use graticule_node_policy::policy::ListenerName;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::{Certificates, ServerConfigs};

/// A view of [`Certificates`] in which the hosts of other listeners look like hosts that do not exist.
#[derive(derive_more::Debug, Clone)]
#[debug("ListenerCertificates {{ listener: {listener:?}, .. }}")]
pub struct ListenerCertificates {
    certificates: Certificates,
    listener: Option<ListenerName>,
    is_concealed: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl ListenerCertificates {
    /// `is_concealed` says whether only other listeners have a host.
    pub fn new(
        certificates: Certificates,
        listener: Option<ListenerName>,
        is_concealed: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { certificates, listener, is_concealed: Arc::new(is_concealed) }
    }

    /// Like [`Certificates::server_configs`]. No other listener can resume their sessions.
    pub fn server_configs(self) -> Result<Arc<ServerConfigs>, rustls::Error> {
        let configs = self.certificates.server_configs()?;
        Ok(Arc::new(ServerConfigs {
            anonymous: self.adopt(&configs.anonymous),
            mutual: self.adopt(&configs.mutual),
        }))
    }

    /// Like [`Certificates::http3_server_config`].
    pub fn http3_server_config(self) -> Result<Arc<ServerConfig>, rustls::Error> {
        let config = self.certificates.http3_server_config()?;
        Ok(self.adopt(&config))
    }

    fn adopt(&self, config: &ServerConfig) -> Arc<ServerConfig> {
        let mut config = config.clone();
        config.cert_resolver = Arc::new(self.clone());
        Arc::new(config)
    }
}

impl ResolvesServerCert for ListenerCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = hello.server_name().map(|name| name.trim_end_matches('.'));
        // No certificate names this neighbour, so it gets a wildcard at most.
        let neighbour = host
            .filter(|host| (self.is_concealed)(host))
            .map(|host| format!("?.{}", host.split_once('.').map_or("", |(_, parent)| parent)));
        self.certificates
            .find(self.listener, neighbour.as_deref().or(host))
            .or_else(|| self.certificates.for_unknown_name())
    }
}
