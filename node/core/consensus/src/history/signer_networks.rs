//! Confines documents to the `backend_networks` of their signers.
//!
//! Addresses in a document are checked with its signature. Names can only be checked on the node that resolves
//! them, so each document in force keeps a record of its signer.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use graticule_node_base::network_set::NetworkSet;
use graticule_node_base::signer_key::{SignedBy, SignerKey};
use graticule_node_policy::document::check_tenant;
use graticule_node_policy::policy::{Fleet, Signer};

use super::signature::SignedDocument;

/// Returns an address that a document names outside the networks of its signer. Invalid documents have none,
/// because no node uses them.
pub(super) fn address_outside(signer: &Signer, document: &SignedDocument) -> Option<SocketAddr> {
    let networks = signer.backend_networks.as_ref().filter(|_| document.path.is_tenant())?;
    check_tenant(&document.source()?, None).0?.destination_outside(networks)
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
