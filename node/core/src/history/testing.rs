//! Signed documents for tests.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use graticule_gossip_core::MeshName;

use super::{
    Catalogue, Change, Contents, DocumentPath, Entry, Revision, Signature, SignedDocument, SignerKey,
};

/// A signer with a key that results from its number.
pub(super) struct Author(Ed25519KeyPair);

impl Author {
    pub(super) fn new(number: u8) -> Self {
        Self(Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap())
    }

    pub(super) fn key(&self) -> SignerKey {
        SignerKey::new(self.0.public_key().as_ref().try_into().unwrap())
    }

    /// Signs a document. `text` is `None` to remove it.
    pub(super) fn sign(&self, path: &str, version: u64, text: Option<String>) -> SignedDocument {
        let path: DocumentPath = path.parse().unwrap();
        let contents = text.map(|text| Contents(text.into()));
        let signed = SignedDocument::signed_bytes(&mesh(), &path, version, contents.as_deref());
        let signature = Signature::new(self.0.sign(&signed).as_ref().try_into().unwrap());
        SignedDocument { path, version, contents, key: self.key(), signature }
    }

    /// Signs a new version of a tenant's document that allows `places`, and the one to return to.
    pub(super) fn revise(&self, id: &str, version: u64, places: [&str; 2]) -> Revision {
        let document = |version, places: &str| {
            let text = (!places.is_empty()).then(|| tenant(id, version, places));
            self.sign(&format!("tenants/{id}.toml"), version, text)
        };
        let [new, old] = places;
        Revision { document: document(version, new), fallback: document(version + 1, old) }
    }
}

pub(super) fn mesh() -> MeshName {
    "atlas".parse().unwrap()
}

/// Returns a fleet document with the regions eu and us. `more` is added at its end.
pub(super) fn fleet(version: u64, more: &str) -> String {
    format!(
        "version = {version}\nmesh = \"atlas\"\n\
         [regions.eu]\ncountry = \"DE\"\nlatitude = 50.1\nlongitude = 8.7\n\
         [regions.us]\ncountry = \"US\"\nlatitude = 39.0\nlongitude = -77.5\n{more}"
    )
}

/// Returns a tenant's document that allows `places`, written as in a list.
pub(super) fn tenant(id: &str, version: u64, places: &str) -> String {
    format!(
        "version = {version}\nid = \"{id}\"\n[[match]]\nhost = \"{id}.example\"\n\
         [residency]\nallow = [{places}]\n\
         [pools.eu]\nbackends = [\"10.0.0.1:80\"]\n[pools.us]\nbackends = [\"10.0.0.2:80\"]\n"
    )
}

/// Returns a history with the tenant acme, which both regions may serve.
pub(super) fn founded(root: &Author) -> Catalogue {
    let documents = vec![
        root.sign("fleet.toml", 1, Some(fleet(1, ""))),
        root.sign("tenants/acme.toml", 1, Some(tenant("acme", 1, BOTH))),
    ];
    Catalogue::found(7, documents, 2, 0)
}

pub(super) fn change(revisions: Vec<Revision>, immediate: bool) -> Change {
    Change { accepted_ms: 0, note: String::new(), revisions, immediate }
}

pub(super) fn published(revisions: Vec<Revision>) -> Entry {
    Entry::Change(change(revisions, false))
}

pub(super) const BOTH: &str = "\"country:DE\", \"country:US\"";
pub(super) const GERMANY: &str = "\"country:DE\"";
