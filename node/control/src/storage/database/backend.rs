//! The file below redb.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use redb::{BackendError, StorageBackend};

use graticule_node_runtime::world::DiskFile;

/// A file whose changes stay in memory until [`Backend::apply`]: redb repairs a file while it opens it,
/// but a file that the store refuses must not change.
#[derive(Debug, Clone)]
pub(super) struct Backend {
    file: Arc<dyn DiskFile>,
    /// `None` once changes go to the file.
    pending: Arc<Mutex<Option<Vec<Change>>>>,
}

#[derive(Debug)]
enum Change {
    Write { position: u64, bytes: Vec<u8> },
    Length(u64),
    Sync,
}

impl Backend {
    pub(super) fn new(file: Box<dyn DiskFile>) -> Self {
        Self { file: file.into(), pending: Arc::new(Mutex::new(Some(Vec::new()))) }
    }

    /// Makes all changes to the file, in order. Later ones are made immediately.
    pub(super) fn apply(&self) -> io::Result<()> {
        let mut pending = self.pending();
        pending.iter().flatten().try_for_each(|change| change.apply(&*self.file))?;
        *pending = None;
        Ok(())
    }

    /// Returns the length of the file with the pending changes.
    pub(super) fn length(&self) -> io::Result<u64> {
        let set = self.pending().iter().flatten().rev().find_map(Change::length);
        set.map_or_else(|| self.file.length(), Ok)
    }

    /// Returns the contents of the file with the pending changes.
    pub(super) fn contents(&self) -> io::Result<Vec<u8>> {
        let mut contents = vec![0; self.length()? as usize];
        self.read_exact_at(&mut contents, 0)?;
        Ok(contents)
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let length = self.length()?;
        let pending = self.pending();
        let Some(changes) = &*pending else { return self.file.read_exact_at(buffer, position) };
        if position.saturating_add(buffer.len() as u64) > length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // The part of the file that no change has cut off.
        let valid_length = changes.iter().filter_map(Change::length).fold(self.file.length()?, u64::min);
        let (stored, rest) = buffer.split_at_mut(index_of(valid_length, position, buffer.len()));
        self.file.read_exact_at(stored, position)?;
        rest.fill(0);
        for change in changes {
            change.overlay(buffer, position);
        }
        Ok(())
    }

    fn change(&self, change: Change) -> Result<(), BackendError> {
        match &mut *self.pending() {
            Some(changes) => changes.push(change),
            None => change.apply(&*self.file)?,
        }
        Ok(())
    }

    fn pending(&self) -> MutexGuard<'_, Option<Vec<Change>>> {
        self.pending.lock()
    }
}

impl Change {
    fn length(&self) -> Option<u64> {
        if let Self::Length(length) = self { Some(*length) } else { None }
    }

    fn apply(&self, file: &dyn DiskFile) -> io::Result<()> {
        match self {
            Self::Write { position, bytes } => file.write_all_at(bytes, *position),
            Self::Length(length) => file.set_length(*length),
            Self::Sync => file.sync(),
        }
    }

    /// Applies the change to a part of the file's contents that begins at `start`.
    fn overlay(&self, part: &mut [u8], start: u64) {
        let length = part.len();
        match self {
            Self::Write { position, bytes } => {
                let part = &mut part[index_of(*position, start, length)..];
                let bytes = &bytes[index_of(start, *position, bytes.len())..];
                let common = part.len().min(bytes.len());
                part[..common].copy_from_slice(&bytes[..common]);
            }
            Self::Length(end) => part[index_of(*end, start, length)..].fill(0),
            Self::Sync => {}
        }
    }
}

/// Returns the index of a position in `length` bytes that begin at `start`, or the closest index.
fn index_of(position: u64, start: u64, length: usize) -> usize {
    position.saturating_sub(start).min(length as u64) as usize
}

/// The contents of a file, for a [`Backend`] whose changes are never applied.
#[derive(Debug)]
pub(super) struct FileCopy(pub(super) Vec<u8>);

impl DiskFile for FileCopy {
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let rest = &self.0[index_of(position, 0, self.0.len())..];
        buffer.copy_from_slice(rest.get(..buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.length()?)
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.read_exact_at(buffer, position)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.change(Change::Length(length))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.change(Change::Sync)
    }

    fn write(&self, position: u64, bytes: &[u8]) -> Result<(), BackendError> {
        self.change(Change::Write { position, bytes: bytes.to_vec() })
    }
}
