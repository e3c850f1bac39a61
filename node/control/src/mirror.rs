//! Mirrors files that nodes copy from each other to the region's archive, and fetches those that a node lacks.
//!
//! A node merges what the archive has of a file before it writes that, so an empty or outdated node never replaces more
//! with less. It deletes a file only if it has had the file itself, and has dropped it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use graticule_node_archive::{Archive, ArchiveError, DataClass, TenantLife};
use graticule_node_runtime::task::{self, Task};
use graticule_node_state::NodeState;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use crate::peer_calls::Peers;

mod index;
mod versions;

use index::{Action, Index};
use versions::{Folder, Update};

/// A store whose files are mirrored.
pub trait MirroredStore: 'static {
    /// Its folder in the archive, and the name of its job.
    const FOLDER: &'static str;
    const CLASS: DataClass;
    /// Whether a node drops a file only when its whole region does, so that the archive must drop it too.
    const MIRRORS_DELETIONS: bool;
    const CONCURRENT_FILES_MAX: usize;

    fn mirror(&self) -> &Arc<Mirror>;

    /// Runs `job` on the store's thread. Returns `None` if the store is unusable.
    fn with_files<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&mut dyn MirroredFiles) -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>>;
}

/// The files of a [`MirroredStore`], by the documents in force.
pub trait MirroredFiles {
    /// Returns the files that this node has and its region may keep. A file is written again when its digest changes.
    fn digests(&self) -> Vec<(FileId, u64)>;

    /// Returns whether this node should fetch a file that it lacks.
    fn wants(&self, id: &FileId) -> bool;

    /// Returns the digest and the contents of one of the files in [`digests`](Self::digests).
    fn export(&self, id: &FileId) -> io::Result<Option<(u64, Vec<u8>)>>;

