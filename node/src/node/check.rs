//! Checks a node's configuration and the files that it names, for `graticule check`.

use std::path::Path;
use std::sync::Arc;

use graticule_node_core::config::NodeConfig;
use graticule_node_core::document::{Diagnostic, LoadedDocuments};

use super::resources::certificates::{load_identity, read_certificates, unlisted};
use super::{StartError, reload, warnings};
use crate::certificates::Certificates;
use crate::documents::Documents;
use crate::upstream::ClientCertificateStore;
use crate::world::World;

/// Checks a configuration and the files that it names without writing files or binding sockets. Returns
/// errors that would prevent the start of the node or affect some of its clients, and warnings about
/// probable mistakes.
pub(super) fn faults(world: &World, config: &NodeConfig) -> Vec<Diagnostic> {
    let identity = load_identity(world, config);
    let directory = Documents::new(config.documents.clone(), Arc::clone(&world.disk));
    if config.history.is_some() && world.disk.stamp(&directory.fleet()).is_err() {
        // The documents are in the history, which only a running node can read.
        let mut errors: Vec<_> = identity.err().into_iter().collect();
        errors.extend(reload::geo::load(world, &config.geo).err().map(StartError::Geo));
        errors.extend(access_log_fault(world, config));
        return errors.iter().flat_map(|error| error.diagnostics(config)).collect();
    }
    let documents = directory.load();
    let place = match (&identity, &documents) {
        (Ok(identity), Ok(loaded)) => {
            reload::place(&loaded.policy, &identity.own()).err().map(StartError::Region)
        }
        // The region cannot be checked unless both are valid.
        _ => None,
    };
    let geo = reload::geo::load(world, &config.geo).err().map(StartError::Geo);
    let (certificates, unfit) = certificate_faults(world, config, documents.as_ref().ok());
    let mut warnings = warnings::of_mesh(world, config, identity.is_ok());
    if let Ok(loaded) = &documents {
        warnings.extend(directory.authority_warnings(&loaded.documents, world.clock.wall()));
        let tenants = loaded.documents.tenants.iter().filter(|_| config.history.is_none());
        warnings.extend(tenants.filter_map(|tenant| tenant.approximate_budget_warning()).take(1));
    }
    if let (Ok(identity), Ok(loaded)) = (&identity, &documents) {
        let directory = config.client_certificates.clone();
        let store = ClientCertificateStore { directory, region: identity.own().region };
        warnings.extend(store.faults(world, &loaded.documents));
    }
    let documents = documents.err().map(StartError::Documents);
    let log = access_log_fault(world, config);
    let (admin, unnamed) = admin_certificate_faults(world, config);
    warnings.extend(unnamed);
    let errors =
        [identity.err(), documents, place, geo, log].into_iter().flatten().chain(certificates).chain(admin);
    errors.flat_map(|error| error.diagnostics(config)).chain(unfit).chain(warnings).collect()
}

/// Returns an error if the access log cannot be created at the configured path.
fn access_log_fault(world: &World, config: &NodeConfig) -> Option<StartError> {
    let path = config.access_log.as_ref().filter(|path| path.as_os_str() != NodeConfig::STANDARD_OUTPUT)?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let error = match (world.disk.list(directory), world.disk.list(path)) {
        (Err(error), _) => error,
        (_, Ok(_)) => std::io::ErrorKind::IsADirectory.into(),
        _ => return None,
    };
    Some(StartError::AccessLog(path.clone(), error))
}

/// Returns the errors of the certificates for clients, and diagnostics about hosts in `loaded` without
/// one.
fn certificate_faults(
    world: &World,
    config: &NodeConfig,
    loaded: Option<&LoadedDocuments>,
) -> (Vec<StartError>, Vec<Diagnostic>) {
    match read_certificates(world, config) {
        Err(error) => (vec![error], Vec::new()),
        Ok(None) => (Vec::new(), Vec::new()),
        Ok(Some((certificates, problems))) => {
            let unfit = loaded.map(|loaded| loaded.certificate_faults(&certificates.shown()));
            let unfit = warnings::of_clients(world, config, &certificates, unfit.unwrap_or_default());
            (problems.into_iter().map(StartError::Certificates).collect(), unfit)
        }
    }
}

/// Returns the errors of the certificates of the admin API, and a warning if there is no default pair.
fn admin_certificate_faults(world: &World, config: &NodeConfig) -> (Vec<StartError>, Option<Diagnostic>) {
    let Some(directory) = &config.admin.certificates else { return (Vec::new(), None) };
    match Certificates::load(directory.clone(), world) {
        Err(error) => (vec![StartError::AdminCertificates(unlisted(directory, &error))], None),
        Ok((certificates, problems)) => {
            // If other clients use the same directory, its problems have already been reported.
            let clients = config.ingress.https.as_ref().map(|(_, directory)| directory);
            let problems = problems.into_iter().filter(|_| clients != Some(directory));
            let unnamed = warnings::of_admin(config, &certificates);
            (problems.map(StartError::AdminCertificates).collect(), unnamed)
        }
    }
}
