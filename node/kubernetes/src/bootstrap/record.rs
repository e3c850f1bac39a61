//! What the Job has last seen of the history. Once the volumes are lost, nothing else tells whether a new one can replace it.

use std::collections::BTreeSet;

use anyhow::Context;
use graticule_controller_core::is_reproducible;
use graticule_node_api::Node;
use serde::{Deserialize, Serialize};

use super::documents::FLEET;
use super::program::Program;
use super::settings::Settings;
use super::store::{Files, Store, files};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The uids of the claims of the data volumes.
    pub(super) claims: BTreeSet<String>,
    /// `fleet.toml` and the plans, by their paths.
    pub(super) documents: Files,
    /// A region or node outside this release, which may have a copy of the history.
    pub(super) other_member: Option<String>,
    /// A document that neither `documents` nor the controller would bring back.
    pub(super) irreplaceable: Option<String>,
    /// Whether the record's Secret has the annotation [`ACCEPT_LOSS`].
    #[serde(skip)]
    pub(super) is_loss_accepted: bool,
}

/// The part of `graticule status --json` that lists the members.
#[derive(Deserialize)]
struct Status {
    nodes: Vec<Node>,
}

impl Record {
    /// Describes the history that has been exported to `directory`.
    pub(super) fn new(
        settings: &Settings,
        program: &Program,
        directory: &str,
        status: &str,
        claims: BTreeSet<String>,
    ) -> anyhow::Result<Self> {
        let read = |path: &str| program.read(&format!("{directory}/{path}"));
        let Status { nodes } = serde_json::from_str(status).context("unexpected status")?;
        let fleet: toml::Table = read(FLEET)?.parse().context(FLEET)?;
        let regions =
            fleet.get("regions").and_then(toml::Value::as_table).into_iter().flat_map(toml::Table::keys);
        let other_regions = regions.filter(|region| **region != settings.cluster.region).cloned();
        let other_nodes =
            nodes.iter().map(|node| node.name.to_string()).filter(|node| !settings.cluster.has_pod(node));
        let mut record =
            Self { claims, other_member: other_regions.chain(other_nodes).next(), ..Self::default() };

        let mut bytes = 0;
        for path in [FLEET.to_owned()].into_iter().chain(program.documents(directory, "plans")?) {
            let text = read(&path)?;
            bytes += text.len();
            if bytes > DOCUMENTS_BYTES_MAX {
                record.irreplaceable = Some(path);
                return Ok(record);
            }
            record.documents.insert(path, text);
        }
        record.irreplaceable = program.documents(directory, "tenants")?.into_iter().find(|path| {
            let document = read(path).ok().and_then(|text| toml::from_str(&text).ok());
            document.is_none_or(|document| !is_reproducible(&settings.controller_name, &document))
        });
        Ok(record)
    }

    /// Returns `None` if no Job of this or a later release has seen a history.
    pub(super) async fn read(settings: &Settings, store: &Store) -> anyhow::Result<Option<Self>> {
        let secret = store.secret(&settings.record_secret()).await?;
        let record = secret.text(FILE).map(serde_json::from_str::<Self>).transpose();
        let record = record.with_context(|| format!("the Secret {} is invalid; delete it", secret.name()))?;
        let is_loss_accepted = secret.annotation(ACCEPT_LOSS) == Some("true");
        Ok(record.map(|record| Self { is_loss_accepted, ..record }))
    }

    pub(super) async fn save(&self, settings: &Settings, store: &Store) -> anyhow::Result<()> {
        let mut secret = store.secret(&settings.record_secret()).await?;
        // There is a history again, and the consent to one loss does not cover the next.
        store.remove_annotation(&mut secret, ACCEPT_LOSS).await?;
        store.save(&mut secret, files([(FILE, &serde_json::to_string(self)?)])).await?;
        // Pods that find this file no longer start with the tenants that the history has imported.
        let mut keys = store.secret(&settings.keys_secret()).await?;
        store.save(&mut keys, files([("history", "begun")])).await
    }
}

/// The annotation with which an operator lets the setup Job begin a history that lacks a part of the recorded one.
pub(super) const ACCEPT_LOSS: &str = "graticule.example/accept-loss";
const FILE: &str = "record";
/// A Secret holds 1 MiB, and JSON escapes some characters.
const DOCUMENTS_BYTES_MAX: usize = 400 << 10;
