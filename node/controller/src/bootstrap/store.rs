//! Reads and extends the Secrets and `ConfigMaps` of the release's namespace.

use std::collections::BTreeMap;

use anyhow::Context;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};

pub(super) struct Store {
    secrets: Api<Secret>,
    config_maps: Api<ConfigMap>,
}

/// A Secret as it was read. It has no `Debug`, and no files if it does not exist.
pub(super) struct Stored {
    name: String,
    secret: Option<Secret>,
}

/// Texts by the names of their files.
pub(super) type Files = BTreeMap<String, String>;

impl Store {
    pub(super) fn new(client: Client) -> Self {
        Self {
            secrets: Api::default_namespaced(client.clone()),
            config_maps: Api::default_namespaced(client),
        }
    }

    pub(super) async fn secret(&self, name: &str) -> anyhow::Result<Stored> {
        let secret =
            self.secrets.get_opt(name).await.with_context(|| format!("cannot read the Secret {name}"))?;
        Ok(Stored { name: name.to_owned(), secret })
    }

    /// Adds or replaces files. Fails if the Secret has changed since it was read, so that two Jobs never use different keys.
    pub(super) async fn save(&self, stored: &mut Stored, files: Files) -> anyhow::Result<()> {
        if files.iter().all(|(name, text)| stored.text(name) == Some(text)) {
            return Ok(());
        }
        let name = &stored.name;
        let mut secret =
            stored.secret.clone().unwrap_or_else(|| Secret { metadata: metadata(name), ..Secret::default() });
        let encoded = files.into_iter().map(|(name, text)| (name, ByteString(text.into_bytes())));
        secret.data.get_or_insert_default().extend(encoded);
        let saved = if stored.secret.is_some() {
            self.secrets.replace(name, &PostParams::default(), &secret).await
        } else {
            self.secrets.create(&PostParams::default(), &secret).await
        };
        stored.secret = Some(saved.with_context(|| format!("cannot write the Secret {name}"))?);
        tracing::info!(secret = name, "saved");
        Ok(())
    }

    /// Returns the files of a `ConfigMap`; none if it does not exist.
    pub(super) async fn config_map(&self, name: &str) -> anyhow::Result<Files> {
        let found = self
            .config_maps
            .get_opt(name)
            .await
            .with_context(|| format!("cannot read the ConfigMap {name}"))?;
        Ok(found.and_then(|found| found.data).unwrap_or_default())
    }

    pub(super) async fn create_config_map(&self, name: &str, files: Files) -> anyhow::Result<()> {
        let config_map = ConfigMap { metadata: metadata(name), data: Some(files), ..ConfigMap::default() };
        let created = self.config_maps.create(&PostParams::default(), &config_map).await;
        created.with_context(|| format!("cannot create the ConfigMap {name}"))?;
        Ok(())
    }
}

impl Stored {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn bytes(&self, file: &str) -> Option<&[u8]> {
        Some(&self.secret.as_ref()?.data.as_ref()?.get(file)?.0)
    }

    pub(super) fn has(&self, file: &str) -> bool {
        self.bytes(file).is_some()
    }

    pub(super) fn text(&self, file: &str) -> Option<&str> {
        str::from_utf8(self.bytes(file)?).ok()
    }

    pub(super) fn required(&self, file: &str) -> anyhow::Result<&str> {
        self.text(file).with_context(|| format!("the Secret {} has no text `{file}`", self.name))
    }
}

pub(super) fn files<const N: usize>(entries: [(&str, &str); N]) -> Files {
    entries.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
}

/// Has no owner and none of Helm's labels, so that the object outlasts the release like the data volumes.
fn metadata(name: &str) -> ObjectMeta {
    let labels = files([("app.kubernetes.io/managed-by", "graticule-bootstrap")]);
    ObjectMeta { name: Some(name.to_owned()), labels: Some(labels), ..ObjectMeta::default() }
}
