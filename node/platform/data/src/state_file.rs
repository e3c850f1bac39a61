//! A store of one text file, which is replaced as a whole whenever its text changes.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::format::{Invalid, Loaded};
use crate::store::{Change, Store};

/// A text file in the data directory that holds one piece of state, and is written in the background. Cheap to clone.
#[derive(derive_more::Debug, Clone)]
#[debug("{store:?}")]
pub struct StateFile {
    store: Store,
    /// What the file has once the queue is written.
    latest: Arc<Mutex<Arc<Change>>>,
}

impl StateFile {
    /// No file is created while the state has the text `blank`.
    pub fn new(store: Store, blank: String) -> Self {
        Self { store, latest: Arc::new(Mutex::new(Arc::new(Change::Replace(blank.into())))) }
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Like [`Store::load`]. Blocks.
    pub fn load<T>(
        &self,
        bytes_max: usize,
        decode: impl FnOnce(&str) -> Result<T, Invalid>,
    ) -> io::Result<Loaded<T>> {
        self.store.load("", bytes_max, |bytes| {
            let state = decode(str::from_utf8(&bytes)?)?;
            *self.latest.lock() = Arc::new(Change::Replace(bytes));
            Ok(state)
        })
    }

    /// Like [`load`](Self::load), for callers that begin anew without a usable file.
    pub fn load_or_default<T: Default>(
        &self,
        bytes_max: usize,
        decode: impl FnOnce(&str) -> Result<T, Invalid>,
    ) -> T {
        self.load(bytes_max, decode).map_or(None, Loaded::current).unwrap_or_default()
    }

    /// Like [`load_or_default`](Self::load_or_default), for a file that has JSON or nothing. It does not block.
    pub async fn load_json<T: DeserializeOwned + Default + Send + 'static>(&self, bytes_max: usize) -> T {
        let file = self.clone();
        let decode =
            |text: &str| Ok(if text.is_empty() { T::default() } else { serde_json::from_str(text)? });
        let loading = self.store.run(move |_| Ok(file.load_or_default(bytes_max, decode)));
        loading.await.inspect_err(|error| self.store.report_failure(error)).unwrap_or_default()
    }

    /// Has the text written in the background, until that succeeds or another one follows.
    pub fn set(&self, text: String) {
        let change = Change::Replace(text.into());
        let mut latest = self.latest.lock();
        if **latest != change {
            *latest = Arc::new(change);
            self.store.queue("", Arc::clone(&latest));
        }
    }

    /// Like [`set`](Self::set), but blocks for the first attempt: for a node that is starting.
    pub fn set_now(&self, text: String) {
        self.set(text);
        // The store reports a failure.
        drop(self.store.write_queue());
    }

    /// Like [`set`](Self::set), and returns when the text is durable.
    pub async fn save(&self, text: String) -> io::Result<()> {
        self.set(text);
        self.store.flush().await
    }
}
