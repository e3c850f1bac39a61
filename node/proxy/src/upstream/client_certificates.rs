//! Reads the certificates and keys that pools present to their backends.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_policy::document::Documents;
use graticule_node_policy::policy::{BackendTls, ClientCertificateId, Policy};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::{PairFiles, inspection};
use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;

/// The client certificates of one node. It reads only those that the pools of its own region name.
#[derive(Debug, Clone)]
pub struct ClientCertificateStore {
    /// The directory with a subdirectory for each tenant, if one is configured.
    pub directory: Option<PathBuf>,
    pub region: RegionName,
}

/// A certificate with its key.
#[derive(Debug, Clone)]
pub(super) struct KeyPair {
    pub(super) certified: Arc<CertifiedKey>,
    /// The digests of both files when they were read.
    contents: [Option<[u8; 32]>; 2],
}

impl ClientCertificateStore {
    /// Returns errors and warnings about the certificates that `documents` name.
    pub fn faults(&self, world: &World, documents: &Documents) -> Vec<Diagnostic> {
        let inspect = |id: &ClientCertificateId| {
            let files = self.files_of(id)?;
            load(world, &files).map_err(|problem| unusable(id, &problem))?;
            let mut warnings = inspection::warnings(&*world.disk, &files[0], world.clock.wall());
            warnings.extend(inspection::client_usage_warning(&*world.disk, &files[0]));
            Ok(warnings)
        };
        let tenants = documents.tenants.iter();
        tenants.flat_map(|tenant| tenant.client_certificate_faults(&self.region, inspect)).collect()
    }

    /// Returns the TLS settings with a client certificate of the region's pools.
    pub(super) fn users<'p>(&self, policy: &'p Policy) -> impl Iterator<Item = &'p BackendTls> + use<'p> {
        let region = policy.fleet.region_by_name(&self.region);
        let pools = policy.all_pools().filter(move |(at, _)| Some(*at) == region);
        pools.filter_map(|(_, pool)| pool.tls.as_ref()).filter(|tls| tls.client_certificate.is_some())
    }

    /// Returns the files that the region's pools need.
    pub(super) fn files(&self, policy: &Policy) -> BTreeSet<PathBuf> {
        let ids = self.users(policy).filter_map(|tls| tls.client_certificate.as_deref());
        ids.flat_map(|id| self.files_of(id)).flatten().collect()
    }

    /// Reads a certificate if its files have changed since `before`. Returns the version to use, and an
    /// error if the files are unusable. In that case `before` stays in use, unless both files are deleted.
    pub(super) fn reload(
        &self,
        world: &World,
        id: &ClientCertificateId,
        before: Option<&KeyPair>,
    ) -> (Option<KeyPair>, Option<String>) {
        let files = match self.files_of(id) {
            Ok(files) => files,
            Err(error) => return (None, Some(error)),
        };
        let digests = files
            .each_ref()
            .map(|path| world.disk.digest(path, FILE_BYTES_MAX).map_err(|error| error.kind()));
        let contents = digests.map(Result::ok);
        if before.is_some_and(|before| before.contents == contents) {
            return (before.cloned(), None);
        }
        match load(world, &files) {
            Ok(certified) => {
                tracing::info!(tenant = %id.tenant(), name = id.name(), "client certificate for backends loaded");
                inspection::log_warnings(world, &files[0]);
                if let Some(warning) = inspection::client_usage_warning(&*world.disk, &files[0]) {
                    tracing::warn!(%warning, "certificates");
                }
                (Some(KeyPair { certified: Arc::new(certified), contents }), None)
            }
            Err(problem) => {
                let is_deleted = digests == [Err(io::ErrorKind::NotFound); 2];
                (before.filter(|_| !is_deleted).cloned(), Some(unusable(id, &problem)))
            }
        }
    }

    fn files_of(&self, id: &ClientCertificateId) -> Result<[PathBuf; 2], String> {
        let files = self.directory.as_deref().map(|directory| id.files(directory));
        files.ok_or_else(|| unusable(id, "set `backends.client_certificates` in the node's configuration"))
    }
}

fn load(world: &World, [certificate, key]: &[PathBuf; 2]) -> Result<CertifiedKey, String> {
    let files = PairFiles { certificate, key, remedy: "put the certificate and its key there" };
    let read = files.read(&*world.disk);
    let joined = read.and_then(|(chain, key)| files.join(chain, key, &aws_lc_rs::default_provider()));
    joined.map_err(|error| error.to_string())
}

fn unusable(id: &ClientCertificateId, problem: &str) -> String {
    format!("cannot use the client certificate `{}` of tenant `{}`: {problem}", id.name(), id.tenant())
}

/// Size limit for the digest of a file. Larger files are rejected when they are read, too.
const FILE_BYTES_MAX: usize = 1 << 20;
