//! Begins the history of the first cluster, and publishes what the values change later.

use std::net::SocketAddr;

use anyhow::{Context, bail};
use graticule_node_api::history::History;
use toml::Table;

use super::documents::{self, FLEET};
use super::invitation;
use super::keys::{ADMIN_CERTIFICATE, OPERATOR, SIGNING_KEY};
use super::obstacle::check_replaceable;
use super::port_forward::PortForward;
use super::program::Program;
use super::record::Record;
use super::sealing::ROOT_KEY;
use super::settings::{InvalidSettings, Settings};
use super::store::Store;

/// The admin APIs of this cluster's nodes.
pub(super) struct Fleet<'a> {
    settings: &'a Settings,
    store: &'a Store,
    program: &'a Program,
    token: String,
}

pub(super) async fn reconcile(settings: &Settings, store: &Store, program: &Program) -> anyhow::Result<()> {
    let pods = settings.cluster.pods();
    let Some(first) = pods.first() else { return Ok(()) };
    let fleet = Fleet::new(settings, store, program).await?;
    let pod = if let Some(found) = fleet.find_history(&pods).await? {
        found
    } else if settings.await_restore {
        bail!("waiting for `graticule snapshot restore`, as controller.awaitRestore says");
    } else {
        let record = Record::read(settings, store).await?;
        if let Some(record) = &record {
            check_replaceable(settings, record)?;
        }
        // `history init` refuses while an archive has snapshots, so the Job then waits for a restore too.
        fleet.begin(first, record.as_ref()).await?;
        first.as_str()
    };
    fleet.update(pod).await?;
    fleet.record(pod).await
}

impl<'a> Fleet<'a> {
    pub(super) async fn new(
        settings: &'a Settings,
        store: &'a Store,
        program: &'a Program,
    ) -> anyhow::Result<Self> {
        let tls = store.secret(&settings.admin_tls_secret()).await?;
        program.write(ADMIN_CERTIFICATE, tls.required(ADMIN_CERTIFICATE)?)?;
        let tokens = store.secret(&settings.tokens_secret()).await?;
        Ok(Self { settings, store, program, token: tokens.required(OPERATOR)?.trim().to_owned() })
    }

