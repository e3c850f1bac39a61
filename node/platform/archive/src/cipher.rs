//! Encrypts with AES-256-GCM. Each message has a key of its own, so a secret can encrypt any number of them.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{hmac, rand};

use crate::error::{ArchiveError, Result};

/// The secret of a region, or the data key of a tenant.
#[derive(Clone)]
pub(crate) struct Secret(pub(crate) Vec<u8>);

impl Secret {
    /// Appends a salt, the ciphertext and a tag to `output`. They can be opened only with the same `context`.
    pub(crate) fn seal(&self, context: &str, contents: &[u8], output: &mut Vec<u8>) -> Result<()> {
        let salt = random()?;
        output.reserve(SALT_BYTES + contents.len() + AES_256_GCM.tag_len());
        output.extend_from_slice(&salt);
        let start = output.len();
        output.extend_from_slice(contents);
        let tag = self
            .message_key(&salt)
            .and_then(|(key, nonce)| {
                key.seal_in_place_separate_tag(nonce, Aad::from(context), &mut output[start..])
            })
            .map_err(ArchiveError::local)?;
        output.extend_from_slice(tag.as_ref());
        Ok(())
    }

    /// Returns `None` if the secret, the context or any byte differs.
    pub(crate) fn open(&self, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (salt, rest) = sealed.split_first_chunk()?;
        let (key, nonce) = self.message_key(salt).ok()?;
        let mut contents = rest.to_vec();
        let length = key.open_in_place(nonce, Aad::from(context), &mut contents).ok()?.len();
        contents.truncate(length);
        Some(contents)
    }

    fn message_key(&self, salt: &[u8; SALT_BYTES]) -> Result<(LessSafeKey, Nonce), Unspecified> {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), salt);
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, derived.as_ref())?);
        Ok((key, Nonce::assume_unique_for_key([0; 12])))
    }
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).map_err(ArchiveError::local)?;
    Ok(bytes)
}

const SALT_BYTES: usize = 24;
