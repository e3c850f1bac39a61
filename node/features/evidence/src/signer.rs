//! The node's key, as records are signed with it.

use std::sync::Arc;

use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use graticule_node_tls::identity::{Identity, LeafCertificate, PairFiles, PeerIdentity};
use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;

use crate::StoreError;

/// Follows the certificate that the node uses for its tunnels, and not files that it has refused.
pub(crate) struct Signer {
    world: World,
    shared: Arc<NodeState>,
    identity: Identity,
    loaded: Option<LoadedKey>,
}

struct LoadedKey {
    own: PeerIdentity,
    key: CertifiedKey,
}

impl Signer {
    pub(crate) fn new(world: World, shared: Arc<NodeState>, identity: Identity) -> Self {
        Self { world, shared, identity, loaded: None }
    }

    /// Reads the key again if the node has another certificate. The previous key stays in use if that fails.
    pub(crate) fn refresh(&mut self) -> Result<(), StoreError> {
        let own = self.identity.own();
        if self.loaded.as_ref().is_some_and(|loaded| loaded.own == own) {
            return Ok(());
        }
        match self.read(&own) {
            Ok(key) => self.loaded = Some(LoadedKey { own, key }),
            Err(error) if self.loaded.is_none() => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }

    /// Returns the key, and the time of a signature. It shows a verifier whether the chain is ahead of the fleet's clock.
    pub(crate) fn key(&self) -> Result<(&CertifiedKey, u64), StoreError> {
        let loaded =
            self.loaded.as_ref().ok_or_else(|| StoreError::Signing("it has not been read".to_owned()))?;
        Ok((&loaded.key, self.shared.time.now_s(&*self.world.clock)))
    }

    fn read(&self, own: &PeerIdentity) -> Result<CertifiedKey, StoreError> {
        let files = self.identity.files();
        let pair = PairFiles { certificate: &files.certificate, key: &files.key, remedy: RESTORE };
        let key = pair
            .read(&*self.world.disk)
            .and_then(|(chain, key)| pair.join(chain, key, &aws_lc_rs::default_provider()))
            .map_err(|error| StoreError::Signing(error.to_string()))?;
        let name = own.to_string();
        let leaf = key.cert.first().and_then(|der| LeafCertificate::parse(der));
        if leaf.is_some_and(|leaf| {
            leaf.not_after() == own.not_after && leaf.subjects().any(|subject| subject == name)
        }) {
            return Ok(key);
        }
        Err(StoreError::Signing(format!(
            "{} is not the certificate in use; {RESTORE}",
            files.certificate.display()
        )))
    }
}

const RESTORE: &str = "restore the node's certificate and key";
