//! A small text file in the data directory, which is replaced as a whole on a thread of its own.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_node_runtime::task::{Background, Threads};
use graticule_node_runtime::world::Disk;
use tokio::sync::Mutex;

#[derive(Debug)]
pub struct StateFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    name: &'static str,
    threads: Threads,
    writer: Mutex<Writer>,
}

#[derive(Debug)]
struct Writer {
    saved: String,
    /// Started by the first change.
    thread: Option<Background>,
}

impl StateFile {
    /// Returns the file `name` in the directory `data`. Nothing is written while the state has the text `saved`.
    pub fn new(
        disk: Arc<dyn Disk>,
        data: &Path,
        name: &'static str,
        saved: String,
        threads: Threads,
    ) -> Self {
        Self {
            disk,
            path: data.join(name),
            name,
            threads,
            writer: Mutex::new(Writer { saved, thread: None }),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns when the state is durable. `text` is called after earlier writes have ended, so that it gives the newest.
    pub async fn save(&self, text: impl FnOnce() -> String) -> io::Result<()> {
        let mut writer = self.writer.lock().await;
        let text = text();
        if writer.saved == text {
            return Ok(());
        }
        let thread = match &mut writer.thread {
            Some(thread) => thread,
            absent => absent.insert(Background::start_urgent(self.name, self.threads)?),
        };
        let disk = Arc::clone(&self.disk);
        let path = self.path.clone();
        let written = thread.run(move || disk.replace(&path, text.as_bytes()).map(|()| text)).await;
        writer.saved =
            written.ok_or_else(|| io::Error::other("the thread that writes the file panicked"))??;
        Ok(())
    }
}
