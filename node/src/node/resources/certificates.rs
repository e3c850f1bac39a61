//! Loads the certificates of a node: for the mesh, for clients, and for the admin API.

use std::path::Path;

use graticule_gossip_core::RegionName;
use graticule_node_config::config::NodeConfig;
use graticule_node_policy::document::LoadedDocuments;
use graticule_node_reader::diagnostics::Severity;
use graticule_node_runtime::world::World;
use graticule_node_tls::certificates::Certificates;
use graticule_node_tls::identity::{Identity, IdentityFiles};

use crate::node::StartError;

/// Loads the node's identity, whose certificate must name this node.
pub(in crate::node) fn load_identity(world: &World, config: &NodeConfig) -> Result<Identity, StartError> {
    let files = IdentityFiles {
        certificate: config.mesh.certificate.clone(),
        key: config.mesh.key.clone(),
        authorities: config.mesh.authorities.clone(),
    };
    let identity = Identity::load(files, world)?;
    let own = identity.own();
    if own.node != config.name {
        return Err(StartError::Name(format!(
            "{}: the configuration names this node `{}`, its certificate `{}`; issue a certificate for the one that is right",
            config.mesh.certificate.display(),
            config.name,
            own.node
        )));
    }
    Ok(identity)
}

/// Loads the certificates for clients. Unusable pairs are logged and do not affect the others.
pub(in crate::node) fn load_certificates(
    world: &World,
    config: &NodeConfig,
    loaded: &LoadedDocuments,
    region: &RegionName,
) -> Result<Option<Certificates>, StartError> {
    let Some((certificates, problems)) = read_certificates(world, config)? else { return Ok(None) };
    if config.ingress.default_certificate {
        certificates.serve_default_to_all().map_err(|error| {
            StartError::Certificates(format!(
                "cannot create a certificate for `ingress.default_certificate`: {error}"
            ))
        })?;
    }
    for problem in problems {
        tracing::error!(%problem, "cannot load a certificate");
    }
    if let Some(warning) = certificates.missing_certificate_warning().filter(|_| config.acme.is_none()) {
        tracing::warn!(%warning, "certificates");
    }
    for diagnostic in loaded.certificate_faults(Some(region), config.acme.is_some(), &certificates.shown()) {
        match diagnostic.severity {
            Severity::Error => tracing::error!(%diagnostic, "certificates"),
            Severity::Warning => tracing::warn!(%diagnostic, "certificates"),
        }
    }
    Ok(Some(certificates))
}

/// Reads the certificates for clients, if there is an HTTPS listener, and the problems of unusable pairs.
pub(in crate::node) fn read_certificates(
    world: &World,
    config: &NodeConfig,
) -> Result<Option<(Certificates, Vec<String>)>, StartError> {
    let Some((_, directory)) = &config.ingress.https else { return Ok(None) };
    let Some(directory) = directory else {
        return Ok(Some((Certificates::without_files(world), Vec::new())));
    };
    Certificates::load(directory.clone(), world)
        .map(Some)
        .map_err(|error| StartError::Certificates(unlisted(directory, &error)))
}

/// Loads the certificates of the admin API, or returns those of `clients` if both are in the same
/// directory.
pub(in crate::node) fn load_admin_certificates(
    world: &World,
    config: &NodeConfig,
    clients: Option<&Certificates>,
) -> Result<Option<Certificates>, StartError> {
    let Some(directory) = &config.admin.certificates else { return Ok(None) };
    if let Some(clients) = clients.filter(|clients| clients.directory() == directory) {
        return Ok(Some(clients.clone()));
    }
    let loaded = Certificates::load(directory.clone(), world);
    let (certificates, problems) =
        loaded.map_err(|error| StartError::AdminCertificates(unlisted(directory, &error)))?;
    for problem in problems.into_iter().chain(certificates.missing_certificate_warning()) {
        tracing::error!(%problem, "a certificate of the admin API cannot be used");
    }
    Ok(Some(certificates))
}

/// Returns the error for a directory of certificates that cannot be listed.
pub(in crate::node) fn unlisted(directory: &Path, error: &std::io::Error) -> String {
    format!("cannot list {}: {error}; create this directory or correct `certificates`", directory.display())
}
