//! The files of the call log. Every access passes here, so that `DiskUsage` has each file with its size.
//!
//! All tenants share one directory: a directory of its own would keep the id of a tenant after its erasure.

use std::io;
use std::sync::Arc;

use graticule_node_api::GapCause;
use graticule_node_calls_core::{DiskUsage, FileName, FormatError, Owner, Part};
use graticule_node_control::disks::{Figures, Span};
use graticule_node_data::{Invalid, Loaded, Store};
use graticule_node_runtime::world::DiskFile;

use crate::archive::{Unarchived, span_of_day};
use crate::metrics::Counts;

#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) files: Store,
    /// A file that has not been read since the start counts as one block.
    pub(crate) disk_usage: DiskUsage,
    /// The room for all files.
    pub(crate) bytes_max: u64,
    pub(crate) counts: Arc<Counts>,
    /// `None` without an archive.
    pub(crate) unarchived: Option<Unarchived>,
    /// What the current job has deleted before its time.
    pub(crate) losses: Vec<(Figures, GapCause, Owner, Span)>,
}

impl Directory {
    pub(crate) fn new(files: Store, bytes_max: u64) -> Self {
        Self {
            files,
            disk_usage: DiskUsage::default(),
            bytes_max,
            counts: Arc::default(),
            unarchived: None,
            losses: Vec::new(),
        }
    }

    /// Finds the files.
    pub(crate) fn scan(&mut self) -> io::Result<()> {
        for name in self.files.list("")?.iter().filter_map(|name| FileName::parse(name)) {
            self.disk_usage.set(&name, 0);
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
    ) -> io::Result<Loaded<T>> {
        if self.disk_usage.length(name).is_none() {
            return Ok(Loaded::Absent);
        }
        let loaded = self.files.load(&name.to_string(), FILE_BYTES_MAX, |file| {
            self.disk_usage.set(name, file.len() as u64);
            decode(file).map_err(|error| match error {
                FormatError::Later => Invalid::Newer,
                FormatError::Damaged => Invalid::Damaged,
            })
        })?;
        if matches!(loaded, Loaded::Discarded) && !matches!(name.part, Part::Index(_)) {
            self.note_loss(name, GapCause::LostDisk, None);
        }
        if matches!(loaded, Loaded::Absent | Loaded::Discarded) {
            self.disk_usage.remove(name);
        }
        Ok(loaded)
    }

    /// Opens a file for reading parts of it, or for cutting it. This costs a sync of the directory.
    pub(crate) fn open(&self, name: &FileName) -> io::Result<Box<dyn DiskFile>> {
        self.files.open(&name.to_string())
    }

    /// After a failure, the file may have a part of the bytes.
    pub(crate) fn append(&mut self, name: &FileName, bytes: &[u8]) -> io::Result<()> {
        self.disk_usage.set(name, self.disk_usage.length(name).unwrap_or(0) + bytes.len() as u64);
        let written = self.files.append(&name.to_string(), bytes);
        self.note(written)
    }

    pub(crate) fn cut(&mut self, name: &FileName, length: u64) -> io::Result<()> {
        self.open(name)?.set_length(length)?;
        self.disk_usage.set(name, length);
        Ok(())
    }

    pub(crate) fn replace(&mut self, name: &FileName, contents: &[u8]) -> io::Result<()> {
        let replaced = self.files.replace(&name.to_string(), contents);
        // The file may exist even if this has failed.
        if replaced.is_ok() || self.disk_usage.length(name).is_none() {
            self.disk_usage.set(name, contents.len() as u64);
        }
        self.note(replaced)
    }

    pub(crate) fn remove(&mut self, name: &FileName) -> io::Result<()> {
        if self.disk_usage.length(name).is_some() {
            self.files.remove(&name.to_string())?;
            self.disk_usage.remove(name);
        }
        Ok(())
    }

    /// Notes that a file is deleted before its time. `last_us` is the time of its last call, if that is known.
    pub(crate) fn note_loss(&mut self, name: &FileName, cause: GapCause, last_us: Option<u64>) {
        let figures = if name.part == Part::Totals { Figures::DailyTotals } else { Figures::Calls };
        let day = span_of_day(name.day);
        let span = Span { until_s: last_us.map_or(day.until_s, |last_us| last_us / 1_000_000), ..day };
        self.losses.push((figures, cause, name.owner.clone(), span));
    }

    pub(crate) fn report(&self, error: &io::Error) {
        self.files.report_failure(error);
    }

    fn note(&self, written: io::Result<()>) -> io::Result<()> {
        self.files.report(&written);
        written
    }
}

pub(crate) const FILE_BYTES_MAX: usize = 32 << 20;
const SEGMENT_BYTES_MAX: u64 = 8 << 20;
/// The number of full segments that the room holds at least.
const SEGMENTS_MIN: u64 = 32;
