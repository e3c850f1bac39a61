//! Loads the configured geo databases into a locator, and reloads them when they change.

use std::io;
use std::path::Path;
use std::sync::Arc;

use graticule_geo::{Database, Location, Locator};
use graticule_node_config::config::GeoConfig;
use graticule_node_runtime::world::World;
use graticule_node_state::{ReloadRefusal, Reloadable};

use super::{DropQueue, FileWatcher, LogDedup, ReadReason, Updates};

/// Reloads the geo databases.
pub(in crate::node) struct DatabaseFiles {
    world: World,
    config: GeoConfig,
    watcher: FileWatcher,
    log_dedup: LogDedup,
    drop_queue: DropQueue,
    /// Identifies the contents that were read last; `None` before the first poll that reads them.
    contents: Option<Contents>,
}

/// The digest of each database, or why it could not be read.
type Contents = Vec<Result<[u8; 32], io::ErrorKind>>;

impl DatabaseFiles {
    /// Creates a reloader for the databases that `locator` was built from. `watcher` must have been
    /// created before they were read.
    pub(in crate::node) fn new(
        world: &World,
        config: GeoConfig,
        watcher: FileWatcher,
        locator: Arc<Locator>,
    ) -> Self {
        let world = world.clone();
        let log_dedup = LogDedup::default();
        let mut drop_queue = DropQueue::default();
        drop_queue.push(locator);
        Self { world, config, watcher, log_dedup, drop_queue, contents: None }
    }

    /// Starts to watch the databases of `config`.
    pub(in crate::node) fn watcher(config: &GeoConfig, world: &World) -> FileWatcher {
        FileWatcher::files(&world.disk, config.databases.clone()).recheck_every(POLLS_BETWEEN_READS)
    }

    /// Reads the databases if they are due, and adds a new locator to `updates` if their contents have
    /// changed.
    pub(in crate::node) fn poll(&mut self, is_requested: bool, updates: &mut Updates) {
        self.drop_queue.drop_unused();
        let Some(reason) = self.watcher.poll(is_requested) else { return };
        let contents: Contents = self.config.databases.iter().map(|path| self.digest(path)).collect();
        let is_known = match self.contents.take() {
            Some(known) => known == contents,
            // Without a change since the start, the contents are those of the current locator.
            None => reason == ReadReason::Recheck,
        };
        let loaded = (!is_known).then(|| load(&self.world, &self.config));
        if !self.watcher.finish_read() && !is_requested {
            return;
        }
        if contents.iter().any(Result::is_err) {
            self.watcher.retry_soon();
        }
        self.contents = Some(contents);
        if let Some(loaded) = loaded {
            self.report(loaded, updates);
        }
        self.log_dedup.finish_pass();
    }

    /// Adds a new locator to `updates`, or the reason why there is none.
    fn report(&mut self, loaded: Result<Locator, String>, updates: &mut Updates) {
        match loaded.map(Arc::new) {
            Ok(locator) => {
                self.drop_queue.push(locator.clone());
                updates.locator = Some(locator);
                updates.results.push((Reloadable::Geo, None));
            }
            Err(error) => {
                if self.log_dedup.is_new(&error) {
                    tracing::error!(%error, "cannot reload geo databases; keeping the previous ones");
                }
                updates.results.push((Reloadable::Geo, Some(ReloadRefusal::of([error]))));
            }
        }
    }

    fn digest(&self, path: &Path) -> Result<[u8; 32], io::ErrorKind> {
        self.world.disk.digest(path, Database::BYTES_MAX).map_err(|error| error.kind())
    }
}

/// Loads all databases. An error names the unusable one.
pub(in crate::node) fn load(world: &World, config: &GeoConfig) -> Result<Locator, String> {
    let mut builder = Locator::builder();
    for (prefix, location) in &config.overrides {
        builder = builder.with_override(*prefix, location.map_or(Location::Unknown, Location::in_country));
    }
    for path in &config.databases {
        let name = path.display().to_string();
        let bytes = world.disk.read(path, Database::BYTES_MAX).map_err(|error| {
            format!(
                "{name}: cannot read this geo database: {error}; install it or remove it from `geo.databases`"
            )
        })?;
        builder = builder.database(name, bytes);
    }
    let builder = if config.embedded { builder } else { builder.without_embedded() };
    builder.build().map_err(|error| error.to_string())
}

/// One day at one poll a second. Reading a gigabyte takes a second, so databases without a detected
/// change are rarely read.
const POLLS_BETWEEN_READS: u32 = 24 * 60 * 60;

#[cfg(test)]
mod tests;
