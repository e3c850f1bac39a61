//! The private key of a signer, in a file that only its owner can read.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::signature::Ed25519KeyPair;
use graticule_gossip_core::MeshName;
use graticule_node_base::encoding::decode;
use graticule_node_base::signer_key::SignerKey;
use graticule_node_base::size_limit::read_limited;
use graticule_node_consensus::history::{Contents, DocumentPath, Signature, SignedDocument};
use rcgen::{KeyPair, PKCS_ED25519, PublicKeyData, SigningKey as _};

/// A signer's private key (Ed25519).
#[derive(Debug)]
pub struct SigningKey(KeyPair);

/// Why a signer's key cannot be created, read or used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("cannot create a key: {0}")]
    Create(rcgen::Error),
    #[error("cannot encode the key")]
    Encode,
    #[error("{0} exists; choose another file, because a lost key cannot be restored")]
    Exists(PathBuf),
    #[error("cannot write {0}: {1}")]
    Write(PathBuf, io::Error),
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, io::Error),
    #[error("{0}: {1}; {EXPECTED}")]
    Malformed(PathBuf, rcgen::Error),
    #[error("{0} contains a key of another kind; {EXPECTED}")]
    OtherKind(PathBuf),
    #[error("cannot sign {0}: {1}")]
    Sign(DocumentPath, rcgen::Error),
    #[error("cannot sign {0}: odd signature")]
    OddSignature(DocumentPath),
}

impl SigningKey {
    /// Creates a key and writes it to a new file, as PEM.
    pub fn create(path: &Path) -> Result<Self, KeyError> {
        Self(KeyPair::generate_for(&PKCS_ED25519).map_err(KeyError::Create)?).write(path)
    }

    /// Writes the key to a new file in version 1 of PKCS #8. OpenSSL 3.0, Python and Node.js do not read version 2.
    pub fn write(&self, path: &Path) -> Result<Self, KeyError> {
        let pair =
            Ed25519KeyPair::from_pkcs8(self.0.serialized_der()).ok().and_then(|pair| pair.to_pkcs8v1().ok());
        let pair = pair.and_then(|der| KeyPair::try_from(der.as_ref()).ok()).ok_or(KeyError::Encode)?;
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let written = file.and_then(|mut file| {
            file.write_all(pair.serialize_pem().as_bytes())?;
            file.sync_all()
        });
        match written {
            Ok(()) => Ok(Self(pair)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(KeyError::Exists(path.into())),
            Err(error) => Err(KeyError::Write(path.into(), error)),
        }
    }

    /// Reads a key from a file.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        let unreadable = |error| KeyError::Read(path.into(), error);
        // The file may be a pipe from a store of secrets.
        let contents =
            File::open(path).and_then(|file| read_limited(file, FILE_BYTES_MAX)).map_err(unreadable)?;
        let text = decode(&contents).map_err(|error| unreadable(error.into()))?;
        let pair = KeyPair::from_pem(&text).map_err(|error| KeyError::Malformed(path.into(), error))?;
        if pair.algorithm() == &PKCS_ED25519 { Ok(Self(pair)) } else { Err(KeyError::OtherKind(path.into())) }
    }

    /// Returns the public key.
    pub fn public(&self) -> SignerKey {
        // An Ed25519 key always has this length.
        SignerKey::new(self.0.der_bytes().try_into().unwrap_or_default())
    }

    /// Signs one version of a document.
    pub fn sign(
        &self,
        mesh: &MeshName,
        path: DocumentPath,
        version: u64,
        contents: Option<Contents>,
    ) -> Result<SignedDocument, KeyError> {
        let signed = SignedDocument::signed_bytes(mesh, &path, version, contents.as_deref());
        let signature = self.0.sign(&signed).map_err(|error| KeyError::Sign(path.clone(), error))?;
        let signature = signature.try_into().map_err(|_| KeyError::OddSignature(path.clone()))?;
        let key = self.public();
        let signature = Signature::new(signature);
        Ok(SignedDocument { path, version, contents, key, signature })
    }
}

const EXPECTED: &str = "expected the private key of a signer, as `graticule signer new FILE` creates it";
const FILE_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn signature_belongs_to_mesh_path_version_and_contents() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("signer.key");
        let created = SigningKey::create(&file).unwrap();
        let key = SigningKey::read(&file).unwrap();
        assert_eq!(key.public(), created.public());
        assert!(matches!(SigningKey::create(&file), Err(KeyError::Exists(_))));

        let (mesh, other): (MeshName, MeshName) = ("atlas".parse().unwrap(), "other".parse().unwrap());
        let contents = Contents("version = 3\n".into());
        let path: DocumentPath = "tenants/acme.toml".parse().unwrap();
        let signed = key.sign(&mesh, path, 3, Some(contents)).unwrap();
        assert!(signed.is_authentic(&mesh));
        assert!(!signed.is_authentic(&other));
        let forged = [
            SignedDocument { version: 4, ..signed.clone() },
            SignedDocument { contents: None, ..signed.clone() },
            SignedDocument { path: "tenants/beta.toml".parse().unwrap(), ..signed.clone() },
            SignedDocument { key: SignerKey::new([7; 32]), ..signed },
        ];
        assert!(forged.iter().all(|forged| !forged.is_authentic(&mesh)));
    }

    #[test]
    fn keys_are_written_in_version_1_of_pkcs8_and_read_in_both() {
        let directory = tempfile::tempdir().unwrap();
        let [earlier, converted, created] =
            ["earlier", "converted", "created"].map(|name| directory.path().join(name));
        fs::write(&earlier, KeyPair::generate_for(&PKCS_ED25519).unwrap().serialize_pem()).unwrap();
        let key = SigningKey::read(&earlier).unwrap();
        key.write(&converted).unwrap();
        assert_eq!(SigningKey::read(&converted).unwrap().public(), key.public());
        SigningKey::create(&created).unwrap();
        for file in [converted, created] {
            // The beginning of the example in section 10.3 of RFC 8410.
            assert!(fs::read_to_string(file).unwrap().contains("-----\nMC4CAQAwBQYDK2VwBCIEI"));
        }
    }

    #[test]
    fn other_files_are_refused_with_advice() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("other.key");
        fs::write(&file, KeyPair::generate().unwrap().serialize_pem()).unwrap();
        assert!(SigningKey::read(&file).unwrap_err().to_string().contains("another kind"));
        fs::write(&file, "secret").unwrap();
        assert!(SigningKey::read(&file).unwrap_err().to_string().contains("graticule signer new"));
    }

    #[test]
    fn key_is_read_as_people_save_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("signer.key");
        let key = SigningKey::create(&file).unwrap();
        for (form, bytes) in graticule_node_base::testing::saved_forms(&fs::read_to_string(&file).unwrap()) {
            fs::write(&file, bytes).unwrap();
            assert_eq!(SigningKey::read(&file).unwrap().public(), key.public(), "{form}");
        }
    }
}
