//! Finds problems of the configured certificates that `graticule check` reports as warnings. They do not
//! prevent a start.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use graticule_node_config::config::NodeConfig;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::world::World;
use graticule_node_tls::certificates::Certificates;
use graticule_node_tls::identity::inspection;

/// Returns the warnings about the mesh's authorities, and about the node's own certificate if
/// `is_usable`: an unusable one is reported as an error.
pub(super) fn of_mesh(world: &World, config: &NodeConfig, is_usable: bool) -> Vec<Diagnostic> {
    let own = is_usable.then(|| of_file(world, config, "mesh.certificate", &config.mesh.certificate));
    let authorities = of_file(world, config, "mesh.authorities", &config.mesh.authorities);
    own.into_iter().flatten().chain(authorities).collect()
}

/// Returns a warning for each certificate that this node presents to peers or collectors, but that is not for clients.
pub(super) fn of_client_usage(world: &World, config: &NodeConfig) -> Vec<Diagnostic> {
    let of_collectors =
        config.otlp.iter().flat_map(|otlp| [&otlp.traces, &otlp.metrics, &otlp.logs]).flatten();
    let of_collectors =
        of_collectors.filter_map(|target| Some(("otlp.certificate", &target.client_certificate.as_ref()?.0)));
    let files: BTreeSet<_> = of_collectors.chain([("mesh.certificate", &config.mesh.certificate)]).collect();
    let warning = |(key, path): (&str, &PathBuf)| {
        Some(config.places.warning(key, inspection::client_usage_warning(&*world.disk, path)?, RENEW))
    };
    files.into_iter().filter_map(warning).collect()
}

/// Appends the warnings about the certificates that clients are served to `found`, the diagnostics about
/// hosts without one.
pub(super) fn of_clients(
    world: &World,
    config: &NodeConfig,
    certificates: &Certificates,
    mut found: Vec<Diagnostic>,
) -> Vec<Diagnostic> {
    if let Some(lack) =
        certificates.missing_certificate_warning().filter(|_| found.is_empty() && config.acme.is_none())
    {
        let help = "put NAME.pem and NAME.key there, or name a readable directory of certbot (live), lego or cert-manager";
        found.push(config.places.warning(CLIENTS, lack, help));
    }
    for shown in certificates.shown() {
        found.extend(of_file(world, config, CLIENTS, Path::new(&shown.file)));
    }
    found
}

/// Returns a warning if clients that connect to the admin API by address would find no certificate.
pub(super) fn of_admin(config: &NodeConfig, certificates: &Certificates) -> Option<Diagnostic> {
    let message = "no pair is named `default`, so clients that connect to an IP address are refused";
    let help = "name the pair for them default.pem and default.key";
    (!certificates.has_default())
        .then(|| config.places.warning("admin.certificates", message.to_owned(), help))
}

fn of_file(world: &World, config: &NodeConfig, key: &str, path: &Path) -> Vec<Diagnostic> {
    let found = inspection::warnings(&*world.disk, path, world.clock.wall());
    found.into_iter().map(|warning| config.places.warning(key, warning, RENEW)).collect()
}

const CLIENTS: &str = "ingress.certificates";
const RENEW: &str = "replace the file; a running node reloads it automatically";
