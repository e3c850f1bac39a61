//! The listener `admin.tenant_api`, which serves nothing but the tenant API, and may face the internet.

use std::sync::Arc;

use axum::http::Uri;
use axum::middleware::from_fn_with_state;
use futures_util::future::LocalBoxFuture;
use graticule_node_control::own_certificates::OwnCertificates;
use graticule_node_control::problems::ProblemKind;
use graticule_node_runtime::world::Listener;
use graticule_node_state::NodeState;
use graticule_node_tls::certificates::Certificates;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::problems::AdminError;
use super::server::{LIMITS, Server};
use super::{AdminState, access, tenants};

/// Serves the tenant API over TLS to tokens of the role `tenants`, until the future is dropped.
pub fn serve_tenant_api(
    listener: Box<dyn Listener>,
    state: Arc<AdminState>,
) -> Result<LocalBoxFuture<'static, ()>, rustls::Error> {
    let tls = tls(&state)?;
    let tokens = state.access.tokens.clone();
    let guard = from_fn_with_state(Arc::clone(&state), access::guard_tenant_listener);
    let router = tenants::router().fallback(unknown_path).layer(guard).with_state(state);
    Ok(Box::pin(Server::new(router, tokens, Some(tls), LIMITS).facing_internet().serve(listener)))
}

async fn unknown_path(uri: Uri) -> AdminError {
    let detail =
        format!("`{}` is not a path of the tenant API; see docs/generated/tenant-api.md", uri.path());
    AdminError(ProblemKind::UnknownPath.with(detail))
}

fn tls(state: &AdminState) -> Result<Arc<ServerConfig>, rustls::Error> {
    let certificates = state.domains.certificates.clone();
    let mut tls = Arc::unwrap_or_clone(Certificates::without_files(&state.world).http1_server_config()?);
    tls.cert_resolver = Arc::new(CertificateResolver { certificates, shared: Arc::clone(&state.shared) });
    Ok(Arc::new(tls))
}

/// Presents the admin API's certificate for the server name, or else the ingress's if this region may decrypt that host,
/// or else the node's own.
#[derive(derive_more::Debug)]
#[debug("CertificateResolver")]
struct CertificateResolver {
    certificates: OwnCertificates,
    shared: Arc<NodeState>,
}

impl CertificateResolver {
    fn of_ingress(&self, server_name: &str) -> Option<Arc<CertifiedKey>> {
        let host = server_name.trim_end_matches('.').to_ascii_lowercase();
        let snapshot = self.shared.snapshot();
        // A wildcard also covers the hosts of tenants that restrict where they are decrypted.
        if !snapshot.policy.regions_decrypting(None, &host).contains(snapshot.here.region) {
            return None;
        }
        self.certificates.ingress.as_ref()?.find_without_uploads(None, Some(&host))
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let OwnCertificates { admin, mesh, .. } = &self.certificates;
        let name = hello.server_name();
        let of_admin = admin.as_ref().and_then(|admin| admin.find_without_uploads(None, name));
        of_admin.or_else(|| self.of_ingress(name?)).or_else(|| Some(mesh.as_ref()?.certified_key()))
    }
}