    /// Checks and merges an archived version. Returns whether this node's file now includes or supersedes it.
    fn import(&mut self, id: &FileId, contents: &[u8]) -> io::Result<bool>;
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId {
    /// `None` for a file of the region.
    pub tenant: Option<TenantLife>,
    /// One segment of an object's name.
    pub name: String,
}

/// How far one store is mirrored. It does nothing without an archive.
#[derive(Debug)]
pub struct Mirror {
    shared: Arc<NodeState>,
    /// Only background threads take this lock, because a round holds it while it looks at all files.
    index: Mutex<Index>,
    schedule: Mutex<Schedule>,
    has_changed: AtomicBool,
}

#[derive(Debug, Default)]
struct Schedule {
    /// When the last listing has begun, and how long it took.
    listed: Option<(Instant, Duration)>,
    /// When a node of this region was last lost, perhaps with files that only the archive has now.
    neighbour_lost: Option<Instant>,
    /// How long the last round took to look at all files.
    planning_time: Duration,
    failing_since: Option<Instant>,
    has_tried: bool,
}

/// Mirrors a store until the node stops. Returns `None` without an archive.
pub fn start<S: MirroredStore>(store: &Arc<S>, peers: &Peers) -> Option<Task> {
    let mirror = Arc::clone(store.mirror());
    let archive = mirror.shared.archive()?.clone();
    let store = Arc::clone(store);
    archive.keep_saved(S::FOLDER, async move |archive: &Archive, _| Box::pin(round(&store, archive)).await);
    Some(task::spawn("mirror", mirror.watch(peers.clone(), move || archive.wake(S::FOLDER))))
}

impl Mirror {
    pub fn new(shared: &Arc<NodeState>) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::clone(shared),
            index: Mutex::default(),
            schedule: Mutex::default(),
            has_changed: AtomicBool::new(false),
        })
    }

    /// Has a round begin soon.
    pub fn handle_change(&self) {
        self.has_changed.store(true, Ordering::Relaxed);
    }

    /// Returns whether the first round has yet to end.
    pub fn is_starting(&self) -> bool {
        self.shared.archive().is_some() && !lock(&self.schedule).has_tried
    }

    /// Returns whether a file that this node wants may still come from the archive. One that keeps failing is not
    /// waited for. Call this on a background thread.
    pub fn awaits(&self, id: &FileId) -> bool {
        let Some(archive) = self.shared.archive() else { return false };
        let wait_max = (archive.save_interval() * OUTAGE_INTERVALS_MAX).min(OUTAGE_WAIT_MAX);
        let failing_since = lock(&self.schedule).failing_since;
        failing_since.is_none_or(|since| since.elapsed() < wait_max) && lock(&self.index).is_unread(id)
    }

    /// Returns whether the archive has this version of a file. Call this on a background thread.
    pub fn has_saved(&self, id: &FileId, digest: u64) -> bool {
        lock(&self.index).has(id, digest)
    }

    /// Calls `wake` after changes of the files, the documents, or the nodes of this region.
    async fn watch(self: Arc<Self>, peers: Peers, wake: impl Fn()) {
        let readiness = &self.shared.readiness;
        let mut known_neighbours = BTreeSet::new();
        let mut known_state = None;
        loop {
            let view = Arc::clone(&peers.view.borrow());
            let neighbours: BTreeSet<_> =
                view.live_in(&peers.region).map(|live| (live.node.clone(), live.generation)).collect();
            if !known_neighbours.is_subset(&neighbours) {
                lock(&self.schedule).neighbour_lost = Some(Instant::now());
                self.handle_change();
            }
            known_neighbours = neighbours;
            let documents = self.shared.snapshot().policy.digest;
            let state = Some((documents, *readiness.outdated.borrow(), *readiness.joining.borrow()));
            if self.has_changed.swap(false, Ordering::Relaxed) || state != known_state {
                wake();
            }
            known_state = state;
            let pause = lock(&self.schedule).planning_time * PAUSE_FACTOR;
            sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

impl Schedule {
    fn is_listing_due(&self) -> bool {
        self.listed.is_none_or(|(began, duration)| {
            let is_outdated = self.neighbour_lost.is_some_and(|lost| lost >= began);
            began.elapsed() >= if is_outdated { duration * LISTING_PAUSE_FACTOR } else { LISTING_INTERVAL }
        })
    }
}

async fn round<S: MirroredStore>(store: &Arc<S>, archive: &Archive) -> Result<(), ArchiveError> {
    let mirror = store.mirror();
    // The documents on the disk of a node that has just started may permit more than the current ones.
    if *mirror.shared.readiness.outdated.borrow() {
        return Ok(());
    }
    let result = reconcile(store, Folder { archive, name: S::FOLDER, class: S::CLASS }).await;
    let mut schedule = lock(&mirror.schedule);
    schedule.failing_since = result.is_err().then(|| schedule.failing_since.unwrap_or_else(Instant::now));
    schedule.has_tried = true;
    result
}

async fn reconcile<S: MirroredStore>(store: &Arc<S>, folder: Folder<'_>) -> Result<(), ArchiveError> {
    let mirror = store.mirror();
    let listed = list_if_due(store, folder).await;
    // Even while the archive is down, the index must learn which files this node has had.
    let began = Instant::now();
    let documents = mirror.shared.snapshot().policy.digest;
    let archive = folder.archive.clone();
    let is_accepted =
        move |id: &FileId| id.tenant.as_ref().is_none_or(|tenant| archive.may_keep(tenant, S::CLASS));
    let planning = with_index(store, move |index, files| {
        index.plan(files, documents, S::MIRRORS_DELETIONS, is_accepted)
    });
    let actions = planning.await?;
    lock(&mirror.schedule).planning_time = began.elapsed();
    listed?;
    if actions.len() == Index::ACTIONS_MAX {
        mirror.handle_change();
    }
    let mut failure = None;
    for batch in actions.chunks(S::CONCURRENT_FILES_MAX) {
        let mut errors = carry_out(store, folder, batch).await?;
        let is_down = errors.len() == batch.len();
        failure = errors.pop().or(failure);
        if is_down {
            break;
        }
    }
    failure.map_or(Ok(()), Err)
}

async fn list_if_due<S: MirroredStore>(store: &Arc<S>, folder: Folder<'_>) -> Result<(), ArchiveError> {
    let schedule = &store.mirror().schedule;
    if !lock(schedule).is_listing_due() {
        return Ok(());
    }
    let began = Instant::now();
    let listing = folder.list_all().await?;
    with_index(store, move |index, _| index.handle_listing(listing)).await?;
    lock(schedule).listed = Some((began, began.elapsed()));
    Ok(())
}

/// Returns the errors of single files. All are merged in one job, because a store may rebuild its tables after each.
async fn carry_out<S: MirroredStore>(
    store: &Arc<S>,
    folder: Folder<'_>,
    batch: &[(FileId, Action)],
) -> Result<Vec<ArchiveError>, ArchiveError> {
    let fetched = join_all(batch.iter().map(|(id, _)| folder.fetch(id))).await;
    let batch = batch.to_vec();
    let merging = store.with_files(move |files| {
        let updates = batch.into_iter().zip(fetched).map(|((id, action), versions)| match action {
            Action::Merge => Ok(Update::merging(files, id, versions?)?),
            Action::Delete => Ok(Update::deleting(id, versions?)),
        });
        updates.collect::<Vec<Result<_, ArchiveError>>>()
    });
    let updates = merging.await.ok_or_else(unusable_store)?;
    let results =
        join_all(updates.into_iter().map(|update| async move { folder.apply(update?).await })).await;
    let noting = with_index(store, |index, _| {
        let mut errors = Vec::new();
        for result in results {
            match result {
                Ok((id, outcome)) => index.handle_outcome(id, outcome),
                Err(error) => errors.push(error),
            }
        }
        errors
    });
    noting.await
}

async fn with_index<S: MirroredStore, T: Send + 'static>(
    store: &Arc<S>,
    job: impl FnOnce(&mut Index, &dyn MirroredFiles) -> T + Send + 'static,
) -> Result<T, ArchiveError> {
    let mirror = Arc::clone(store.mirror());
    store.with_files(move |files| job(&mut lock(&mirror.index), files)).await.ok_or_else(unusable_store)
}

fn unusable_store() -> ArchiveError {
    io::Error::other("cannot use the files in the data directory; see the log of this node").into()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// The pause between rounds, relative to the time that one takes to look at all files.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Regular listings only find what the archive has lost.
const LISTING_INTERVAL: Duration = Duration::from_hours(6);
/// The least time between listings, relative to their duration.
const LISTING_PAUSE_FACTOR: u32 = 10;
/// How long a failing archive is waited for: this many intervals of saving, up to a limit.
const OUTAGE_INTERVALS_MAX: u32 = 10;
const OUTAGE_WAIT_MAX: Duration = Duration::from_mins(5);

#[cfg(test)]
mod tests;
