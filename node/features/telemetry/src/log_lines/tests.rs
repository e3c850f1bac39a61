//! Tests of log lines with a stalled reader.

use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};

use super::*;

/// Stores the lines that were written. Accepts one line for each message in `turns`.
#[derive(Debug, Clone)]
struct Reader {
    got: Arc<Mutex<Vec<u8>>>,
    turns: Arc<Mutex<Receiver<()>>>,
}

impl Write for Reader {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let turn = self.turns.lock().unwrap().recv();
        turn.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        self.got.lock().unwrap().extend(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[expect(clippy::disallowed_methods, reason = "a test sends few messages")]
fn reader() -> (Reader, Sender<()>) {
    let (turn, turns) = std::sync::mpsc::channel();
    (Reader { got: Arc::default(), turns: Arc::new(Mutex::new(turns)) }, turn)
}

#[test]
fn stalled_reader_does_not_block_writes_and_lost_lines_are_counted() {
    static LOST: AtomicU64 = AtomicU64::new(0);
    let (reader, turn) = reader();
    let mut lines = LogLines::start(reader.clone(), &LOST).unwrap();
    let all = LINES_MAX as u64 + 100;
    for line in 0..all {
        lines.write_all(format!("{line}\n").as_bytes()).unwrap();
    }
    let lost = LOST.load(Ordering::Relaxed);
    // The writer may hold one more line than the queue.
    assert!((99..=100).contains(&lost), "{lost}");
    (0..all).for_each(|_| turn.send(()).unwrap());
    lines.finish();
    let got = String::from_utf8(reader.got.lock().unwrap().clone()).unwrap();
    let got: Vec<u64> = got.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(got.len() as u64, all - lost);
    assert!(got.is_sorted() && got[..LINES_MAX].iter().copied().eq(0..LINES_MAX as u64), "{got:?}");
}

#[test]
fn finish_waits_for_last_lines_for_limited_time() {
    static LOST: AtomicU64 = AtomicU64::new(0);
    let (reader, turn) = reader();
    let mut lines = LogLines::start(reader.clone(), &LOST).unwrap();
    turn.send(()).unwrap();
    writeln!(lines, "one").unwrap();
    lines.finish();
    assert_eq!(*reader.got.lock().unwrap(), b"one\n");
    writeln!(lines, "two").unwrap();
    lines.finish();
    assert_eq!(*reader.got.lock().unwrap(), b"one\n", "the reader is stalled");
    drop(turn);
    lines.finish();
    assert_eq!(LOST.load(Ordering::Relaxed), 1, "the reader is gone");
}

#[test]
fn characters_that_control_a_terminal_are_escaped() {
    static LOST: AtomicU64 = AtomicU64::new(0);
    let (sender, messages) = sync_channel(1);
    sender.send(Message::Line("path=/\u{1b}\u{202e}\n".as_bytes().into())).unwrap();
    drop(sender);
    let mut out = Vec::new();
    write(&mut out, &messages, &LOST);
    assert_eq!(out, b"path=/\\u001b\\u202e\n");
}
