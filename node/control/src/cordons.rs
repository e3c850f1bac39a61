//! Keeps this node's copy of the cordons: in the snapshot for routing, and in a file for the next start.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use graticule_node_link::node_state::NodeState;
use graticule_node_mesh::cordons::{CordonTarget, Cordons};
use graticule_node_runtime::task::{Background, Threads};
use graticule_node_runtime::world::World;
use tokio::sync::{Mutex, watch};

/// The only writer of the cordons. It is used on the control runtime.
#[derive(Debug)]
pub struct CordonStore {
    world: World,
    shared: Arc<NodeState>,
    path: PathBuf,
    threads: Threads,
    current: watch::Sender<Arc<Cordons>>,
    writer: Mutex<Writer>,
}

#[derive(Debug)]
struct Writer {
    saved: Arc<Cordons>,
    /// Started by the first change.
    thread: Option<Background>,
}

impl CordonStore {
    /// Reads the file in the directory `data`, and publishes its cordons. Call this before the workers start.
    pub fn open(world: &World, shared: &Arc<NodeState>, data: &Path, threads: Threads) -> Arc<Self> {
        let path = data.join("cordons");
        let read = world.disk.read(&path, Cordons::BYTES_MAX);
        let read = read.and_then(|bytes| String::from_utf8_lossy(&bytes).parse().map_err(io::Error::other));
        let saved = Arc::new(read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "cannot read the cordons; using those of peers");
            }
            Cordons::default()
        }));
        let store = Self {
            world: world.clone(),
            shared: Arc::clone(shared),
            path,
            threads,
            current: watch::Sender::default(),
            writer: Mutex::new(Writer { saved: Arc::clone(&saved), thread: None }),
        };
        store.publish(saved);
        Arc::new(store)
    }

    pub(crate) fn current(&self) -> Arc<Cordons> {
        Arc::clone(&self.current.borrow())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Cordons>> {
        self.current.subscribe()
    }

    /// Returns a new order, which has no effect until it is merged.
    pub(crate) fn order(&self, target: CordonTarget, is_cordoned: bool) -> Cordons {
        self.current().order(target, is_cordoned, self.now_unix_ms())
    }

    /// Returns the cordons as they would be after [`merge`](Self::merge).
    pub(crate) fn preview(&self, other: &Cordons) -> Cordons {
        self.current().merged(other, self.now_unix_ms())
    }

    /// Applies the later orders of `other` at once, and returns when they are durable. After an error, which is
    /// logged, they apply nevertheless, and the next call writes them again.
    pub(crate) async fn merge(&self, other: &Cordons) -> io::Result<()> {
        self.publish(Arc::new(self.preview(other)));
        let saved = self.save().await;
        saved.inspect_err(
            |error| tracing::error!(path = %self.path.display(), %error, "cannot save the cordons"),
        )
    }

    fn publish(&self, cordons: Arc<Cordons>) {
        if cordons == self.current() {
            return;
        }
        self.shared.update(|snapshot| snapshot.cordons = Arc::clone(&cordons));
        let this_node = self.shared.snapshot().is_cordoned_here();
        tracing::info!(cordoned = cordons.cordoned_count(), this_node, "cordons activated");
        self.current.send_replace(cordons);
    }

    async fn save(&self) -> io::Result<()> {
        let mut writer = self.writer.lock().await;
        let cordons = self.current();
        if writer.saved == cordons {
            return Ok(());
        }
        let thread = match &mut writer.thread {
            Some(thread) => thread,
            absent => absent.insert(Background::start_urgent("cordons", self.threads)?),
        };
        let disk = Arc::clone(&self.world.disk);
        let path = self.path.clone();
        let text = cordons.to_string();
        let written = thread.run(move || disk.replace(&path, text.as_bytes())).await;
        written.ok_or_else(|| io::Error::other("the thread that writes the file panicked"))??;
        writer.saved = cordons;
        Ok(())
    }

    fn now_unix_ms(&self) -> u64 {
        self.world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
    }
}
