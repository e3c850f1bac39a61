//! Checks a node's configuration and the files that it names, for `graticule check`.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_acme::Authority;
use graticule_node_archive::Archive;
use graticule_node_config::config::{ArchiveLocation, NodeConfig};
use graticule_node_control::documents::Documents;
use graticule_node_control::history::saved_policy;
use graticule_node_discovery as discovery;
use graticule_node_policy::document::{DocumentCache, LoadedDocuments};
use graticule_node_policy::policy::{DnsZone, MisplacedKey, Policy, Pool, misplaced_keys};
use graticule_node_proxy::upstream::{ClientCertificateStore, ProviderKeyFiles, Secrets};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::world::World;
use graticule_node_telemetry::Export;
use graticule_node_tls::certificates::Certificates;
use graticule_node_tls::identity::Identity;

use super::control::signing;
use super::guarded_net::GuardedNet;
use super::resources::certificates::{load_admin_certificates, load_identity, read_certificates, unlisted};
use super::{StartError, lives, reload, warnings};

/// Checks a configuration and the files that it names without writing files or listening. Returns
/// errors that would prevent the start of the node or affect some of its clients, and warnings about
/// probable mistakes.
pub(super) fn faults(world: &World, config: &NodeConfig) -> Vec<Diagnostic> {
    let check = Check::new(world, config);
    // Only a running node can read the documents of a history.
    let has_documents = config.history.is_none() || world.disk.stamp(&check.directory.fleet()).is_ok();
    let mut cache = DocumentCache::new(config.history.is_none());
    check.faults(has_documents.then(|| check.directory.load_cached(&mut cache)))
}

/// Returns the errors that would prevent the start of the node. The documents of a history never do.
pub(super) fn obstacles(world: &World, config: &NodeConfig) -> Vec<StartError> {
    let check = Check::new(world, config);
    let identity = load_identity(world, config);
    let mut errors = Vec::new();
    if config.history.is_none() {
        match check.directory.load_cached(&mut DocumentCache::new(true)) {
            Ok(loaded) => {
                let region = identity.as_ref().ok().map(|own| reload::own_region(&loaded.policy, &own.own()));
                errors.extend(region.and_then(Result::err).map(StartError::Region));
                let found = lives::saved_obstacles(world, config, &loaded);
                errors.extend((!found.is_empty()).then_some(StartError::Documents(found)));
            }
            Err(found) => errors.push(StartError::Documents(found)),
        }
    }
    errors.extend(identity.err());
    errors.extend(read_certificates(world, config).err());
    errors.extend(load_admin_certificates(world, config, None).err());
    errors.extend(check.setting_faults());
    // Only a history needs the data directory at once. A missing one is created.
    if let Err(error) = world.disk.list(&config.data)
        && config.history.is_some()
        && error.kind() != ErrorKind::NotFound
    {
        errors.push(StartError::Data(config.data.clone(), error));
    }
    let is_foreign =
        |ip: IpAddr| !ip.is_unspecified() && world.net.is_local(ip).is_ok_and(|is_local| !is_local);
    let listeners = tcp_addresses(config)
        .into_iter()
        .chain([config.mesh.listen])
        .filter(|address| is_foreign(address.ip()));
    errors.extend(listeners.map(|address| StartError::Listen(address, ErrorKind::AddrNotAvailable.into())));
    errors
}

/// Returns the addresses of the TCP listeners that socket activation can provide.
pub(crate) fn tcp_addresses(config: &NodeConfig) -> Vec<SocketAddr> {
    let https = config.ingress.https.as_ref().map(|(address, _)| *address);
    [config.ingress.http, config.admin.listen]
        .into_iter()
        .chain(https)
        .chain(config.admin.tenant_api)
        .chain(config.ingress.named_addresses())
        .chain(config.ingress.tcp.iter().copied())
        .collect()
}

/// The check of one configuration.
struct Check<'a> {
    world: &'a World,
    config: &'a NodeConfig,
    directory: Documents,
}

impl<'a> Check<'a> {
    fn new(world: &'a World, config: &'a NodeConfig) -> Self {
        Self { world, config, directory: Documents::new(config.documents.clone(), Arc::clone(&world.disk)) }
    }

