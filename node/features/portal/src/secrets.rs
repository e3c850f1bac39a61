//! Reads the portal's files in `backends.secrets`. They are read for each request, so a change needs no reload.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use graticule_gossip_core::RegionName;
use graticule_node_base::encoding::decode;
use graticule_node_config::config::NodeConfig;
use graticule_node_policy::policy::{Policy, SecretId, Tenant};
use graticule_node_portal_core::seal::{FleetSecret, Keys};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::task::{Background, Threads};
use graticule_node_runtime::world::Disk;

/// The directory of `backends.secrets`, and the thread on which portals read it and do their other work.
#[derive(Debug)]
pub struct PortalSecrets {
    path: Option<PathBuf>,
    disk: Arc<dyn Disk>,
    /// Whether the last attempt to read `fleet/portal` has failed, which is logged once.
    is_failing: AtomicBool,
    threads: Threads,
    /// It starts with the first request, and keeps visitors from delaying the admin API.
    background: OnceLock<Option<Background>>,
    fallback: Arc<Background>,
}

/// The error of a node without a usable `fleet/portal`. Its log has the reason.
#[derive(Debug, thiserror::Error)]
#[error(
    "this node cannot use the file `fleet/portal` in the directory of `backends.secrets`; copy it from \
     another node, or if none has it, write the output of `openssl rand -hex 32` to it"
)]
pub struct NoFleetSecret;

impl PortalSecrets {
    /// `fallback` does the work of portals if their own thread cannot be started.
    pub fn new(
        path: Option<PathBuf>,
        disk: Arc<dyn Disk>,
        threads: Threads,
        fallback: Arc<Background>,
    ) -> Self {
        Self {
            path,
            disk,
            is_failing: AtomicBool::new(false),
            threads,
            background: OnceLock::new(),
            fallback,
        }
    }

    pub(crate) fn background(&self) -> &Background {
        let start = || {
            Background::start("portal", self.threads)
                .inspect_err(|error| tracing::debug!(%error, "cannot start the thread for portals"))
                .ok()
        };
        self.background.get_or_init(start).as_ref().unwrap_or(&self.fallback)
    }
}

/// Returns the keys for the sessions and teams of a tenant.
pub async fn keys_of(secrets: &PortalSecrets, tenant: &Tenant) -> Result<Keys, NoFleetSecret> {
    let id = SecretId::new(None, FLEET_SECRET).ok_or(NoFleetSecret)?;
    let secret =
        read(secrets, &id).await.and_then(|contents| FleetSecret::parse(&contents).map_err(io::Error::other));
    let was_failing = secrets.is_failing.swap(secret.is_err(), Ordering::Relaxed);
    match secret {
        Ok(secret) => Ok(secret.keys(tenant.id.as_str(), &tenant.life.to_string(), tenant.portal_epoch)),
        Err(error) => {
            if !was_failing {
                tracing::error!(%error, "cannot serve portals: {NoFleetSecret}");
            }
            Err(NoFleetSecret)
        }
    }
}

/// Returns the secret with which a tenant's portal authenticates to its provider.
pub(crate) async fn client_secret(
    secrets: &PortalSecrets,
    tenant: &Tenant,
    id: &SecretId,
) -> io::Result<String> {
    if id.tenant().is_some() && !tenant.owns_files() {
        return Err(io::Error::other("the files under this id may be those of an earlier tenant"));
    }
    parse_client_secret(&read(secrets, id).await?)
}

fn parse_client_secret(contents: &[u8]) -> io::Result<String> {
    match decode(contents)?.trim() {
        "" => Err(io::Error::other("expected one line of text")),
        secret => Ok(secret.to_owned()),
    }
}

/// Returns what a node of `region` lacks for portals, for `graticule check`.
pub fn portal_warnings(
    disk: &dyn Disk,
    config: &NodeConfig,
    policy: &Policy,
    region: &RegionName,
) -> Vec<Diagnostic> {
    let here = policy.fleet.region_by_name(region);
    let is_served = |tenant: &&Arc<Tenant>| here.is_some_and(|here| tenant.portal_regions().contains(here));
    let served = || policy.tenants.iter().filter(is_served);
    let directory = config.backends.secrets.as_deref();
    let mut warnings = Vec::new();
    if let Some(tenant) = served().next()
        && !is_usable(disk, directory)
    {
        let message = format!("this node cannot serve the portal of `{}`", tenant.id);
        warnings.push(config.places.warning("backends.secrets", message, &NoFleetSecret.to_string()));
    }
    let client_secrets: BTreeMap<_, _> = served()
        .filter_map(|tenant| Some((tenant.sign_in()?.secret(&tenant.id)?.file(directory?), &tenant.id)))
        .collect();
    for (file, id) in client_secrets {
        if let Err(error) =
            disk.read(&file, FleetSecret::BYTES_MAX).and_then(|text| parse_client_secret(&text))
        {
            let message = format!(
                "nobody can sign in to the portal of `{id}` with its provider: {}: {error}",
                file.display()
            );
            let help = "write the client secret to that file, or correct `portal.sign_in.secret`";
            warnings.push(config.places.warning("backends.secrets", message, help));
        }
    }
    // A node outside a tenant's regions forwards its refusals.
    if config.calls.is_none()
        && let Some(tenant) = policy.tenants.iter().find(|tenant| tenant.portal.is_some())
    {
        let message = format!("the portal of `{}` lacks the calls and usage of this node", tenant.id);
        warnings.push(config.places.warning("calls", message, "add `[calls]`"));
    }
    warnings
}

/// Returns whether this node can serve portals. It blocks.
pub(crate) fn has_fleet_secret(secrets: &PortalSecrets) -> bool {
    is_usable(&*secrets.disk, secrets.path.as_deref())
}

fn is_usable(disk: &dyn Disk, directory: Option<&Path>) -> bool {
    let file = directory.zip(SecretId::new(None, FLEET_SECRET)).map(|(directory, id)| id.file(directory));
    let contents = file.and_then(|file| disk.read(&file, FleetSecret::BYTES_MAX).ok());
    contents.is_some_and(|contents| FleetSecret::parse(&contents).is_ok())
}

async fn read(secrets: &PortalSecrets, id: &SecretId) -> io::Result<Vec<u8>> {
    let directory = secrets.path.as_ref();
    let file = id.file(directory.ok_or_else(|| io::Error::other("node.toml has no `backends.secrets`"))?);
    let disk = Arc::clone(&secrets.disk);
    let reading = secrets.background().run(move || {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", file.display()));
        disk.read(&file, FleetSecret::BYTES_MAX).map_err(named)
    });
    reading.await.unwrap_or_else(|_| Err(io::Error::other("reading it has panicked")))
}

const FLEET_SECRET: &str = "portal";
