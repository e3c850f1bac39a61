//! `[backends]`: what the node presents to backends, and which ones it connects to.

use std::path::PathBuf;

use super::ingress::network;
use super::path;
use crate::document::diagnostics::Diagnostics;
use crate::document::settings::{default, optional, settings};
use crate::document::toml_tree::Node;
use crate::document::value_readers::values;
use crate::policy::NetworkSet;

settings! {
    /// The configuration of connections to backends.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct BackendsConfig {
        /// The directory with the certificates that pools present to backends, as `TENANT/NAME.pem` and
        /// `TENANT/NAME.key`.
        client_certificates: Option<PathBuf> = optional(path);
        /// The link-local addresses that documents may name.
        allow_link_local: NetworkSet = default(NetworkSet::default(), network_set);
    }
}

/// Reads a list of networks and addresses.
pub(crate) fn network_set(diagnostics: &Diagnostics, node: &Node) -> Option<NetworkSet> {
    values(NETWORKS_MAX, network)(diagnostics, node).map(NetworkSet::from)
}

const NETWORKS_MAX: usize = 256;
