//! A configured CA, with the contents of the files that its settings name.

use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use graticule_node_config::config::AcmeAuthority;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::tls_config;
use graticule_node_tls::identity::parse_listed;
use instant_acme::ExternalAccountKey;
use rustls::ClientConfig;

pub struct Authority {
    pub(super) directory: String,
    pub(super) profile: Option<String>,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) external_account: Option<ExternalAccountKey>,
}

impl Authority {
    /// Reads the files of a CA. The error is for the operator.
    pub fn load(world: &World, config: &AcmeAuthority) -> Result<Self, String> {
        let roots = config
            .ca
            .as_ref()
            .map(|path| read(world, path, |contents| parse_listed(&contents)))
            .transpose()?;
        let external_account = config.eab.as_ref().map(|eab| {
            read(world, &eab.key_file, hmac_key).map(|key| ExternalAccountKey::new(eab.id.clone(), &key))
        });
        Ok(Self {
            directory: config.directory.clone(),
            profile: config.profile.clone(),
            tls: tls_config(world, &roots.unwrap_or_default()).map_err(|error| error.to_string())?,
            external_account: external_account.transpose()?,
        })
    }
}

fn read<T>(
    world: &World,
    path: &Path,
    parse: impl FnOnce(Vec<u8>) -> Result<T, String>,
) -> Result<T, String> {
    let contents = world.disk.read(path, FILE_BYTES_MAX).map_err(|error| format!("cannot be read: {error}"));
    contents.and_then(parse).map_err(|problem| format!("{} {problem}", path.display()))
}

/// CAs show their keys in either alphabet of Base64, with or without padding.
fn hmac_key(contents: Vec<u8>) -> Result<Vec<u8>, String> {
    let text = Source::new("", contents).decoded().unwrap_or_default();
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
            assert_eq!(hmac_key(text.into()), Ok(vec![0xfb, 0xff]), "{text:?}");
        }
        assert!(hmac_key("".into()).is_err() && hmac_key("key: abc".into()).is_err());
    }
}