    /// Returns a pod that has the history. `None` means that every pod has answered that it has none.
    async fn find_history<'p>(&self, pods: &'p [String]) -> anyhow::Result<Option<&'p str>> {
        let mut without_history = Ok(None);
        for pod in pods {
            match self.history(pod).await {
                Ok(history) if history.index == 0 => {}
                Ok(_) => return Ok(Some(pod.as_str())),
                Err(error) => without_history = Err(error.context(format!("waiting for {pod}"))),
            }
        }
        without_history
    }

    pub(super) async fn history(&self, pod: &str) -> anyhow::Result<History> {
        let shown = self.call(pod, &["history", "show", "--json"]).await?;
        serde_json::from_str(&shown).context("unexpected state of the history")
    }

    /// Begins the history with the documents that the nodes use, which may be those of an installation without the
    /// controller. In place of a lost one, it gets the recorded documents, and none of the tenants that were imported.
    pub(super) async fn begin(&self, pod: &str, record: Option<&Record>) -> anyhow::Result<()> {
        self.program.create_directory("first/tenants")?;
        for (directory, name) in &self.settings.config_maps {
            if record.is_none() || directory != "tenants" {
                for (file, text) in self.store.config_map(name).await? {
                    self.program.write(&format!("first/{directory}/{file}"), &text)?;
                }
            }
        }
        for (path, text) in record.iter().flat_map(|record| &record.documents) {
            self.program.write(&format!("first/{path}"), text)?;
        }
        self.edit("first").await?;
        self.sign(pod, "beginning the history", &["history", "init", "first", "--note", NOTE]).await?;
        tracing::info!("began the history");
        Ok(())
    }

    /// Saves what a repair needs to know about the history after it is lost.
    pub(super) async fn record(&self, pod: &str) -> anyhow::Result<()> {
        self.call(pod, &["history", "export", "recorded"]).await?;
        let status = self.call(pod, &["status", "--json"]).await?;
        let claims = self.store.claims(&self.settings.cluster).await?.into_values().collect();
        let record = Record::new(self.settings, self.program, "recorded", &status, claims)?;
        record.save(self.settings, self.store).await
    }

    async fn update(&self, pod: &str) -> anyhow::Result<()> {
        self.call(pod, &["history", "export", "published"]).await?;
        let changed = self.edit("published").await?;
        if changed.is_empty() {
            return Ok(());
        }
        let names = changed.join(", ").replace("published/", "");
        let mut command = vec!["apply", "--note", NOTE];
        command.extend(changed.iter().map(String::as_str));
        self.sign(pod, &format!("changing {names}"), &command).await?;
        tracing::info!(documents = names, "published");
        Ok(())
    }

    /// Applies the values to the documents in a directory. Returns the paths of those that have changed.
    async fn edit(&self, directory: &str) -> anyhow::Result<Vec<String>> {
        let Self { settings, store, program, .. } = *self;
        let fleet_path = format!("{directory}/{FLEET}");
        let mut fleet: Table = program.read(&fleet_path)?.parse().context(FLEET)?;
        let keys = store.secret(&settings.keys_secret()).await?;
        let key = program.public_key(keys.required(SIGNING_KEY)?).await?;
        documents::add_cluster(&mut fleet, settings, &settings.cluster, Some(key));
        for invited in &settings.invited {
            let has_signer = documents::signer(&fleet, invited).is_some();
            let key = invitation::create(settings, store, program, invited, has_signer).await?;
            documents::add_cluster(&mut fleet, settings, invited, key);
        }
        documents::merge(&mut fleet, settings.fleet.clone());
        // Nodes that start with files refuse another text with the same version.
        let version = fleet.get("version").and_then(toml::Value::as_integer).unwrap_or_default();
        fleet.insert("version".to_owned(), version.saturating_add(1).into());

        let plans =
            settings.plans.iter().map(|(name, plan)| (format!("{directory}/plans/{name}.toml"), plan));
        let mut changed = Vec::new();
        for (path, wanted) in plans.chain([(fleet_path, &fleet)]) {
            if !(program.exists(&path) && documents::is_same(&program.read(&path)?, wanted)) {
                program.write(&path, &toml::to_string(wanted)?)?;
                changed.push(path);
            }
        }
        if !changed.is_empty() {
            let invalid = |error| {
                InvalidSettings(format!("the values of `controller` give invalid documents: {error}"))
            };
            program.run(&["check", directory]).await.map_err(invalid)?;
        }
        Ok(changed)
    }

    /// Runs a command with the root key.
    pub(super) async fn sign(&self, pod: &str, purpose: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let authority = self.store.authority(&self.settings.authority_secret()).await?;
        let Some(key) = authority.text(ROOT_KEY) else {
            bail!(InvalidSettings(format!(
                "{purpose} needs the root key; put {ROOT_KEY} into the Secret {} until that is done",
                authority.name()
            )));
        };
        self.program.write(ROOT_KEY, key)?;
        self.call(pod, &[arguments, &["--key", ROOT_KEY]].concat()).await.map(drop)
    }

    async fn call(&self, pod: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let target = SocketAddr::new(self.store.pod_address(pod).await?, self.settings.admin_port);
        let forward = PortForward::open(target).await.context("cannot listen on loopback")?;
        let address = format!("https://{}", forward.address);
        let variables = [
            ("GRATICULE_ADMIN", address.as_str()),
            ("GRATICULE_ADMIN_CA", ADMIN_CERTIFICATE),
            ("GRATICULE_TOKEN", self.token.as_str()),
        ];
        self.program.run_with(arguments, &variables).await
    }
}

const NOTE: &str = "values of the Helm chart";
