//! Confines documents to the `backend_networks` of their signers.
//!
//! Addresses in a document are checked with its signature. Names can only be checked on the node that resolves
//! them, so each document in force keeps a record of its signer.

use std::collections::BTreeMap;

use super::signature::SignedDocument;
use super::signer_rights::SignatureProblem;
use crate::document::check_tenant;
use crate::policy::{Fleet, NetworkSet, SignedBy, Signer, SignerKey};

/// Checks that a document names no address outside the networks of its signer. Invalid documents pass, because
/// no node uses them.
pub(super) fn check(signer: &Signer, document: &SignedDocument) -> Result<(), SignatureProblem> {
    let Some(networks) = signer.backend_networks.as_ref().filter(|_| document.path.is_tenant()) else {
        return Ok(());
    };
    let tenant = document.source().and_then(|source| check_tenant(&source, None).0);
    let Some(address) = tenant.and_then(|tenant| tenant.destination_outside(networks)) else { return Ok(()) };
    Err(SignatureProblem::OutsideNetworks {
        signer: signer.name.to_string(),
        version: document.version,
        address,
    })
}

/// The networks of the signers of documents in force, without root signers.
#[derive(Debug, Clone, Default)]
pub(super) struct SignerNetworks(BTreeMap<SignerKey, Option<NetworkSet>>);

impl SignerNetworks {
    /// Returns the networks under `fleet`. A signer that it no longer lists keeps its networks while one of
    /// `documents` has its signature.
    pub(super) fn follow<'d>(
        &self,
        fleet: Option<&Fleet>,
        root: &[SignerKey],
        documents: impl Iterator<Item = &'d SignedDocument>,
    ) -> Self {
        let known = documents.filter_map(|document| self.0.get_key_value(&document.key));
        let listed = fleet.into_iter().flat_map(|fleet| &fleet.signers);
        let mut networks = BTreeMap::new();
        for (key, set) in known.chain(listed.map(|signer| (&signer.key, &signer.backend_networks))) {
            networks.insert(*key, set.clone());
        }
        networks.retain(|key, _| !root.contains(key));
        Self(networks)
    }

    /// Returns the signer of a document; `None` for a root signer.
    pub(super) fn signed_by(&self, document: &SignedDocument) -> Option<SignedBy> {
        Some(SignedBy { key: document.key, backend_networks: self.0.get(&document.key)?.clone() })
    }
}

#[cfg(test)]
mod tests;
