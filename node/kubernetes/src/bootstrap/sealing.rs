//! Encrypts the private keys in the Secret of the authority.
//!
//! The controller lists the Secrets of all namespaces, and RBAC cannot except one. So the key for them is an annotation of
//! a `ServiceAccount`, which the controller may not read. The cipher is one that `openssl enc` has, for the operator.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow};
use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand;
use graticule_node_base::text::{Hex, from_hex};
use k8s_openapi::ByteString;

/// The key that encrypts the private keys in the authority's Secret. It has no `Debug`, because it is secret.
pub(super) struct SealingKey([u8; 32]);

/// The files of a Secret.
type Data = BTreeMap<String, ByteString>;

impl SealingKey {
    pub(super) fn generate() -> anyhow::Result<Self> {
        random().map(Self)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        from_hex(text).map(Self)
    }

    pub(super) fn text(&self) -> String {
        Hex(&self.0).to_string()
    }

    /// Replaces each private key by `FILE.sealed` and `FILE.iv`.
    pub(super) fn seal(&self, data: &mut Data) -> anyhow::Result<()> {
        for name in PRIVATE_FILES {
            let Some(mut file) = data.remove(name) else { continue };
            let iv = random()?;
            self.apply(iv, &mut file.0).map_err(|_| anyhow!("cannot encrypt {name}"))?;
            data.insert(format!("{name}.sealed"), file);
            data.insert(format!("{name}.iv"), ByteString(Hex(&iv).to_string().into_bytes()));
        }
        Ok(())
    }

    /// Reverses [`Self::seal`]. A plain file that the operator has added takes precedence.
    pub(super) fn open(&self, data: &mut Data) -> anyhow::Result<()> {
        for name in PRIVATE_FILES {
            let Some(mut file) = data.remove(&format!("{name}.sealed")) else { continue };
            let iv = data.remove(&format!("{name}.iv")).and_then(|iv| from_hex(str::from_utf8(&iv.0).ok()?));
            let iv = iv.with_context(|| format!("{name}.iv is missing or invalid"))?;
            self.apply(iv, &mut file.0).map_err(|_| anyhow!("cannot decrypt {name}"))?;
            data.entry(name.to_owned()).or_insert(file);
        }
        Ok(())
    }

    /// In counter mode, decrypting is the same as encrypting.
    fn apply(&self, iv: [u8; 16], bytes: &mut [u8]) -> Result<(), Unspecified> {
        let key = EncryptingKey::ctr(UnboundCipherKey::new(&AES_256, &self.0)?)?;
        key.less_safe_encrypt(bytes, EncryptionContext::Iv128(iv.into())).map(drop)
    }
}

fn random<const N: usize>() -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).map_err(|_| anyhow!("cannot get random numbers"))?;
    Ok(bytes)
}

pub(super) const ROOT_KEY: &str = "root.key";
pub(super) const PRIVATE_FILES: [&str; 2] = ["ca.key", ROOT_KEY];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_secret_has_no_private_key_and_opens_again() {
        let file = |name: &str| (name.to_owned(), ByteString(b"PRIVATE KEY".to_vec()));
        let plain = Data::from(["ca.key", "ca.pem", ROOT_KEY].map(file));
        let key = SealingKey::generate().unwrap();
        let mut data = plain.clone();
        key.seal(&mut data).unwrap();
        let readable: Vec<_> = data.iter().filter(|(_, file)| file.0 == b"PRIVATE KEY").collect();
        assert!(readable.len() == 1 && readable[0].0 == "ca.pem");
        assert_ne!(data["ca.key.sealed"], data["root.key.sealed"]);
        SealingKey::parse(&key.text()).unwrap().open(&mut data).unwrap();
        assert_eq!(data, plain);
    }
}
