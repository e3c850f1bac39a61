//! Reloads the configuration of a running node. Only a change of the log level takes effect.

use std::path::{Path, PathBuf};
use std::time::Duration;

use graticule_node_cli::output::Failure;
use graticule_node_cli::source;
use graticule_node_config::config::NodeConfig;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::world::World;
use graticule_node_state::{ReloadRefusal, Reloadable, Reloads};
use graticule_node_telemetry::LogControl;

/// The sources of a node's configuration.
#[derive(Debug)]
pub(super) struct Settings {
    world: World,
    file: PathBuf,
    /// Settings from the environment and flags, which override the file.
    overrides: Vec<(String, String)>,
    /// The stamp of the file when it was last read.
    stamp: Option<u64>,
}

/// The configuration of a running node, which is checked for changes.
#[derive(Debug)]
pub(super) struct ConfigWatcher {
    settings: Settings,
    running: NodeConfig,
    log: LogControl,
}

impl Settings {
    /// Creates the settings in `file`, without reading them.
    pub(super) fn new(world: World, file: PathBuf, overrides: Vec<(String, String)>) -> Self {
        Self { world, file, overrides, stamp: None }
    }

    /// Reads the configuration. Returns it if it is valid, and all errors and warnings.
    pub(super) fn read(&mut self) -> Result<(Option<NodeConfig>, Vec<Diagnostic>), Failure> {
        // Taken before the file is read, so that a concurrent change is detected later.
        self.stamp = self.stamp_now();
        let source = source(&self.file)?;
        let (config, diagnostics) = NodeConfig::parse(&source, &self.overrides);
        let directory = self.file.parent().unwrap_or(Path::new("."));
        Ok((config.map(|config| config.relative_to(directory)), diagnostics))
    }

    /// Returns the new configuration or its errors if the file has changed. Logs all errors and
    /// warnings.
    fn changed(&mut self) -> Option<Result<NodeConfig, Vec<String>>> {
        if self.stamp_now() == self.stamp {
            return None;
        }
        let (config, found) = match self.read() {
            Ok((config, diagnostics)) => (config, diagnostics.iter().map(ToString::to_string).collect()),
            Err(Failure::Failed(error)) => (None, vec![error]),
            Err(Failure::Found | Failure::Unenforced) => (None, Vec::new()),
        };
        for diagnostic in &found {
            tracing::error!(%diagnostic, "configuration");
        }
        if config.is_none() {
            tracing::error!("configuration not reloaded; the old one stays");
        }
        Some(config.ok_or(found))
    }

    fn stamp_now(&self) -> Option<u64> {
        // A pipe from another command can be read only once.
        self.file.is_file().then(|| self.world.disk.stamp(&self.file).ok()).flatten()
    }
}

impl ConfigWatcher {
    /// Watches the configuration of a node that runs with `running`, and logs through `log`.
    pub(super) fn new(settings: Settings, running: NodeConfig, log: LogControl) -> Self {
        Self { settings, running, log }
    }

    /// Waits until the next check is due.
    pub(super) async fn due(&self) {
        tokio::time::sleep(WATCH_INTERVAL).await;
    }

    /// Applies the log level if the file has changed, and records in `reloads` whether the file is
    /// valid.
    pub(super) fn reload_if_changed(&mut self, reloads: &Reloads) {
        let Some(changed) = self.settings.changed() else { return };
        let refusal = changed.as_ref().err().map(ReloadRefusal::of);
        reloads.record(Reloadable::Configuration, self.settings.world.clock.now(), refusal);
        let Ok(config) = changed else { return };
        self.running.log.level = config.log.level;
        match self.log.set_level(config.log.level) {
            Ok(()) => tracing::info!(level = ?config.log.level, "configuration reloaded"),
            Err(error) => tracing::error!(%error, "cannot change the log level"),
        }
        if self.running != config {
            tracing::warn!(
                "the configuration has changed in more than the log level; the rest needs a restart"
            );
        }
    }
}

const WATCH_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: &str = "name = \"n1\"\ndata = \"d\"\ndocuments = \".\"\n[mesh]\nlisten = \"127.0.0.1:7400\"\n\
         certificate = \"n\"\nkey = \"k\"\nauthorities = \"a\"\n";

    fn settings(directory: &Path, overrides: &[(&str, &str)]) -> Settings {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let overrides = overrides.iter().map(owned).collect();
        Settings::new(World::system(), directory.join("node.toml"), overrides)
    }

    #[test]
    fn change_is_detected_once_and_errors_are_returned() {
        let directory = tempfile::tempdir().unwrap();
        let write = |text: &str| std::fs::write(directory.path().join("node.toml"), text).unwrap();
        write(LEAST);
        let mut settings = settings(directory.path(), &[]);
        assert!(settings.read().unwrap().0.is_some());
        assert_eq!(settings.changed(), None);
        write(&format!("{LEAST}[log]\nlevel = \"debug\"\n"));
        let level = settings.changed().unwrap().unwrap().log.level;
        assert_eq!(level, graticule_node_config::config::LogLevel::Debug);
        assert_eq!(settings.changed(), None);
        write(&format!("{LEAST}[log]\nlevel = \"loud\"\n"));
        let found = settings.changed().unwrap().unwrap_err();
        assert!(found[0].contains("node.toml:10:"), "{found:?}");
        std::fs::remove_file(directory.path().join("node.toml")).unwrap();
        let found = settings.changed().unwrap().unwrap_err();
        assert!(found[0].contains("cannot read"), "{found:?}");
        write(LEAST);
        assert!(settings.changed().unwrap().is_ok(), "the file is valid again");
    }

    #[test]
    fn flags_override_file_after_reload() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("node.toml"), LEAST).unwrap();
        let mut settings = settings(directory.path(), &[("log.level", "error")]);
        let config = settings.changed().unwrap().unwrap();
        assert_eq!(config.log.level, graticule_node_config::config::LogLevel::Error);
        assert_eq!(config.documents, directory.path().join("."), "paths are relative to the file");
    }
}
