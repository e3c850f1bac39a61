//! The files of one store: how they are read and written.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use graticule_node_atomics::Moment;
use graticule_node_runtime::task::{Background, Threads};
use graticule_node_runtime::world::{Clock, Disk, DiskFile};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::Notify;

use crate::erasure::Eraser;
use crate::format::{Invalid, Loaded};
use crate::kind::{Layout, StoreKind};

mod aside;
mod erasing;
mod health;
mod queue;

pub use aside::Retirement;
pub use health::StoreFault;
pub use queue::Change;

/// One file or folder of the data directory. Cheap to clone.
///
/// Names are relative to the folder; the name of a store's only file is empty. Calls that return an [`io::Result`] and
/// are not `async` block until the disk responds.
#[derive(derive_more::Debug, Clone)]
#[debug("Store({:?})", self.path(""))]
pub struct Store(Arc<Inner>);

struct Inner {
    volume: Arc<Volume>,
    kind: StoreKind,
    /// The data directory, or the directory of a retired copy.
    root: PathBuf,
    /// Never held while the disk is used.
    state: Mutex<State>,
    /// Held while queued changes are written, which keeps them in order.
    flushing: Mutex<()>,
    queued: Notify,
    thread: OnceLock<Background>,
}

/// What all stores of a directory share.
pub(crate) struct Volume {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) threads: Threads,
    /// Shared by all who may have a temporary file.
    pub(crate) replacing: RwLock<()>,
    /// Whether a file has turned out to be unreadable since this was last reset.
    pub(crate) has_news: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The files that must not be overwritten, each with the reason.
    protected: BTreeMap<String, StoreFault>,
    /// What was put aside.
    aside: Option<StoreFault>,
    /// The error of the last attempt to save.
    failure: Option<String>,
    /// When each operation in progress began.
    operations: Vec<Moment>,
    queue: BTreeMap<String, Arc<Change>>,
    eraser: Option<Eraser>,
}

impl Store {
    pub(crate) fn new(volume: Arc<Volume>, root: PathBuf, kind: StoreKind) -> Self {
        Self(Arc::new(Inner {
            volume,
            kind,
            root,
            state: Mutex::default(),
            flushing: Mutex::default(),
            queued: Notify::new(),
            thread: OnceLock::new(),
        }))
    }

    pub fn kind(&self) -> StoreKind {
        self.0.kind
    }

    pub fn path(&self, name: &str) -> PathBuf {
        let mut path = self.0.root.join(self.0.kind.path());
        path.extend((!name.is_empty()).then_some(name));
        path
    }

    /// Reads and decodes a file. Whatever is wrong with it is handled, logged and reported as a fault.
    pub fn load<T>(
        &self,
        name: &str,
        bytes_max: usize,
        decode: impl FnOnce(Vec<u8>) -> Result<T, Invalid>,
    ) -> io::Result<Loaded<T>> {
        let decoded = match self.read(name, bytes_max) {
            Ok(None) => Ok(Loaded::Absent),
            Ok(Some(bytes)) => {
                Invalid::check_format(&bytes).and_then(|()| decode(bytes)).map(Loaded::Current)
            }
            Err(error) if error.kind() == ErrorKind::FileTooLarge => Err(Invalid::Damaged),
            Err(error) => {
                self.protect(name, StoreFault::Unreadable(error.to_string()));
                return Err(error);
            }
        };
        let loaded = match decoded {
            Ok(loaded) => loaded,
            Err(Invalid::Newer) => {
                self.protect(name, StoreFault::Newer);
                return Ok(Loaded::Newer);
            }
            Err(invalid) => {
                let discarded = if invalid == Invalid::Foreign {
                    tracing::warn!(path = %self.path(name).display(), "deleting a file of another node, region or mesh");
                    self.remove(name).map(drop)
                } else {
                    self.put_aside(name, &"invalid contents")
                };
                discarded.inspect_err(|error| self.report_failure(error))?;
                Loaded::Discarded
            }
        };
        self.state().protected.remove(name);
        Ok(loaded)
    }

    /// Like [`load`](Self::load), for callers that go on without a file that they cannot use.
    pub fn load_usable<T>(
        &self,
        name: &str,
        bytes_max: usize,
        decode: impl FnOnce(Vec<u8>) -> Result<T, Invalid>,
    ) -> Option<T> {
        self.load(name, bytes_max, decode).map_or(None, Loaded::current)
    }

