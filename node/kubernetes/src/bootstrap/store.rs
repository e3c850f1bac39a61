//! Reads and extends the Secrets and `ConfigMaps` of the release's namespace, looks at its pods and volumes, and writes Events.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::{Context, bail};
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, ServiceAccount};
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::{Api, Client, Resource};

use super::sealing::{PRIVATE_FILES, SealingKey};
use super::settings::{Cluster, InvalidSettings};
use crate::writes::send_warning;

pub(super) struct Store {
    secrets: Api<Secret>,
    config_maps: Api<ConfigMap>,
    accounts: Api<ServiceAccount>,
    client: Client,
}

/// A Secret as it was read. It has no `Debug`, and no files if it does not exist.
pub(super) struct Stored {
    name: String,
    secret: Option<Secret>,
    /// The key with which its private keys are stored. Here, they are decrypted.
    key: Option<SealingKey>,
}

/// Texts by the names of their files.
pub(super) type Files = BTreeMap<String, String>;

impl Store {
    pub(super) fn new(client: Client) -> Self {
        Self {
            secrets: Api::default_namespaced(client.clone()),
            config_maps: Api::default_namespaced(client.clone()),
            accounts: Api::default_namespaced(client.clone()),
            client,
        }
    }

    pub(super) async fn secret(&self, name: &str) -> anyhow::Result<Stored> {
        let secret =
            self.secrets.get_opt(name).await.with_context(|| format!("cannot read the Secret {name}"))?;
        Ok(Stored { name: name.to_owned(), secret, key: None })
    }

    /// Reads the Secret of the authority, and encrypts the private keys that it has in plain text.
    pub(super) async fn authority(&self, name: &str) -> anyhow::Result<Stored> {
        let mut stored = self.secret(name).await?;
        let key = self.sealing_key(&stored).await?;
        let is_exposed = PRIVATE_FILES.into_iter().any(|file| stored.has(file));
        if let Some(secret) = &mut stored.secret {
            key.open(secret.data.get_or_insert_default())
                .with_context(|| format!("cannot read the Secret {name}"))?;
            // `kubectl apply` leaves a copy of the files there.
            secret.metadata.annotations.get_or_insert_default().remove(LAST_APPLIED);
        }
        stored.key = Some(key);
        if is_exposed {
            self.write(&mut stored, Files::new()).await?;
        }
        Ok(stored)
    }

    /// Returns the key in the `ServiceAccount` with the name of a Secret. Creates that, unless the Secret needs a former one.
    async fn sealing_key(&self, stored: &Stored) -> anyhow::Result<SealingKey> {
        let name = stored.name();
        let account = self.accounts.get_opt(name).await;
        let account = account.with_context(|| format!("cannot read the ServiceAccount {name}"))?;
        if let Some(account) = account {
            let key = account.metadata.annotations.and_then(|all| SealingKey::parse(all.get(SEALING_KEY)?));
            return key
                .with_context(|| format!("the ServiceAccount {name} has no valid annotation {SEALING_KEY}"));
        }
        if PRIVATE_FILES.into_iter().any(|file| stored.has(&format!("{file}.sealed"))) {
            bail!(InvalidSettings(format!(
                "the Secret {name} is encrypted, but the ServiceAccount {name} with its key is missing; restore that, or delete the Secret"
            )));
        }
        let key = SealingKey::generate()?;
        let metadata =
            ObjectMeta { annotations: Some(files([(SEALING_KEY, &key.text())])), ..metadata(name) };
        let account = ServiceAccount { metadata, ..ServiceAccount::default() };
        let created = self.accounts.create(&PostParams::default(), &account).await;
        created.with_context(|| format!("cannot create the ServiceAccount {name}"))?;
        Ok(key)
    }

    /// Adds or replaces files. Fails if the Secret has changed since it was read, so that two Jobs never use different keys.
    pub(super) async fn save(&self, stored: &mut Stored, files: Files) -> anyhow::Result<()> {
        if files.iter().all(|(name, text)| stored.text(name) == Some(text)) {
            return Ok(());
        }
        self.write(stored, files).await
    }

    pub(super) async fn remove_annotation(&self, stored: &mut Stored, name: &str) -> anyhow::Result<()> {
        let annotations = stored.secret.as_mut().and_then(|secret| secret.metadata.annotations.as_mut());
        if annotations.and_then(|annotations| annotations.remove(name)).is_none() {
            return Ok(());
        }
        self.write(stored, Files::new()).await
    }

    async fn write(&self, stored: &mut Stored, files: Files) -> anyhow::Result<()> {
        let name = &stored.name;
        let mut secret =
            stored.secret.clone().unwrap_or_else(|| Secret { metadata: metadata(name), ..Secret::default() });
        let encoded = files.into_iter().map(|(name, text)| (name, ByteString(text.into_bytes())));
        secret.data.get_or_insert_default().extend(encoded);
        let data = secret.data.clone();
        if let Some(key) = &stored.key {
            key.seal(secret.data.get_or_insert_default())?;
        }
        let saved = if stored.secret.is_some() {
            self.secrets.replace(name, &PostParams::default(), &secret).await
        } else {
            self.secrets.create(&PostParams::default(), &secret).await
        };
        let saved = saved.with_context(|| format!("cannot write the Secret {name}"))?;
        stored.secret = Some(Secret { data, ..saved });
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

    pub(super) async fn pod_address(&self, name: &str) -> anyhow::Result<IpAddr> {
        let pod = Api::<Pod>::default_namespaced(self.client.clone()).get(name).await;
        let status = pod.with_context(|| format!("cannot read the pod {name}"))?.status;
        status
            .and_then(|status| status.pod_ip?.parse().ok())
            .with_context(|| format!("the pod {name} has no address yet"))
    }

    /// Returns the uid of each data volume's claim by the name of its pod, which may have been scaled away.
    pub(super) async fn claims(&self, cluster: &Cluster) -> anyhow::Result<BTreeMap<String, String>> {
        let api = Api::<PersistentVolumeClaim>::default_namespaced(self.client.clone());
        let claims = api.list(&ListParams::default()).await.context("cannot list the claims of volumes")?;
        let of_pod = |claim: PersistentVolumeClaim| {
            Some((claim.metadata.name?.strip_prefix("data-")?.to_owned(), claim.metadata.uid?))
        };
        Ok(claims.into_iter().filter_map(of_pod).filter(|(pod, _)| cluster.has_pod(pod)).collect())
    }

    /// Writes an Event about the `StatefulSet` with this name.
    pub(super) async fn announce(&self, name: &str, reason: &str, message: &str) -> anyhow::Result<()> {
        let nodes = Api::<StatefulSet>::default_namespaced(self.client.clone()).get(name).await;
        let nodes = nodes.with_context(|| format!("cannot read the StatefulSet {name}"))?;
        send_warning(&self.client, nodes.object_ref(&()), reason, message)
            .await
            .context("cannot write an Event")
    }
}

impl Stored {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn annotation(&self, name: &str) -> Option<&str> {
        Some(self.secret.as_ref()?.metadata.annotations.as_ref()?.get(name)?)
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

const SEALING_KEY: &str = "graticule.example/sealing-key";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
