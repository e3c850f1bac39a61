//! Saves in the data directory which incarnation (*life*) each tenant is in, and which versions of copied documents the node
//! has seen. Secret files are stored by tenant id, so it also withholds those that may belong to an earlier tenant with that
//! id.

use std::io;
use std::path::{Path, PathBuf};

use graticule_node_config::config::NodeConfig;
use graticule_node_data::{DataDirectory, Invalid, StateFile, StoreKind};
use graticule_node_policy::document::{Documents, Lives, LoadedDocuments, Publishing};
use graticule_node_policy::policy::{Life, Policy, Tenant, TenantId};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::world::World;

/// The lives that this node knows, and their file. New documents never wait until it is written.
pub(super) struct LivesFile {
    world: World,
    file: StateFile,
    publishing: Publishing,
    secrets: Option<PathBuf>,
    client_certificates: Option<PathBuf>,
    lives: Lives,
}

impl LivesFile {
    pub(super) fn open(world: &World, config: &NodeConfig, data: &DataDirectory) -> Self {
        let publishing = if config.history.is_some() { Publishing::History } else { Publishing::Directory };
        Self {
            secrets: config.backends.secrets.clone(),
            client_certificates: config.backends.client_certificates.clone(),
            ..Self::in_directory(world, data, publishing)
        }
    }

    /// Like [`open`](Self::open), for a node without secret files.
    pub(super) fn in_directory(world: &World, data: &DataDirectory, publishing: Publishing) -> Self {
        let file = data.state_file(StoreKind::Lives);
        let lives =
            file.load_or_default(Lives::BYTES_MAX, |text| Lives::decode(text).map_err(|_| Invalid::Damaged));
        Self { world: world.clone(), file, publishing, secrets: None, client_certificates: None, lives }
    }

    /// Returns the errors with which a node does not start, because copied files are older than those that were in force,
    /// or change what top-ups are worth.
    pub(super) fn obstacles(&self, documents: &Documents) -> Vec<Diagnostic> {
        match self.publishing {
            Publishing::Directory => obstacles(&self.world, &self.lives, documents),
            Publishing::History => Vec::new(),
        }
    }

    /// Gives the tenants of the next documents their lives, and restricts those whose copied files go back. Returns an
    /// error for each such document.
    pub(super) fn follow(&mut self, loaded: &mut LoadedDocuments) -> Vec<Diagnostic> {
        let now_s = self.world.clock.wall_s();
        let errors = match self.publishing {
            Publishing::Directory => self.lives.hold_back(loaded, now_s),
            Publishing::History => Vec::new(),
        };
        for tenant in self.lives.follow(&loaded.documents, self.publishing, now_s) {
            for directory in self.directories(&tenant).filter(|directory| self.exists(directory)) {
                let directory = directory.display();
                tracing::warn!(%tenant, %directory, "the secret files of a removed tenant remain; delete them unless it returns");
            }
        }
        self.settle_files();
        self.lives.assign(&mut loaded.policy);
        errors
    }

    /// Looks at the files that may be those of earlier tenants, and saves what has changed. Returns whether a tenant
    /// may use its files from the next [`follow`](Self::follow) on.
    pub(super) fn settle_files(&mut self) -> bool {
        let mut lives = std::mem::take(&mut self.lives);
        let mut roots = self.secrets.iter().chain(&self.client_certificates).peekable();
        // A volume that is not mounted yet says nothing about its files.
        let is_released = roots.peek().is_some()
            && roots.all(|root| self.exists(root))
            && lives.settle_files(|tenant, life| self.foreign_directory(tenant, life).is_none());
        self.lives = lives;
        if self.lives.take_unsaved() {
            self.file.set(self.lives.encode(self.publishing));
        }
        is_released
    }

    /// Returns each tenant whose files are not used because they may be those of its predecessor, with what to do.
    pub(super) fn withheld_files(&self, policy: &Policy) -> Vec<(String, String)> {
        let describe = |tenant: &Tenant| {
            let directory = self.foreign_directory(&tenant.id, Some(&tenant.life))?;
            let remedy = format!(
                "{} may be that of an earlier tenant; delete it, or write `{}` into its file `{CONFIRMATION}`",
                directory.display(),
                tenant.life
            );
            Some((tenant.id.to_string(), remedy))
        };
        policy
            .tenants
            .iter()
            .filter(|tenant| !tenant.owns_files())
            .filter_map(|tenant| describe(tenant))
            .collect()
    }

    /// Returns a directory of this id that is not confirmed for `life`.
    fn foreign_directory(&self, tenant: &TenantId, life: Option<&Life>) -> Option<PathBuf> {
        self.directories(tenant).find(|directory| {
            self.exists(directory) && life.is_none_or(|life| !self.confirms(directory, life))
        })
    }

    fn confirms(&self, directory: &Path, life: &Life) -> bool {
        let text = self.world.disk.read_text(&directory.join(CONFIRMATION), CONFIRMATION_BYTES_MAX);
        text.is_ok_and(|text| text.trim().parse().as_ref() == Ok(life))
    }

    fn directories(&self, tenant: &TenantId) -> impl Iterator<Item = PathBuf> {
        let secrets = self.secrets.iter().map(|secrets| secrets.join("tenants"));
        // Documents with these ids cannot name files.
        let has_files = !matches!(tenant.as_str(), "." | "..");
        secrets
            .chain(self.client_certificates.clone())
            .filter_map(move |parent| has_files.then(|| parent.join(tenant.as_str())))
    }

    fn exists(&self, path: &Path) -> bool {
        !self.world.disk.stamp(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }
}

/// Returns the errors that a node would find if it started with these copied files. Changes no file.
pub(super) fn rollback_faults(
    world: &World,
    config: &NodeConfig,
    loaded: &LoadedDocuments,
) -> Vec<Diagnostic> {
    if config.history.is_some() {
        return Vec::new();
    }
    let mut lives = saved_lives(world, config);
    let obstacles = obstacles(world, &lives, &loaded.documents);
    if obstacles.is_empty() { lives.hold_back(&mut loaded.clone(), world.clock.wall_s()) } else { obstacles }
}

/// Returns the errors of copied documents that prevent the start, without writing files.
pub(super) fn saved_obstacles(
    world: &World,
    config: &NodeConfig,
    loaded: &LoadedDocuments,
) -> Vec<Diagnostic> {
    obstacles(world, &saved_lives(world, config), &loaded.documents)
}

fn saved_lives(world: &World, config: &NodeConfig) -> Lives {
    let saved =
        world.disk.read(&config.data.join(StoreKind::Lives.path()), Lives::BYTES_MAX).unwrap_or_default();
    Lives::decode(&String::from_utf8_lossy(&saved)).unwrap_or_default()
}

fn obstacles(world: &World, lives: &Lives, documents: &Documents) -> Vec<Diagnostic> {
    [lives.obstacles(documents), lives.changed_top_ups(documents, world.clock.wall_s())].concat()
}

/// The file in a tenant's directory with which an operator says whose the others are.
const CONFIRMATION: &str = "life";
const CONFIRMATION_BYTES_MAX: usize = 1_024;