    /// Opens the store as a database, for which `open` gets the disk and the directory. If that finds damage, the file is
    /// put aside, and `open` is called again.
    pub fn open_database<T, E: From<io::Error> + fmt::Display>(
        &self,
        mut open: impl FnMut(&dyn Disk, &Path) -> Result<T, E>,
        is_damage: impl FnOnce(&E) -> bool,
    ) -> Result<T, E> {
        self.watch(|| self.disk().create_directory(&self.0.root))?;
        let mut open = || self.replacing(|| open(self.disk(), &self.0.root));
        let error = match open() {
            Ok(database) => return Ok(database),
            Err(error) => error,
        };
        if !is_damage(&error) {
            return Err(error);
        }
        self.put_aside("", &error)?;
        open()
    }

    /// Returns the disk and the directory, for a database that moves to a new file.
    pub fn location(&self) -> (Arc<dyn Disk>, &Path) {
        (Arc::clone(&self.0.volume.disk), &self.0.root)
    }

    /// Returns the bytes of a file, if it exists. Unlike [`load`](Self::load), this never changes anything.
    pub fn read(&self, name: &str, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        if_present(self.watch(|| self.disk().read(&self.path(name), bytes_max)))
    }

    pub fn exists(&self, name: &str) -> io::Result<bool> {
        self.has(&self.path(name))
    }

    /// Returns the sorted names within a folder of the store, without temporary files.
    pub fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = self.names_in(&self.path(folder))?;
        names.retain(|name| !is_temporary(name));
        Ok(names)
    }

    /// Replaces a file atomically and durably.
    pub fn replace(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        self.replace_at(&self.writable(name)?, contents)
    }

    /// After a failure, the file may have a part of the bytes.
    pub fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.writable(name)?;
        self.watch(|| self.disk().append(&path)?.write_all(bytes))
    }

    /// Opens or creates a file, and locks it. Use it within [`watch`](Self::watch).
    #[expect(clippy::disallowed_methods, reason = "this is the data directory")]
    pub fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let path = self.writable(name)?;
        self.watch(|| self.disk().open(&path))
    }

    /// Deletes a file of any format, and returns whether it has existed.
    pub fn remove(&self, name: &str) -> io::Result<bool> {
        let has_existed = self.remove_at(&self.path(name))?;
        self.state().protected.remove(name);
        Ok(has_existed)
    }

    /// Runs a job on the store's own thread, which the first job starts.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let thread = if let Some(thread) = self.0.thread.get() {
            thread
        } else {
            let started = Background::start_urgent(self.0.kind.path(), self.0.volume.threads)?;
            self.0.thread.get_or_init(|| started)
        };
        let store = self.clone();
        thread
            .run(move || job(&store))
            .await
            .map_err(|_| io::Error::other("the thread of the store has panicked"))?
    }

    /// Returns the path of a file that may be written, after creating its folder.
    fn writable(&self, name: &str) -> io::Result<PathBuf> {
        if let Some(fault) = self.state().protected.get(name) {
            return Err(io::Error::new(ErrorKind::AlreadyExists, fault.clone()));
        }
        let path = self.path(name);
        // A data directory that has vanished is a failure, so a single file does not bring it back.
        if let Some(folder) = path.parent()
            && (folder != self.0.root || self.0.kind == StoreKind::Owner)
        {
            self.watch(|| self.disk().create_directory(folder))?;
        }
        Ok(path)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the data directory")]
    fn replace_at(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.replacing(|| self.disk().replace(path, contents))
    }

    fn replacing<T>(&self, write: impl FnOnce() -> T) -> T {
        self.watch(|| {
            let _shared = self.0.volume.replacing.read();
            write()
        })
    }

    fn remove_at(&self, path: &Path) -> io::Result<bool> {
        Ok(if_present(self.watch(|| self.disk().remove(path)))?.is_some())
    }

    fn has(&self, path: &Path) -> io::Result<bool> {
        Ok(if_present(self.watch(|| self.disk().stamp(path)))?.is_some())
    }

    fn names_in(&self, folder: &Path) -> io::Result<Vec<String>> {
        let paths = if_present(self.watch(|| self.disk().list(folder)))?.unwrap_or_default();
        Ok(paths.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect())
    }

    fn is_folder(&self) -> bool {
        self.0.kind.row().layout == Layout::Folder
    }

    fn disk(&self) -> &dyn Disk {
        &*self.0.volume.disk
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// Recognises the files with which [`Disk::replace`] begins. The id of a tenant may begin in the same way.
fn is_temporary(name: &str) -> bool {
    name.strip_prefix(".tmp").is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}
