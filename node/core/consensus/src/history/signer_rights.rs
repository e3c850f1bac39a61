//! Decides whether a signer may sign a document.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use graticule_gossip_core::MeshName;
use graticule_node_base::signer_key::SignerKey;
use graticule_node_policy::document::{TenantDocument, exceeded_plan_limits, written_backends};
use graticule_node_policy::policy::{Backend, BackendHost, Fleet, Signer};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;

use super::document_path::{DocumentKind, DocumentPath};
use super::signature::SignedDocument;
use super::signer_networks;

/// The signers of a fleet, with their rights.
#[derive(Debug, Clone)]
pub struct SignerRights {
    mesh: MeshName,
    root: Vec<SignerKey>,
    signers: BTreeMap<SignerKey, Signer>,
}

/// The signers in a node's configuration, from whom all other rights derive.
#[derive(Debug, Clone, Copy)]
pub struct RootSigners<'a> {
    /// The mesh that documents are signed for.
    pub mesh: &'a MeshName,
    /// Their public keys.
    pub keys: &'a [SignerKey],
}

/// The reason why a document's signature is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureProblem {
    /// The signature does not belong to the document and the key.
    #[error("its signature is not valid for this mesh, path, version and text")]
    Forged,
    /// The fleet document does not contain the key.
    #[error("the fleet document has no signer with the key {0}, and it is not in `history.root`")]
    UnknownSigner(SignerKey),
    /// Another signer is needed.
    #[error("signer `{signer}` may not sign it")]
    NotPermitted {
        /// The name of the signer.
        signer: String,
    },
    /// The document names an address that its signer may not.
    #[error(
        "version {version} names `{address}`, which is outside the `backend_networks` of signer `{signer}`"
    )]
    OutsideNetworks {
        /// The name of the signer.
        signer: String,
        /// The version of the document, which may be the one for a rollback.
        version: u64,
        /// The first such address.
        address: SocketAddr,
    },
    /// The document uses a backend that its signer may not name.
    #[error("it uses `{backend}`, which is not among the `backends` of signer `{signer}`")]
    OutsideBackends {
        /// The name of the signer.
        signer: String,
        backend: String,
    },
    /// The document has a key that a signer who is limited to plans may not write, or another plan.
    #[error("signer `{signer}` may not sign it: {problem}")]
    OutsidePlans {
        /// The name of the signer.
        signer: String,
        /// The first such key, with its location.
        problem: String,
    },
    /// The document uses a shared pool whose backends its signer may not name.
    #[error("the shared pool `{pool}` is not within the `backend_networks` of signer `{signer}`")]
    OutsideSharedPool {
        /// The name of the signer.
        signer: String,
        pool: String,
    },
    /// The signer may no longer sign documents.
    #[error("signer `{signer}` is retired")]
    Retired {
        /// The name of the signer.
        signer: String,
    },
}

/// A document whose signature is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {problem}")]
pub struct RejectedDocument {
    pub path: DocumentPath,
    pub version: u64,
    pub problem: RecordProblem,
}

/// The reason why the record of a document is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordProblem {
    #[error(transparent)]
    Signature(#[from] SignatureProblem),
    #[error("its record contradicts itself")]
    Inconsistent,
    #[error("it would return to an earlier version")]
    EarlierVersion,
    #[error("one of its versions has other contents here")]
    OtherContents,
}

impl SignatureProblem {
    /// Returns what to do if a fleet document would cause this problem for a document in force.
    pub(super) fn advice(&self) -> &'static str {
        match self {
            Self::OutsideNetworks { .. } | Self::OutsideBackends { .. } | Self::OutsidePlans { .. } => {
                "change the document first, or publish it with another key"
            }
            _ => "keep the signer with `retired = true`, or publish the document again",
        }
    }
}

impl RejectedDocument {
    /// Returns whether the document contradicts the versions of this node, whatever its signature is.
    pub fn is_contradiction(&self) -> bool {
        matches!(self.problem, RecordProblem::EarlierVersion | RecordProblem::OtherContents)
    }

    pub(super) fn new(document: &SignedDocument, problem: &SignatureProblem) -> Self {
        Self { path: document.path.clone(), version: document.version, problem: problem.clone().into() }
    }
}