    fn faults(&self, documents: Option<Result<LoadedDocuments, Vec<Diagnostic>>>) -> Vec<Diagnostic> {
        let identity = load_identity(self.world, self.config);
        let documents = documents.transpose();
        let own = identity.as_ref().ok();
        let loaded = documents.as_ref().ok().and_then(Option::as_ref);
        // The region cannot be checked unless both are valid.
        let region_error =
            own.zip(loaded).and_then(|(own, loaded)| reload::own_region(&loaded.policy, &own.own()).err());
        let (certificates, certificate_warnings) = self.certificate_faults(loaded, own);
        let mut warnings = warnings::of_mesh(self.world, self.config, own.is_some());
        warnings.extend(loaded.into_iter().flat_map(|loaded| self.document_warnings(loaded, own)));
        warnings.extend(warnings::of_client_usage(self.world, self.config));
        warnings.extend(self.dns_warning(loaded));
        warnings.extend(self.archive_warning());
        warnings.extend(loaded.and_then(|loaded| self.collector_warning(&loaded.policy)));
        warnings.extend(own.into_iter().flat_map(|own| self.key_warnings(loaded, &own.own().region)));
        warnings.extend(own.into_iter().flat_map(|own| self.feature_warnings(loaded, &own.own().region)));
        let (admin, unnamed) = self.admin_certificate_faults();
        let rollbacks = loaded.map(|loaded| lives::rollback_faults(self.world, self.config, loaded));
        let documents = documents.err().map(StartError::Documents);
        let region_error = region_error.map(StartError::Region);
        let errors = [identity.err(), documents, region_error];
        let errors =
            errors.into_iter().flatten().chain(self.setting_faults()).chain(certificates).chain(admin);
        errors
            .flat_map(|error| error.diagnostics(self.config))
            .chain(rollbacks.into_iter().flatten())
            .chain(certificate_warnings)
            .chain(warnings)
            .chain(unnamed)
            .chain(discovery::file_faults(self.world, self.config))
            .chain(graticule_node_webhooks::webhook_faults(self.world, self.config))
            .collect()
    }

    /// Returns the errors of the other files that settings name. Each prevents the start.
    fn setting_faults(&self) -> impl Iterator<Item = StartError> {
        let errors = [
            self.geo_fault(),
            self.acme_fault(),
            self.access_log_fault(),
            self.collector_fault(),
            self.archive_fault(),
            signing::tenant_publisher(self.config).err(),
        ];
        errors.into_iter().flatten()
    }

    fn archive_fault(&self) -> Option<StartError> {
        Archive::open_for_command(self.world, self.config.archive.as_ref()?).err().map(StartError::Archive)
    }

    fn archive_warning(&self) -> Option<Diagnostic> {
        let ArchiveLocation::Directory(directory) = &self.config.archive.as_ref()?.location else {
            return None;
        };
        let error = self.world.disk.list(directory).err()?;
        let message = format!("cannot use {} for the archive: {error}", directory.display());
        Some(self.config.places.warning("archive.url", message, "create or mount the directory"))
    }

    /// Returns what is wrong with the TLS files and addresses that documents name, and with budgets that need a history.
    fn document_warnings(&self, loaded: &LoadedDocuments, identity: Option<&Identity>) -> Vec<Diagnostic> {
        let mut warnings = self.directory.authority_warnings(&loaded.documents, self.world.clock.wall());
        let tenants = loaded.documents.tenants.iter().filter(|_| self.config.history.is_none());
        warnings.extend(tenants.filter_map(|tenant| tenant.approximate_budget_warning()).take(1));
        // With a history, these documents are not the ones in force.
        let of_copies = loaded.warnings.iter().filter(|_| self.config.history.is_none());
        warnings.extend(of_copies.filter(|found| found.is_hazard()).cloned());
        if self.config.shares_copied_files() {
            warnings.extend(loaded.documents.hazards_without_history());
        }
        let ports: Vec<_> = self.config.ingress.tcp.iter().map(SocketAddr::port).collect();
        let named: Vec<_> = self.config.ingress.listeners.iter().map(|listener| listener.name).collect();
        let has_https = self.config.ingress.https.is_some();
        warnings.extend(
            loaded
                .documents
                .tenants
                .iter()
                .flat_map(|tenant| tenant.listener_warnings(has_https, &ports, &named)),
        );
        if let Some(identity) = identity {
            let directory = self.config.backends.client_certificates.clone();
            let store = ClientCertificateStore { directory, region: identity.own().region };
            warnings.extend(store.faults(self.world, &loaded.documents));
            warnings.extend(self.pool_faults(loaded, &store.region));
            let net = GuardedNet::new(Arc::clone(&self.world.net), self.config.destination_rules());
            let tenants = loaded.documents.tenants.iter();
            warnings.extend(tenants.flat_map(|tenant| tenant.refused_destinations(&store.region, &net)));
            for tenant in &loaded.documents.tenants {
                warnings.extend(tenant.admin_port_faults(&store.region, self.config.admin.listen.port()));
            }
        }
        warnings
    }

