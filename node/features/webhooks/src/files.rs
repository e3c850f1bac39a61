//! Saves the books of outboxes in files that are replaced as a whole, so that nothing stays of an erased tenant.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_node_runtime::world::Disk;
use serde::{Deserialize, Serialize};

use crate::fact::Owner;
use crate::outbox::Book;

/// The directory `webhooks` of a node's data, with files named `DESTINATION.PART`. All calls block.
#[derive(Debug, Clone)]
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Part<T> {
    format: u32,
    books: T,
}

impl Files {
    pub(super) fn new(disk: Arc<dyn Disk>, data: &Path) -> Self {
        Self { disk, directory: data.join("webhooks") }
    }

    /// Returns the books of each destination. Deletes all other files, and those that are damaged.
    pub(super) fn load(&self, destinations: &[&str]) -> io::Result<Vec<Vec<(Owner, Book)>>> {
        let mut books: Vec<_> = destinations.iter().map(|_| Vec::new()).collect();
        let paths = match self.disk.list(&self.directory) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Vec::new()
            }
            listed => listed?,
        };
        for path in paths {
            let name = path.file_name().and_then(|name| name.to_str()?.split_once('.'));
            let name = name.filter(|(_, part)| part.parse::<u8>().is_ok());
            let Some(at) = name.and_then(|(name, _)| destinations.iter().position(|known| *known == name))
            else {
                self.disk.remove(&path)?;
                continue;
            };
            match serde_json::from_slice::<Part<Vec<(Owner, Book)>>>(&self.disk.read(&path, BYTES_MAX)?) {
                Ok(part) if part.format == FORMAT => books[at].extend(part.books),
                _ => {
                    tracing::error!(path = %path.display(), "cannot read saved events; raising those again that are still true");
                    self.disk.remove(&path)?;
                }
            }
        }
        Ok(books)
    }

    pub(super) fn save(&self, destination: &str, part: u8, books: &[(&Owner, &Book)]) -> io::Result<()> {
        self.disk.create_directory(&self.directory)?;
        let contents = serde_json::to_vec(&Part { format: FORMAT, books })?;
        self.disk.replace(&self.directory.join(format!("{destination}.{part}")), &contents)
    }
}

const FORMAT: u32 = 1;
const BYTES_MAX: usize = 256 << 20;
