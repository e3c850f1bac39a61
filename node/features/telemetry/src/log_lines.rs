//! Writes log lines to standard error on a separate thread, so that a stalled reader blocks nothing
//! else.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use graticule_node_base::terminal::escaped;
use tracing_subscriber::fmt::MakeWriter;

/// A queue of log lines. Writing to it never blocks: lines that do not fit are dropped and counted.
#[derive(Debug, Clone)]
pub(super) struct LogLines {
    messages: SyncSender<Message>,
    lost: &'static AtomicU64,
}

#[derive(Debug)]
enum Message {
    /// A line to be written.
    Line(Box<[u8]>),
    /// A request for confirmation that all lines before it are written.
    Written(SyncSender<()>),
}

impl LogLines {
    /// Starts the thread that writes to `out`. The number of lost lines is added to `lost`.
    pub(super) fn start(out: impl Write + Send + 'static, lost: &'static AtomicU64) -> io::Result<Self> {
        let (messages, received) = sync_channel(LINES_MAX);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || write(out, &received, lost))?;
        Ok(Self { messages, lost })
    }

    /// Waits until all queued lines are written, for a limited time.
    pub(super) fn finish(&self) {
        let (written, is_written) = sync_channel(1);
        for _ in 0..LAST_LINES_LOOKS {
            match self.messages.try_send(Message::Written(written.clone())) {
                Ok(()) => {
                    let _ = is_written.recv_timeout(LAST_LINES_TIMEOUT);
                    return;
                }
                // The queue may have room soon, if standard error is read.
                Err(TrySendError::Full(_)) => {
                    let _ = is_written.recv_timeout(LAST_LINES_TIMEOUT / LAST_LINES_LOOKS);
                }
                Err(TrySendError::Disconnected(_)) => return,
            }
        }
    }
}

/// Writes lines until all senders have been dropped.
fn write(mut out: impl Write, messages: &Receiver<Message>, lost: &AtomicU64) {
    while let Ok(message) = messages.recv() {
        match message {
            Message::Line(line) => {
                // The library escapes only some characters, and none in a field that is displayed.
                let line = escaped(&String::from_utf8_lossy(&line));
                if out.write_all(line.as_bytes()).is_err() {
                    lost.fetch_add(1, Ordering::Relaxed);
                }
            }
            Message::Written(written) => {
                let _ = out.flush();
                // The receiver may have timed out.
                let _ = written.try_send(());
            }
        }
    }
}

/// The library writes each line in a single call.
impl Write for LogLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.messages.try_send(Message::Line(line.into())).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for LogLines {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

/// The maximum number of lines that wait to be written.
const LINES_MAX: usize = 4_096;
/// How long a process that ends waits for room for its last lines, and then until they are written.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);
/// How often it checks for room during that time.
const LAST_LINES_LOOKS: u32 = 100;

#[cfg(test)]
mod tests;
