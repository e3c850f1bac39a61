//! `tls.client_certificate`: the certificate that a pool presents to its backends.

use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;

use crate::document::tenant::TenantDocument;
use crate::policy::{ClientCertificateId, TenantId};

/// Reads the name of one of the certificates of `tenant`, which is `None` if the document has no valid id.
pub(super) fn read(
    diagnostics: &Diagnostics,
    node: &Node,
    tenant: Option<&TenantId>,
) -> Option<Arc<ClientCertificateId>> {
    let name = text(diagnostics, node)?;
    if tenant.is_none() && !diagnostics.has_errors() {
        let help = "client certificates belong to one tenant: give the tenant pools of its own";
        diagnostics.error_with(node.location, "a shared pool cannot have a client certificate", help);
    }
    let id = ClientCertificateId::new(tenant?.clone(), &name);
    id.map(Arc::new).map_err(|error| diagnostics.error(node.location, error.to_string())).ok()
}

impl TenantDocument {
    /// Returns diagnostics about the client certificates of the pools in `region`. `inspect` returns the
    /// warnings about a certificate, or why it cannot be used.
    pub fn client_certificate_faults(
        &self,
        region: &RegionName,
        inspect: impl Fn(&ClientCertificateId) -> Result<Vec<String>, String>,
    ) -> Vec<Diagnostic> {
        let diagnostics = self.diagnostics();
        let by_region = self.named_pools.values().map(|at| &at.value).chain([&self.pools]);
        for pool in by_region.filter_map(|pools| pools.get(region)) {
            let id = pool.value.tls.as_ref().and_then(|tls| tls.client_certificate.as_deref());
            match id.map(&inspect) {
                None => {}
                Some(Err(problem)) => diagnostics.error(pool.location, problem),
                Some(Ok(warnings)) => {
                    for warning in warnings {
                        diagnostics.warn(pool.location, warning, RENEW);
                    }
                }
            }
        }
        diagnostics.into_diagnostics()
    }
}

const RENEW: &str = "replace the client certificate of this pool; a running node reloads it automatically";

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use super::*;
    use crate::document::check_tenant;
    use crate::document::testing::shown;

    fn document(id: &str, name: &str) -> Result<Arc<TenantDocument>, String> {
        let text = format!(
            "version = 1\nid = \"{id}\"\nmatch = [{{ host = \"a.example\" }}]\n\
             residency = {{ allow = [\"any\"] }}\n[pools.de]\nbackends = [\"10.0.0.1:443\"]\ncheck = {{}}\n\
             tls = {{ name = \"b.example\", client_certificate = \"{name}\" }}"
        );
        let (document, found) = check_tenant(&Source::new("a.toml", text), None);
        document.ok_or_else(|| shown(&found))
    }

    #[test]
    fn same_name_is_another_certificate_for_another_tenant() {
        let pool = |id| document(id, "gateway").unwrap().pools.values().next().unwrap().value.clone();
        let one = pool("one");
        let two = pool("two");
        assert_ne!(one.tls, two.tls);
        assert_ne!(one.check, two.check, "equal checks are shared between tenants");
        let id = one.tls.unwrap().client_certificate.unwrap();
        assert_eq!(
            id.files("keys".as_ref()),
            ["keys/one/gateway.pem", "keys/one/gateway.key"].map(std::path::PathBuf::from)
        );
    }

    #[test]
    fn document_cannot_leave_the_directory_of_its_tenant() {
        let names = ["../two/gateway", "/etc/key", "a/b", "a\\\\b", "", "Gateway"].map(|name| ("one", name));
        for (id, name) in names.into_iter().chain([("..", "node"), (".", "node")]) {
            let error = document(id, name).unwrap_err();
            assert!(error.contains("a.toml:8:50: error"), "{id} {name}: {error}");
        }
    }

    #[test]
    fn faults_are_reported_only_for_pools_of_the_region() {
        let document = document("one", "gateway").unwrap();
        let faults = |region: &str| {
            let missing = |id: &ClientCertificateId| Err(format!("{} is missing", id.name()));
            shown(&document.client_certificate_faults(&region.parse().unwrap(), missing))
        };
        assert!(faults("de").starts_with("a.toml:5:") && faults("de").contains("error: gateway is missing"));
        assert_eq!(faults("us"), "");
    }
}
