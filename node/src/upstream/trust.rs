//! Decides which backend certificates are trusted: by public authorities, or by the certificates in the
//! file that the pool's `tls.ca` names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use graticule_node_core::Policy;
use graticule_node_core::policy::{BackendTls, Pool, Protocol};
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::aws_lc_rs;

use crate::identity::inspection::log_warnings;
use crate::identity::{Roots, WallClock, read_roots};
use crate::world::{Clock, World};

mod verifier;

use verifier::BackendVerifier;

/// The authorities of every pool, shared by workers and checks. Cheap to clone; clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Trust(Arc<ArcSwap<Configs>>);

/// TLS configurations by CA file; `None` stands for the public authorities.
type Configs = BTreeMap<Option<Box<str>>, Config>;

/// TLS configurations that trust the same authorities.
#[derive(Debug, Clone)]
struct Config {
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
    /// The digest of the file when it was read; `None` for the public authorities.
    contents: Option<[u8; 32]>,
}

impl Trust {
    /// Reads the CA files that pools of `policies` name, if their contents have changed. Returns an
    /// error for each file that cannot be used; its last known good version stays in use if there is
    /// one.
    ///
    /// While one policy replaces another, requests follow either, so both must be passed.
    pub fn adopt(&self, world: &World, documents: &Path, policies: &[&Policy]) -> Vec<String> {
        let known = self.0.load_full();
        let (mut configs, mut errors) = (Configs::new(), Vec::new());
        for file in policies.iter().flat_map(|policy| files(policy)).collect::<BTreeSet<_>>() {
            let path = file.as_deref().map(|file| documents.join(file));
            let before = known.get(&file).cloned();
            match read(world, path.as_deref(), before.as_ref()) {
                Ok(config) => drop(configs.insert(file, config)),
                Err(error) => {
                    errors.push(error);
                    configs.extend(before.map(|before| (file, before)));
                }
            }
        }
        self.0.store(Arc::new(configs));
        errors
    }

    /// Returns the configuration for connections to a pool's backends; `None` if its authorities could
    /// not be read.
    pub(super) fn config(&self, tls: &BackendTls, protocol: Protocol) -> Option<Arc<ClientConfig>> {
        let configs = self.0.load();
        let config = configs.get(&tls.authorities)?;
        Some(Arc::clone(match protocol {
            Protocol::Http1 => &config.http1,
            Protocol::Http2 => &config.http2,
        }))
    }
}

/// Reads the authorities in the file at `path`, or the public ones without a path. Returns `before` if
/// its contents are the same.
fn read(world: &World, path: Option<&Path>, before: Option<&Config>) -> Result<Config, String> {
    let unusable = |path: &Path, error: String| {
        format!("{} {error}; fix the file, or name another one in `tls.ca`", path.display())
    };
    let contents = |path: &Path| {
        let digest = world.disk.digest(path, CONTENTS_BYTES_MAX);
        digest.map_err(|error| unusable(path, format!("cannot be read: {error}")))
    };
    let contents = path.map(contents).transpose()?;
    if let Some(before) = before.filter(|before| before.contents == contents) {
        return Ok(before.clone());
    }
    let roots = match path {
        None => Roots::public(),
        Some(path) => read_roots(&*world.disk, path).map_err(|error| unusable(path, error))?,
    };
    if let Some(path) = path {
        log_warnings(world, path);
    }
    let verifier = Arc::new(BackendVerifier::new(roots));
    let client =
        |protocol: &[u8]| config(&world.clock, &verifier, protocol).map_err(|error| error.to_string());
    Ok(Config { http1: client(b"http/1.1")?, http2: client(b"h2")?, contents })
}

fn config(
    clock: &Arc<dyn Clock>,
    verifier: &Arc<BackendVerifier>,
    protocol: &[u8],
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_details(provider, Arc::new(WallClock(Arc::clone(clock))))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(verifier) as Arc<dyn ServerCertVerifier>)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(Arc::new(config))
}

/// Returns the CA files that the pools of a policy name, as paths in the directory `documents`.
pub fn authority_files(documents: &Path, policy: &Policy) -> Vec<PathBuf> {
    files(policy).iter().flatten().map(|file| documents.join(&**file)).collect()
}

/// Returns the CA files that a policy's pools name in all regions, so that a document is valid on all
/// nodes or none.
fn files(policy: &Policy) -> BTreeSet<Option<Box<str>>> {
    let tenants = policy.tenants.iter();
    let pools = tenants.flat_map(|tenant| {
        let named = tenant.named.iter().flat_map(|named| &named.pools);
        tenant.pools.iter().chain(named).map(|(_, pool): &(_, Pool)| pool)
    });
    pools.filter_map(|pool| pool.tls.as_ref()).map(|tls| tls.authorities.clone()).collect()
}

/// Size limit for the digest of a file. Larger files are rejected when they are read, too.
const CONTENTS_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests;
