//! `[backends]`: what the node presents to backends, and which ones it connects to.

use std::path::PathBuf;

use graticule_node_base::network_set::NetworkSet;
use graticule_node_reader::keys;

use super::path;

keys! {
    /// The configuration of connections to backends.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct BackendsConfig {
        /// The directory of certificates for mutual TLS to backends.
        // Their files are `TENANT/NAME.pem` and `TENANT/NAME.key`.
        pub client_certificates: Option<PathBuf> = string(path).optional();
        /// The directory with the values of secret headers, and the keys of providers.
        // The files of `secret_headers` are `tenants/TENANT/NAME` and `fleet/NAME`.
        pub secrets: Option<PathBuf> = string(path).optional();
        /// Link-local networks in which backends may be.
        pub allow_link_local: NetworkSet = network_set().or_default().public();
    }
}