    /// Warns about keys that `region` must not have, by the documents of the history if the node has one.
    fn key_warnings(&self, loaded: Option<&LoadedDocuments>, region: &RegionName) -> Vec<Diagnostic> {
        let NodeConfig { ingress, admin, history, data, places, .. } = self.config;
        let clients = ingress.https.as_ref().and_then(|(_, directory)| directory.as_ref());
        let admin = admin.certificates.as_ref().filter(|admin| clients != Some(admin));
        if clients.is_none() && admin.is_none() {
            return Vec::new();
        }
        let saved = match history.as_ref().map(|_| saved_policy(&*self.world.disk, data)).transpose() {
            Ok(saved) => saved.flatten(),
            Err(problem) => {
                let key = if clients.is_some() { "ingress.certificates" } else { "admin.certificates" };
                let message = format!("these certificates were not compared with the tenants: {problem}");
                return vec![places.warning(key, message, "run `graticule status`, which does that too")];
            }
        };
        // With a directory, those of clients are reported at the matches of the tenants.
        let clients = saved.as_ref().and(clients);
        let Some(policy) = saved.as_ref().or(loaded.map(|loaded| &loaded.policy)) else { return Vec::new() };
        let Some(here) = policy.fleet.region_by_name(region) else { return Vec::new() };
        let mut warnings = Vec::new();
        for (key, directory) in [("ingress.certificates", clients), ("admin.certificates", admin)] {
            let read = directory.and_then(|directory| Certificates::load(directory.clone(), self.world).ok());
            let Some((certificates, _)) = read else { continue };
            let misplaced = misplaced_keys(policy, &policy.tenants, here, || certificates.shown());
            warnings.extend(
                misplaced.iter().map(|found| places.warning(key, found.to_string(), MisplacedKey::REMEDY)),
            );
        }
        warnings
    }

    /// Warns about what model providers and portals need, by the documents of the history if the node has one.
    fn feature_warnings(&self, loaded: Option<&LoadedDocuments>, region: &RegionName) -> Vec<Diagnostic> {
        let disk = &*self.world.disk;
        let saved = self.config.history.as_ref().and_then(|_| saved_policy(disk, &self.config.data).ok()?);
        let policy = saved.as_ref().or(loaded.map(|loaded| &loaded.policy));
        policy.map_or_else(Vec::new, |policy| {
            let mut warnings =
                graticule_node_portal::secrets::portal_warnings(disk, self.config, policy, region);
            warnings.extend(self.provider_warnings(policy, region));
            warnings
        })
    }

    fn dns_warning(&self, loaded: Option<&LoadedDocuments>) -> Option<Diagnostic> {
        let NodeConfig { ingress, drain, places, .. } = self.config;
        let is_name_server = !ingress.dns.is_empty();
        let has_zone = loaded.map_or(is_name_server, |loaded| loaded.policy.fleet.dns.is_some());
        if is_name_server && !has_zone {
            let message = "the fleet has no zone, so this name server refuses all queries".to_owned();
            return Some(places.warning(
                "ingress.dns",
                message,
                "add `[dns]` with `zone` and `name_servers` to fleet.toml",
            ));
        }
        (has_zone && !ingress.public.is_empty() && drain.delay.as_secs() < DnsZone::TTL_S.into()).then(|| {
            let message = format!("`drain.delay` is below the TTL of {} s, so clients still connect to this node after it has stopped", DnsZone::TTL_S);
            places.warning("ingress.public", message, "set `delay = \"35s\"` and `deadline = \"60s\"` in `[drain]`")
        })
    }

    /// Returns the secrets and registries that the pools of `region` name, and that this node lacks.
    fn pool_faults(&self, loaded: &LoadedDocuments, region: &RegionName) -> Vec<Diagnostic> {
        let secrets = Secrets::new(self.config.backends.secrets.clone(), region.clone());
        let inspect = |pool: &Pool| -> Vec<String> {
            let unreadable = pool.secrets().filter_map(|id| secrets.read(&*self.world.disk, id).err());
            let unknown = pool.backends.iter().filter_map(|backend| {
                Some(format!(
                    "`{backend}`: {}",
                    self.config.discovery.missing(backend.host.service()?.registry)?
                ))
            });
            unreadable.map(|error| error.to_string()).chain(unknown).collect()
        };
        let mut faults: Vec<_> =
            loaded.documents.tenants.iter().flat_map(|tenant| tenant.pool_faults(region, inspect)).collect();
        let fleet = &loaded.policy.fleet;
        for shared in &fleet.pools {
            let here = shared.pools.iter().filter(|(at, _)| Some(*at) == fleet.region_by_name(region));
            for problem in here.flat_map(|(_, pool)| inspect(pool)) {
                faults.push(
                    self.config.places.error(None, format!("shared pool `{}`: {problem}", shared.name)),
                );
            }
        }
        faults
    }