impl RootSigners<'_> {
    /// Returns the rights of the root signers, and of those that `fleet` lists.
    pub(super) fn rights(self, fleet: Option<&Fleet>) -> SignerRights {
        SignerRights::new(self.mesh.clone(), self.keys, fleet)
    }
}

impl SignerRights {
    /// The name of the root signers, which may sign everything.
    pub const ROOT: &str = "root";

    /// Creates the rights that the keys in a node's configuration and the signers of a fleet document
    /// have.
    pub fn new(mesh: MeshName, root: &[SignerKey], fleet: Option<&Fleet>) -> Self {
        let signers = fleet.into_iter().flat_map(|fleet| &fleet.signers);
        let signers = signers.map(|signer| (signer.key, signer.clone())).collect();
        Self { mesh, root: root.to_vec(), signers }
    }

    pub(super) fn mesh(&self) -> &MeshName {
        &self.mesh
    }

    /// Checks the signature of a document that is already part of the history.
    pub fn check(&self, document: &SignedDocument) -> Result<(), SignatureProblem> {
        self.check_permission(document)?;
        if document.is_authentic(&self.mesh) { Ok(()) } else { Err(SignatureProblem::Forged) }
    }

    /// Checks the signature of a document that is to be published.
    pub fn check_new(&self, document: &SignedDocument) -> Result<(), SignatureProblem> {
        self.check(document)?;
        let is_root = self.root.contains(&document.key);
        match self.signers.get(&document.key).filter(|signer| signer.retired && !is_root) {
            Some(signer) => Err(SignatureProblem::Retired { signer: signer.name.to_string() }),
            None => Ok(()),
        }
    }

    /// Checks whether the signer may sign this path and these addresses, but not the signature itself.
    pub fn check_permission(&self, document: &SignedDocument) -> Result<(), SignatureProblem> {
        if self.root.contains(&document.key) {
            return Ok(());
        }
        let signer = self.signers.get(&document.key);
        let signer = signer.ok_or(SignatureProblem::UnknownSigner(document.key))?;
        if !permits(signer, &document.path) {
            return Err(SignatureProblem::NotPermitted { signer: signer.name.to_string() });
        }
        if let Some(found) = self.first_exceeded_limit(&document.key, document) {
            let problem = format!("{}:{}: {}", found.line, found.column, found.message);
            return Err(SignatureProblem::OutsidePlans { signer: signer.name.to_string(), problem });
        }
        if signer.backends.is_some()
            && document.path.is_tenant()
            && let Some(source) = document.source()
        {
            check_backends(signer, written_backends(&source).iter())?;
        }
        signer_networks::address_outside(signer, document).map_or(Ok(()), |address| {
            let signer = signer.name.to_string();
            Err(SignatureProblem::OutsideNetworks { signer, version: document.version, address })
        })
    }

    /// Checks that the holder of `key` may replace or remove `active`. One who is limited to plans must have been able
    /// to write it, and so can neither reach other tenants nor undo what an operator has added.
    pub(super) fn check_replacement(
        &self,
        key: &SignerKey,
        active: &SignedDocument,
    ) -> Result<(), SignatureProblem> {
        self.first_exceeded_limit(key, active).map_or(Ok(()), |found| {
            let problem = format!("in the published version, {}", found.message);
            Err(SignatureProblem::OutsidePlans { signer: self.name(key), problem })
        })
    }

    /// Returns whether the holder of `key` could publish another version of `active`.
    pub(super) fn may_replace(&self, key: &SignerKey, active: &SignedDocument) -> bool {
        self.listed(key).is_none_or(|signer| permits(signer, &active.path))
            && self.check_replacement(key, active).is_ok()
    }

    /// Checks that a signer with `backends` does not reach others through a plan or a shared pool. The plans of a signer
    /// may use any.
    pub(super) fn check_inherited_backends(
        &self,
        key: &SignerKey,
        tenant: &TenantDocument,
        fleet: &Fleet,
    ) -> Result<(), SignatureProblem> {
        let Some(signer) = self.listed(key).filter(|signer| signer.plans.is_none()) else { return Ok(()) };
        let shared = tenant.shared_pools().filter_map(|name| fleet.shared_pool(&name.value));
        let shared = shared.flat_map(|shared| &*shared.pools).flat_map(|(_, pool)| &pool.backends);
        check_backends(signer, tenant.backends().chain(shared))
    }

