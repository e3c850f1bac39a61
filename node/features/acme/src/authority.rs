//! A configured CA, with the contents of the files that its settings name.

use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use graticule_gossip_core::RegionName;
use graticule_node_acme_core::stable_hash;
use graticule_node_base::encoding::decode;
use graticule_node_base::text::Hex;
use graticule_node_config::config::AcmeAuthority;
use graticule_node_runtime::world::{World, sha256};
use graticule_node_tls::http_client::tls_config;
use graticule_node_tls::identity::parse_listed;
use instant_acme::ExternalAccountKey;
use rustls::ClientConfig;

pub struct Authority {
    pub(super) directory: String,
    pub(super) profile: Option<String>,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) binding: Option<Binding>,
    /// The digest of its settings, and of the contents of its files.
    pub(super) digest: u64,
}

/// The credentials of an external account.
pub(super) struct Binding {
    pub(super) id: String,
    pub(super) key: ExternalAccountKey,
    key_digest: [u8; 32],
}

impl Authority {
    /// Reads the files of a CA. The error is for the operator.
    pub fn load(world: &World, config: &AcmeAuthority) -> Result<Self, String> {
        let roots = config.ca.as_ref().map(|path| read(world, path, parse_listed)).transpose()?;
        let binding = config.eab.as_ref().map(|eab| {
            read(world, &eab.key_file, hmac_key).map(|key| Binding {
                id: eab.id.clone(),
                key: ExternalAccountKey::new(eab.id.clone(), &key),
                // Longer HMAC keys are replaced by their plain hash, so that must not be used here.
                key_digest: sha256(&[b"graticule binding ", &key[..]].concat()),
            })
        });
        let binding = binding.transpose()?;
        let roots = roots.unwrap_or_default();
        let credentials = binding.as_ref().map(|binding| (&binding.id, binding.key_digest));
        Ok(Self {
            directory: config.directory.clone(),
            profile: config.profile.clone(),
            tls: tls_config(world, &roots).map_err(|error| error.to_string())?,
            digest: stable_hash(format!("{:?}", (&config.directory, &config.profile, &roots, credentials))),
            binding,
        })
    }
}

impl Binding {
    /// Returns what shows a peer that a node of `region` has the key. It is of no use to other regions.
    pub(super) fn proof(&self, region: &RegionName) -> String {
        Hex(&sha256(&[region.as_str().as_bytes(), b" ", &self.key_digest].concat())).to_string()
    }

    /// It compares hashes, so that its duration tells nothing about the proof.
    pub(super) fn is_proven_by(&self, proof: &str, region: &RegionName) -> bool {
        sha256(proof.as_bytes()) == sha256(self.proof(region).as_bytes())
    }
}

fn read<T>(world: &World, path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let contents = world.disk.read(path, FILE_BYTES_MAX).map_err(|error| format!("cannot be read: {error}"));
    contents.and_then(|contents| parse(&contents)).map_err(|problem| format!("{} {problem}", path.display()))
}

/// CAs show their keys in either alphabet of Base64, with or without padding.
fn hmac_key(contents: &[u8]) -> Result<Vec<u8>, String> {
    let text = decode(contents).map_err(|error| format!("cannot be read: {error}"))?;
    let text = text.replace(|c: char| c.is_whitespace() || c == '=', "").replace('+', "-").replace('/', "_");
    let key = BASE64_URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty());
    key.ok_or_else(|| "must contain only the HMAC key of the external account, in Base64".to_owned())
}

const FILE_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_of_an_external_account_is_read_as_people_save_it() {
        for text in ["-_8", "+/8=\r\n", "\u{feff}-_8\n"] {
            assert_eq!(hmac_key(text.as_bytes()), Ok(vec![0xfb, 0xff]), "{text:?}");
        }
        assert!(hmac_key(b"").is_err() && hmac_key(b"key: abc").is_err());
    }
}