    /// Warns about the missing keys of the providers that tenants may call from `region`.
    fn provider_warnings(&self, policy: &Policy, region: &RegionName) -> Vec<Diagnostic> {
        let files = ProviderKeyFiles {
            directory: self.config.backends.secrets.clone(),
            disk: Arc::clone(&self.world.disk),
            keys: Arc::default(),
        };
        let here = policy.fleet.region_by_name(region);
        let permissions = policy.tenants.iter().flat_map(|tenant| tenant.permissions());
        let served_here =
            permissions.filter(|permission| here.is_some_and(|here| permission.all.contains(here)));
        let called: BTreeSet<_> = served_here
            .flat_map(|permission| &permission.providers)
            .map(|(venue, _)| &venue.provider)
            .collect();
        let warning = |name| {
            let message =
                format!("no key for the provider `{name}`: {}", files.fault(policy.fleet.provider(name)?)?);
            Some(self.config.places.warning(
                "backends.secrets",
                message,
                "this node skips it for tenants without a key of their own",
            ))
        };
        called.into_iter().filter_map(warning).collect()
    }

    fn acme_fault(&self) -> Option<StartError> {
        let mut authorities = self.config.acme.as_ref()?.authorities.iter();
        authorities.find_map(|authority| Authority::load(self.world, authority).err()).map(StartError::Acme)
    }

    fn collector_fault(&self) -> Option<StartError> {
        Export::open(self.world, self.config.otlp.as_ref()?).err().map(StartError::Collector)
    }

    fn collector_warning(&self, policy: &Policy) -> Option<Diagnostic> {
        let region = self.config.otlp.as_ref()?.region.as_ref()?;
        policy.fleet.region_by_name(region).is_none().then(|| {
            let message = format!(
                "the fleet has no region `{region}`, so the collector gets no tenant's spans or logs"
            );
            self.config.places.warning(
                "otlp.region",
                message,
                "name a region of fleet.toml, or set `country`",
            )
        })
    }

    fn geo_fault(&self) -> Option<StartError> {
        reload::geo::load(self.world, &self.config.geo).err().map(StartError::Geo)
    }

    /// Returns an error if the access log cannot be created at the configured path.
    fn access_log_fault(&self) -> Option<StartError> {
        let path =
            self.config.access_log.as_ref().filter(|path| path.as_os_str() != NodeConfig::STANDARD_OUTPUT)?;
        let directory =
            path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let error = match (self.world.disk.list(directory), self.world.disk.list(path)) {
            (Err(error), _) => error,
            (_, Ok(_)) => ErrorKind::IsADirectory.into(),
            _ => return None,
        };
        Some(StartError::AccessLog(path.clone(), error))
    }

    /// Returns the errors of the certificates for clients, and diagnostics about hosts in `loaded` without
    /// one.
    fn certificate_faults(
        &self,
        loaded: Option<&LoadedDocuments>,
        identity: Option<&Identity>,
    ) -> (Vec<StartError>, Vec<Diagnostic>) {
        match read_certificates(self.world, self.config) {
            Err(error) => (vec![error], Vec::new()),
            Ok(None) => (Vec::new(), Vec::new()),
            Ok(Some((certificates, problems))) => {
                let region = identity.map(|identity| identity.own().region);
                let certificate_warnings = loaded.map(|loaded| {
                    loaded.certificate_faults(
                        region.as_ref(),
                        self.config.acme.is_some(),
                        &certificates.shown(),
                    )
                });
                let certificate_warnings = warnings::of_clients(
                    self.world,
                    self.config,
                    &certificates,
                    certificate_warnings.unwrap_or_default(),
                );
                (problems.into_iter().map(StartError::Certificates).collect(), certificate_warnings)
            }
        }
    }

    /// Returns the errors of the certificates of the admin API, and a warning if there is no default pair.
    fn admin_certificate_faults(&self) -> (Vec<StartError>, Option<Diagnostic>) {
        let Some(directory) = &self.config.admin.certificates else { return (Vec::new(), None) };
        match Certificates::load(directory.clone(), self.world) {
            Err(error) => (vec![StartError::AdminCertificates(unlisted(directory, &error))], None),
            Ok((certificates, problems)) => {
                // If other clients use the same directory, its problems have already been reported.
                let clients =
                    self.config.ingress.https.as_ref().and_then(|(_, directory)| directory.as_ref());
                let problems = problems.into_iter().filter(|_| clients != Some(directory));
                let unnamed = warnings::of_admin(self.config, &certificates);
                (problems.map(StartError::AdminCertificates).collect(), unnamed)
            }
        }
    }
}
