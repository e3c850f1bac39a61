//! Reads the machine's name resolution files: `/etc/hosts` and `/etc/resolv.conf`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::hosts::Hosts;
use super::servers::Servers;
use crate::world::Disk;
use crate::world::disk::SystemDisk;

/// The paths of the files.
#[derive(Debug, Clone)]
pub(super) struct Files {
    pub(super) hosts: PathBuf,
    pub(super) resolv_conf: PathBuf,
}

/// The contents of the files when they were read: empty for a missing file, and `None` for an unreadable
/// one.
#[derive(PartialEq, Eq)]
pub(super) struct Contents {
    hosts: Option<Vec<u8>>,
    resolv_conf: Option<Vec<u8>>,
}

/// The sources that names are looked up in.
pub(super) struct Sources {
    contents: Contents,
    pub(super) hosts: Arc<Hosts>,
    /// The machine's DNS servers, or why there are none.
    pub(super) servers: Result<Arc<Servers>, String>,
}

impl Files {
    /// Reads the files. Blocks until the disk responds.
    pub(super) fn read(&self) -> Contents {
        let read = |path: &Path| match SystemDisk.read(path, FILE_BYTES_MAX) {
            Ok(contents) => Some(contents),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(Vec::new()),
            Err(error) => {
                tracing::debug!(path = %path.display(), %error, "cannot read a name resolution file");
                None
            }
        };
        Contents { hosts: read(&self.hosts), resolv_conf: read(&self.resolv_conf) }
    }
}

impl Sources {
    /// Parses `contents`. If the hosts file is unreadable, or `resolv.conf` has no servers, the hosts or
    /// servers of `before` stay in use. Takes long for a hosts file with very many lines.
    pub(super) fn new(contents: Contents, before: Option<&Self>) -> Self {
        let hosts = match (&contents.hosts, before) {
            (Some(text), _) => Arc::new(Hosts::parse(text)),
            (None, Some(before)) => Arc::clone(&before.hosts),
            (None, None) => Arc::default(),
        };
        let read = Servers::of_machine(contents.resolv_conf.as_deref().unwrap_or_default());
        let servers = match (read, before) {
            (Ok(servers), _) => Ok(Arc::new(servers)),
            (Err(_), Some(Self { servers: Ok(servers), .. })) => Ok(Arc::clone(servers)),
            (Err(error), _) => Err(error.to_string()),
        };
        Self { contents, hosts, servers }
    }

    pub(super) fn has_contents(&self, contents: &Contents) -> bool {
        self.contents == *contents
    }
}

/// Some machines have large block lists in their hosts file.
const FILE_BYTES_MAX: usize = 32 * 1024 * 1024;
