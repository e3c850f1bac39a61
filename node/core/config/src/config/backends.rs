//! `[backends]`: what the node presents to backends, and which ones it connects to.

use std::path::PathBuf;

use graticule_node_base::network_set::NetworkSet;
use graticule_node_reader::network_readers::network_set;
use graticule_node_reader::settings::{default, optional, settings};

use super::path;

settings! {
    /// The configuration of connections to backends.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct BackendsConfig {
        /// The directory with the certificates that pools present to backends, as `TENANT/NAME.pem` and
        /// `TENANT/NAME.key`.
        client_certificates: Option<PathBuf> = optional(path);
        /// The directory with the values of `secret_headers`, as `tenants/TENANT/NAME` and `fleet/NAME`.
        secrets: Option<PathBuf> = optional(path);
        /// The link-local addresses that documents may name.
        allow_link_local: NetworkSet = default(NetworkSet::default(), network_set);
    }
}
