//! The files of the call log. Every access passes here, so that the ledger has each file with its size.
//!
//! All tenants share one directory: a directory of its own would keep the id of a tenant after its erasure.

use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_calls_core::{FileName, FormatError, Ledger};
use graticule_node_runtime::world::{Disk, DiskFile};

use crate::metrics::Counts;

#[derive(Debug)]
pub(crate) struct Directory {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// A file that has not been read since the start counts as one block.
    pub(crate) ledger: Ledger,
    /// The room for all files.
    pub(crate) bytes_max: u64,
    pub(crate) counts: Arc<Counts>,
}

/// What a file has turned out to contain.
pub(crate) enum Contents<T> {
    Read(T),
    /// There was no such file, or a damaged one, which is deleted now.
    Missing,
    /// A later release has written it, so it must not be changed.
    Later,
}

impl Directory {
    pub(crate) fn new(disk: Arc<dyn Disk>, path: PathBuf, bytes_max: u64) -> Self {
        Self { disk, path, ledger: Ledger::default(), bytes_max, counts: Arc::default() }
    }

    /// Finds the files, and deletes what a crash has left of [`replace`](Self::replace).
    pub(crate) fn scan(&mut self) -> io::Result<()> {
        self.disk.create_directory(&self.path)?;
        for path in self.disk.list(&self.path)? {
            let text = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            match FileName::parse(text) {
                Some(name) => self.ledger.set(&name, 0),
                None if text.starts_with(".tmp") => self.disk.remove(&path)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Returns the length at which a segment ends, and with it the most that one eviction deletes.
    #[inline]
    pub(crate) fn segment_bytes_max(&self) -> u64 {
        (self.bytes_max / SEGMENTS_MIN).min(SEGMENT_BYTES_MAX)
    }

    pub(crate) fn read<T>(
        &mut self,
        name: &FileName,
        decode: impl FnOnce(Vec<u8>) -> Result<T, FormatError>,
    ) -> io::Result<Contents<T>> {
        if self.ledger.length(name).is_none() {
            return Ok(Contents::Missing);
        }
        let decoded = match self.disk.read(&self.path_of(name), FILE_BYTES_MAX) {
            Ok(file) => {
                self.ledger.set(name, file.len() as u64);
                decode(file)
            }
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::FileTooLarge) => {
                Err(FormatError::Damaged)
            }
            Err(error) => return Err(error),
        };
        match decoded {
            Ok(contents) => Ok(Contents::Read(contents)),
            Err(FormatError::Later) => Ok(Contents::Later),
            Err(FormatError::Damaged) => {
                tracing::warn!(day = %name.day, part = ?name.part, "discarding a damaged file of the call log");
                self.remove(name).map(|()| Contents::Missing)
            }
        }
    }

    /// Opens a file for reading parts of it, or for cutting it. This costs a sync of the directory.
    pub(crate) fn open(&self, name: &FileName) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(&self.path_of(name))
    }

    /// After a failure, the file may have a part of the bytes.
    pub(crate) fn append(&mut self, name: &FileName, bytes: &[u8]) -> io::Result<()> {
        self.ledger.set(name, self.ledger.length(name).unwrap_or(0) + bytes.len() as u64);
        let written = self.disk.append(&self.path_of(name)).and_then(|mut file| file.write_all(bytes));
        self.note(written)
    }

    pub(crate) fn cut(&mut self, name: &FileName, length: u64) -> io::Result<()> {
        self.open(name)?.set_length(length)?;
        self.ledger.set(name, length);
        Ok(())
    }

    pub(crate) fn replace(&mut self, name: &FileName, contents: &[u8]) -> io::Result<()> {
        let replaced = self.disk.replace(&self.path_of(name), contents);
        // The file may exist even if this has failed.
        if replaced.is_ok() || self.ledger.length(name).is_none() {
            self.ledger.set(name, contents.len() as u64);
        }
        self.note(replaced)
    }

    pub(crate) fn remove(&mut self, name: &FileName) -> io::Result<()> {
        if self.ledger.length(name).is_some() {
            match self.disk.remove(&self.path_of(name)) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => self.ledger.remove(name),
            }
        }
        Ok(())
    }

    /// Reports the first of consecutive failures.
    pub(crate) fn report(&self, error: &io::Error) {
        if !self.counts.is_failing.swap(true, Ordering::Relaxed) {
            tracing::error!(%error, directory = %self.path.display(), "cannot update the call log; check the disk");
        }
    }

    fn note(&self, written: io::Result<()>) -> io::Result<()> {
        match &written {
            Ok(()) => self.counts.is_failing.store(false, Ordering::Relaxed),
            Err(error) => self.report(error),
        }
        written
    }

    fn path_of(&self, name: &FileName) -> PathBuf {
        self.path.join(name.to_string())
    }
}

pub(crate) const FILE_BYTES_MAX: usize = 32 << 20;
const SEGMENT_BYTES_MAX: u64 = 8 << 20;
/// The number of full segments that the room holds at least.
const SEGMENTS_MIN: u64 = 32;
