//! Reads the secrets and the trusted certificates of a destination, and signs events.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use graticule_node_base::encoding::decode;
use graticule_node_config::config::{NodeConfig, WebhookDestination};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client;
use graticule_node_tls::identity::parse_listed;
use rustls::ClientConfig;

/// How the node and a destination authenticate each other.
pub(super) struct Credentials {
    keys: Vec<hmac::Key>,
    /// `None` for a URL without TLS.
    pub(super) tls: Option<Arc<ClientConfig>>,
}

/// It has nothing of the contents of the files.
#[derive(Debug, thiserror::Error)]
pub(super) enum CredentialsError {
    #[error("cannot use {0} for webhooks: {1}")]
    File(PathBuf, #[source] Cause),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
#[error("expected 1 to {SECRETS_MAX} lines, each with `whsec_` and 24 to 64 random bytes in Base64")]
struct InvalidSecrets;

/// Returns an error for each destination whose files cannot be used.
pub fn webhook_faults(world: &World, config: &NodeConfig) -> Vec<Diagnostic> {
    let faults = config
        .webhooks
        .destinations
        .iter()
        .filter_map(|destination| Credentials::read(world, destination).err());
    faults.map(|fault| config.places.error(Some("webhooks.destinations"), fault.to_string())).collect()
}

impl Credentials {
    /// Blocks until the disk responds.
    pub(super) fn read(world: &World, destination: &WebhookDestination) -> Result<Self, CredentialsError> {
        let keys = read(world, &destination.secret_file, parse_secrets)?;
        if destination.url.is_cleartext {
            return Ok(Self { keys, tls: None });
        }
        let listed = destination.ca.as_ref().map(|path| read(world, path, parse_listed)).transpose()?;
        let tls = http_client::tls_config(world, &listed.unwrap_or_default())?;
        Ok(Self { keys, tls: Some(tls) })
    }

    /// Returns the value of `webhook-signature`, with one signature for each secret.
    pub(super) fn sign(&self, id: &str, timestamp_s: u64, body: &str) -> String {
        let signed = format!("{id}.{timestamp_s}.{body}");
        let signatures =
            self.keys.iter().map(|key| format!("v1,{}", STANDARD.encode(hmac::sign(key, signed.as_bytes()))));
        signatures.collect::<Vec<_>>().join(" ")
    }
}

fn read<T, E: Into<Cause>>(
    world: &World,
    path: &Path,
    parse: fn(&[u8]) -> Result<T, E>,
) -> Result<T, CredentialsError> {
    let unusable = |cause| CredentialsError::File(path.to_owned(), cause);
    let contents = world.disk.read(path, FILE_BYTES_MAX).map_err(|error| unusable(error.into()))?;
    parse(&contents).map_err(|error| unusable(error.into()))
}

fn parse_secrets(contents: &[u8]) -> Result<Vec<hmac::Key>, Cause> {
    let parse = |line: &str| {
        let encoded = line.strip_prefix("whsec_").unwrap_or(line).trim_end_matches('=');
        let secret = STANDARD_NO_PAD.decode(encoded).ok()?;
        SECRET_BYTES.contains(&secret.len()).then(|| hmac::Key::new(hmac::HMAC_SHA256, &secret))
    };
    let keys: Option<Vec<_>> = decode(contents)?.split_whitespace().map(parse).collect();
    keys.filter(|keys| (1..=SECRETS_MAX).contains(&keys.len())).ok_or_else(|| InvalidSecrets.into())
}

const SECRET_BYTES: std::ops::RangeInclusive<usize> = 24..=64;
const SECRETS_MAX: usize = 4;
const FILE_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_few_long_secrets_are_accepted() {
        let secret = |bytes| format!("whsec_{}\n", STANDARD.encode(vec![7; bytes]));
        let count = |text: String| parse_secrets(text.as_bytes()).map(|keys| keys.len()).ok();
        assert_eq!([secret(24), secret(32) + "\r\n" + &secret(64)].map(count), [Some(1), Some(2)]);
        let wrong = [String::new(), secret(23), secret(65), secret(32).repeat(5), secret(32) + "whsec_?"];
        assert_eq!(wrong.map(count), [None; 5]);
    }

    #[test]
    fn secrets_are_read_as_people_save_them() {
        let text = format!("whsec_{}\n", STANDARD.encode([7; 32])).repeat(2);
        for (form, bytes) in graticule_node_base::testing::saved_forms(&text) {
            assert_eq!(parse_secrets(&bytes).unwrap().len(), 2, "{form}");
        }
    }
}
