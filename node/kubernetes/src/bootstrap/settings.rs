//! What the chart tells the Job, and the names of the Secrets that both use.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Table;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Settings {
    pub(super) namespace: String,
    pub(super) cluster: Cluster,
    /// The name of the mesh, unless the `ConfigMap` of the fleet exists.
    pub(super) mesh: String,
    pub(super) admin_port: u16,
    pub(super) mesh_secret: String,
    /// The `ConfigMap` of each directory of documents; that of `fleet.toml` has the key `.`.
    pub(super) config_maps: BTreeMap<String, String>,
    /// The user's own `history.root`, if any.
    pub(super) root: Vec<String>,
    pub(super) plans: BTreeMap<String, Table>,
    /// Keys of the signer of each controller.
    pub(super) signer: Table,
    /// More of `fleet.toml`.
    pub(super) fleet: Table,
    /// The Secret with the invitation of this cluster, unless it is the first.
    pub(super) invitation: Option<String>,
    pub(super) invited: Vec<Cluster>,
    /// Whether the operator is going to restore a snapshot, so that the Job must not begin a history.
    #[serde(default)]
    pub(super) await_restore: bool,
    /// Whether the nodes save the history in an archive.
    #[serde(default)]
    pub(super) has_archive: bool,
    #[serde(default)]
    pub(super) controller_name: String,
}

/// One release of the chart.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cluster {
    /// The name of its `StatefulSet`.
    pub(super) name: String,
    pub(super) region: String,
    pub(super) replicas: usize,
    /// Keys of its region in `fleet.toml`.
    pub(super) location: Table,
}

/// A mistake that only the user can correct, so that trying again is of no use.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct InvalidSettings(pub(super) String);

impl Settings {
    /// The CA and the root key, encrypted. No pod mounts it, and the user may delete it.
    pub(super) fn authority_secret(&self) -> String {
        self.secret("authority")
    }

    /// The tokens of the operator and the controller. No pod mounts it.
    pub(super) fn tokens_secret(&self) -> String {
        self.secret("tokens")
    }

    /// The signing key of the nodes, the public root keys, and the digests of the tokens.
    pub(super) fn keys_secret(&self) -> String {
        self.secret("keys")
    }

    pub(super) fn admin_tls_secret(&self) -> String {
        self.secret("admin-tls")
    }

    /// The controller's token, and the certificate that it trusts.
    pub(super) fn controller_secret(&self) -> String {
        self.secret("controller")
    }

    /// What the Job last knew about the history. No pod mounts it.
    pub(super) fn record_secret(&self) -> String {
        self.secret("history")
    }

    pub(super) fn invitation_secret(&self, invited: &Cluster) -> String {
        self.secret(&format!("invitation-{}", invited.region))
    }

    /// Returns the domain below which the pods have their names.
    pub(super) fn pod_domain(&self) -> String {
        format!("{}-mesh.{}.svc", self.cluster.name, self.namespace)
    }

    fn secret(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.cluster.name)
    }
}

impl Cluster {
    pub(super) fn pods(&self) -> Vec<String> {
        self.first_pods(self.replicas)
    }

    /// Returns the pods that get a certificate, including some that `kubectl scale` may add later.
    pub(super) fn certified_pods(&self) -> Vec<String> {
        self.first_pods(self.replicas.max(CERTIFIED_PODS_MIN))
    }

    /// Returns whether a node is one of its pods, at any number of replicas.
    pub(super) fn has_pod(&self, node: &str) -> bool {
        node.rsplit_once('-').is_some_and(|(name, number)| name == self.name && number.parse::<u32>().is_ok())
    }

    /// Returns the name of its controller's signer in `fleet.toml`.
    pub(super) fn signer(&self) -> String {
        format!("controller-{}", self.region)
    }

    fn first_pods(&self, count: usize) -> Vec<String> {
        (0..count).map(|number| format!("{}-{number}", self.name)).collect()
    }
}

const CERTIFIED_PODS_MIN: usize = 10;