    /// Checks that a signer with `backend_networks` does not reach other backends through a shared pool. Names are
    /// resolved once for all tenants, so they cannot be confined. The plans of a signer may use any pool.
    pub(super) fn check_shared_pool(
        &self,
        key: &SignerKey,
        tenant: &TenantDocument,
        fleet: &Fleet,
    ) -> Result<(), SignatureProblem> {
        let networks = self
            .listed(key)
            .filter(|signer| signer.plans.is_none())
            .and_then(|signer| signer.backend_networks.as_ref());
        let Some(networks) = networks else { return Ok(()) };
        for shared in tenant.shared_pools().filter_map(|name| fleet.shared_pool(&name.value)) {
            let mut backends = shared.pools.iter().flat_map(|(_, pool)| &pool.backends);
            if !backends.all(
                |backend| matches!(backend.host, BackendHost::Address(address) if networks.contains(address)),
            ) {
                return Err(SignatureProblem::OutsideSharedPool {
                    signer: self.name(key),
                    pool: shared.name.to_string(),
                });
            }
        }
        Ok(())
    }

    /// Returns whether there are tenants that the holder of `key` may not sign.
    pub(super) fn is_limited(&self, key: &SignerKey) -> bool {
        self.listed(key).is_some_and(Signer::is_limited)
    }

    /// Returns whether the holder of `key` may sign only the tenants of certain plans.
    pub fn is_limited_to_plans(&self, key: &SignerKey) -> bool {
        self.listed(key).is_some_and(|signer| signer.plans.is_some())
    }

    /// Returns an error for everything in a tenant's document that the holder of `key` may not write, if it is limited
    /// to plans.
    pub(super) fn exceeded_plan_limits(&self, key: &SignerKey, source: &Source) -> Vec<Diagnostic> {
        let limits = self.listed(key).and_then(|signer| Some((signer.plans.as_ref()?, signer.may_route)));
        limits.map_or_else(Vec::new, |(plans, may_route)| exceeded_plan_limits(source, plans, may_route))
    }

    fn first_exceeded_limit(&self, key: &SignerKey, document: &SignedDocument) -> Option<Diagnostic> {
        let source = self.is_limited_to_plans(key).then(|| document.source())??;
        self.exceeded_plan_limits(key, &source).into_iter().next()
    }

    /// Returns the signer with this key, unless it is a root signer.
    pub(super) fn listed(&self, key: &SignerKey) -> Option<&Signer> {
        if self.root.contains(key) { None } else { self.signers.get(key) }
    }

    /// Returns the name of the signer with this key, or the key if no signer has it.
    pub fn name(&self, key: &SignerKey) -> String {
        match self.signers.get(key) {
            Some(signer) => signer.name.to_string(),
            None if self.root.contains(key) => Self::ROOT.to_owned(),
            None => key.to_string(),
        }
    }
}

fn check_backends<'b>(
    signer: &Signer,
    mut backends: impl Iterator<Item = &'b Backend>,
) -> Result<(), SignatureProblem> {
    backends.find(|backend| !signer.may_name(backend)).map_or(Ok(()), |backend| {
        Err(SignatureProblem::OutsideBackends {
            signer: signer.name.to_string(),
            backend: backend.to_string(),
        })
    })
}

