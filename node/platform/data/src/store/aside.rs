//! Moves data out of a store's way: damaged files to `STORE.damaged`, and whole stores into numbered directories.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Store;
use super::health::StoreFault;

/// Why a store that is still readable cannot be continued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retirement {
    Foreign,
    Damaged,
}

impl Retirement {
    fn prefix(self) -> &'static str {
        match self {
            Self::Foreign => "other-node-",
            Self::Damaged => "damaged-",
        }
    }
}

impl Store {
    /// Returns the file or folder to which damaged files go.
    pub fn damaged_path(&self) -> PathBuf {
        self.path("").with_added_extension("damaged")
    }

    /// Keeps a copy of a damaged file whose readable part stays in use.
    pub fn copy_aside(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        self.preserve(name, &"invalid contents", |aside| self.replace_at(&aside, contents)).map(drop)
    }

    /// Moves the whole store into a directory such as `other-node-1`, which commands accept as a data directory.
    pub fn retire(&self, retirement: Retirement, cause: &dyn Display) -> io::Result<()> {
        let prefix = retirement.prefix();
        for number in 1..=RETIRED_MAX {
            let copy = self.in_directory(&format!("{prefix}{number}"));
            if !copy.exists("")? {
                self.watch(|| {
                    self.disk().create_directory(&copy.0.root)?;
                    self.disk().rename(&self.path(""), &copy.path(""))
                })?;
                let description = self.0.kind.row().description;
                tracing::error!(path = %copy.path("").display(), %cause, "put {description} aside; beginning anew");
                self.0.volume.has_news.store(true, Ordering::Relaxed);
                return self.review();
            }
        }
        Err(io::Error::other(format!("{cause}; remove the directories {prefix}*")))
    }

    /// Returns the copies that [`retire`](Self::retire) has made.
    pub fn retired(&self) -> io::Result<Vec<Self>> {
        Ok([self.retired_as(Retirement::Damaged)?, self.retired_as(Retirement::Foreign)?].concat())
    }

    /// Finds out what is aside, and which protected files are gone or readable again.
    pub(crate) fn review(&self) -> io::Result<()> {
        for name in self.protected_names() {
            let is_readable =
                || self.watch(|| self.disk().digest(&self.path(&name), u32::MAX as usize)).is_ok();
            if !self.exists(&name)? || self.awaits_retry(&name) && is_readable() {
                self.state().protected.remove(&name);
            }
        }
        let first =
            |retirement| io::Result::Ok(self.retired_as(retirement)?.first().map(|copy| copy.path("")));
        let damaged = if self.damaged_files()?.is_empty() {
            first(Retirement::Damaged)?
        } else {
            Some(self.damaged_path())
        };
        let aside = damaged.map(StoreFault::Damaged).or(first(Retirement::Foreign)?.map(StoreFault::Foreign));
        self.state().aside = aside;
        Ok(())
    }

    pub(crate) fn has_unreadable_files(&self) -> bool {
        let state = self.state();
        state.aside.is_some() || !state.protected.is_empty()
    }

    pub(super) fn put_aside(&self, name: &str, cause: &dyn Display) -> io::Result<()> {
        if !self.preserve(name, cause, |aside| self.disk().rename(&self.path(name), &aside))? {
            self.remove(name)?;
        }
        Ok(())
    }

    pub(super) fn awaits_retry(&self, name: &str) -> bool {
        self.0.kind.is_loaded_on_demand()
            && matches!(self.state().protected.get(name), Some(StoreFault::Unreadable(_)))
    }

    pub(super) fn protected_names(&self) -> Vec<String> {
        self.state().protected.keys().cloned().collect()
    }

    /// Returns the name and the present path of each damaged file.
    pub(super) fn damaged_files(&self) -> io::Result<Vec<(String, PathBuf)>> {
        let aside = self.damaged_path();
        if self.is_folder() {
            return Ok(self
                .names_in(&aside)?
                .into_iter()
                .map(|name| (name.clone(), aside.join(name)))
                .collect());
        }
        Ok(Vec::from_iter(self.has(&aside)?.then_some((String::new(), aside))))
    }

    /// Has `write` put a damaged file in the place of any earlier one of its name. Returns whether there was room.
    fn preserve(
        &self,
        name: &str,
        cause: &dyn Display,
        write: impl FnOnce(PathBuf) -> io::Result<()>,
    ) -> io::Result<bool> {
        let aside = self.damaged_path();
        let written = self.watch(|| {
            if !self.is_folder() {
                return write(aside.clone());
            }
            if self.damaged_files()?.len() >= DAMAGED_FILES_MAX {
                return Err(ErrorKind::StorageFull.into());
            }
            self.disk().create_directory(&aside)?;
            write(aside.join(name.replace('/', "-")))
        });
        let is_kept = match written {
            Ok(()) => true,
            Err(error)
                if self.is_folder()
                    && matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::CrossesDevices) =>
            {
                false
            }
            Err(error) => return Err(error),
        };
        let description = self.0.kind.row().description;
        let action = if is_kept { "putting it aside" } else { "deleting it" };
        tracing::error!(path = %self.path(name).display(), %cause, "cannot read {description}: a file is damaged; {action}");
        self.state().aside = Some(StoreFault::Damaged(aside));
        self.0.volume.has_news.store(true, Ordering::Relaxed);
        Ok(is_kept)
    }

    fn retired_as(&self, retirement: Retirement) -> io::Result<Vec<Self>> {
        let mut copies = Vec::new();
        for name in self.names_in(&self.0.root)?.iter().filter(|name| name.starts_with(retirement.prefix())) {
            let copy = self.in_directory(name);
            if copy.exists("")? {
                copies.push(copy);
            }
        }
        Ok(copies)
    }

    fn in_directory(&self, name: &str) -> Self {
        Self::new(Arc::clone(&self.0.volume), self.0.root.join(name), self.0.kind)
    }
}

/// The most damaged files that are kept of one folder.
const DAMAGED_FILES_MAX: usize = 16;
/// The most retired copies of one store, for each reason.
const RETIRED_MAX: usize = 100;
