//! Saves the books of outboxes in files that are replaced as a whole, so that nothing stays of an erased tenant.

use graticule_node_data::Store;
use std::io;

use serde::{Deserialize, Serialize};

use crate::fact::Owner;
use crate::outbox::Book;

/// The directory `webhooks` of a node's data, with files named `DESTINATION.PART`. All calls block.
#[derive(Debug, Clone)]
pub(super) struct Files(pub(super) Store);

#[derive(Serialize, Deserialize)]
struct Part<T> {
    format: u32,
    books: T,
}

impl Files {
    /// Returns the books of each destination. Deletes the files of other destinations.
    pub(super) fn load(&self, destinations: &[&str]) -> io::Result<Vec<Vec<(Owner, Book)>>> {
        let mut books: Vec<_> = destinations.iter().map(|_| Vec::new()).collect();
        for name in self.0.list("")? {
            let loaded = self.0.load(&name, BYTES_MAX, |bytes| {
                Ok(serde_json::from_slice::<Part<Vec<(Owner, Book)>>>(&bytes)?)
            })?;
            let Some(part) = loaded.current() else { continue };
            let parts = name.split_once('.').filter(|(_, part)| part.parse::<u8>().is_ok());
            match parts.and_then(|(name, _)| destinations.iter().position(|known| *known == name)) {
                Some(at) => books[at].extend(part.books),
                None => _ = self.0.remove(&name)?,
            }
        }
        Ok(books)
    }

    pub(super) fn save(&self, destination: &str, part: u8, books: &[(&Owner, &Book)]) -> io::Result<()> {
        let contents = serde_json::to_vec(&Part { format: FORMAT, books })?;
        self.0.replace(&format!("{destination}.{part}"), &contents)
    }
}

const FORMAT: u32 = 1;
const BYTES_MAX: usize = 256 << 20;