/// Only root signers may sign the fleet document, because it lists the other signers. Signers for
/// certain tenants may also sign files in directories that are named after these tenants. A plan
/// concerns any tenant and may name any backend, so it needs a signer without limits.
fn permits(signer: &Signer, path: &DocumentPath) -> bool {
    let tenant_id = match path.kind() {
        DocumentKind::Fleet => return false,
        DocumentKind::Plan(_) => {
            return signer.tenants.is_none()
                && signer.plans.is_none()
                && signer.backend_networks.is_none()
                && signer.backends.is_none();
        }
        DocumentKind::File if signer.plans.is_some() => return false,
        DocumentKind::Tenant(id) => Some(id),
        DocumentKind::File => path.as_str().split_once('/').and_then(|(first, _)| first.parse().ok()),
    };
    match &signer.tenants {
        None => true,
        Some(tenants) => tenant_id.is_some_and(|tenant_id| tenants.contains(&tenant_id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, fleet, mesh};

    #[test]
    fn signer_of_a_tenant_may_sign_only_its_document_and_files() {
        let root = Author::new(1);
        let alice = Author::new(2);
        let signers = format!("[signers.alice]\nkey = \"{}\"\ntenants = [\"acme\"]\n", alice.key());
        let fleet = root.sign("fleet.toml", 1, Some(fleet(1, &signers))).fleet();
        let rights = SignerRights::new(mesh(), &[root.key()], fleet.as_ref());
        let check = |author: &Author, path| rights.check(&author.sign(path, 1, Some("text".to_owned())));
        for path in ["tenants/acme.toml", "acme/ca.pem"] {
            assert_eq!(check(&alice, path), Ok(()), "{path}");
        }
        let refused = SignatureProblem::NotPermitted { signer: "alice".to_owned() };
        for path in ["fleet.toml", "tenants/beta.toml", "beta/ca.pem", "ca.pem"] {
            assert_eq!(check(&alice, path), Err(refused.clone()), "{path}");
            assert_eq!(check(&root, path), Ok(()), "{path}");
        }
    }

    #[test]
    fn signer_for_all_tenants_may_sign_everything_but_the_fleet_document() {
        let root = Author::new(1);
        let alice = Author::new(2);
        let rights = root.rights(&alice.listed(""));
        let is_accepted = |path| rights.check_new(&alice.sign(path, 1, None)).is_ok();
        assert_eq!(["tenants/beta.toml", "beta/ca.pem", "ca.pem"].map(is_accepted), [true; 3]);
        assert!(!is_accepted("fleet.toml"));
    }

    #[test]
    fn only_the_first_directory_of_a_file_names_its_tenant() {
        let root = Author::new(1);
        let alice = Author::new(2);
        let rights = root.rights(&alice.listed("tenants = [\"acme\"]\n"));
        let is_accepted = |path| rights.check(&alice.sign(path, 1, None)).is_ok();
        assert!(is_accepted("acme/beta/ca.pem"));
        assert_eq!(["beta/acme/ca.pem", "acme2/ca.pem", "Acme/ca.pem", "acme"].map(is_accepted), [false; 4]);
    }

    #[test]
    fn documents_of_a_retired_signer_stay_valid_but_new_ones_are_refused() {
        let root = Author::new(1);
        let alice = Author::new(2);
        let rights = root.rights(&alice.listed("retired = true\n"));
        let document = alice.sign("tenants/acme.toml", 1, None);
        assert_eq!(rights.check(&document), Ok(()));
        assert_eq!(
            rights.check_new(&document),
            Err(SignatureProblem::Retired { signer: "alice".to_owned() })
        );
    }

    #[test]
    fn fleet_document_cannot_restrict_or_retire_a_root_signer() {
        let root = Author::new(1);
        let rights = root.rights(&root.listed("tenants = [\"acme\"]\nretired = true\n"));
        assert_eq!(rights.check_new(&root.sign("fleet.toml", 2, None)), Ok(()));
    }

    #[test]
    fn naming_the_key_of_a_root_signer_does_not_replace_its_signature() {
        let root = Author::new(1);
        let other = Author::new(9);
        let document = other.sign("fleet.toml", 1, None);
        assert_eq!(root.rights("").check(&document), Err(SignatureProblem::UnknownSigner(other.key())));
        let relabelled = SignedDocument { key: root.key(), ..document };
        assert_eq!(root.rights("").check(&relabelled), Err(SignatureProblem::Forged));
    }

    #[test]
    fn signers_are_shown_by_name_and_unknown_ones_by_key() {
        let [root, alice, unknown] = [1, 2, 9].map(Author::new);
        let rights = root.rights(&alice.listed(""));
        let names = [&root, &alice, &unknown].map(|author| rights.name(&author.key()));
        assert_eq!(names, ["root", "alice", &unknown.key().to_string()]);
    }
}
