//! The memory of headers. It is behind one pointer, because messages are moved many times, and it is reused,
//! because nearly all of them need about the same amount.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

use super::line::Line;
use crate::headers::kind::KindSet;

/// The lines of one message, and what speeds up their lookup.
#[derive(Clone)]
pub(super) struct Storage {
    /// `name: value\r\n` for each line, also for those that have been removed.
    pub(super) text: Vec<u8>,
    pub(super) lines: Vec<Line>,
    /// A bit for each name that may be present. Most lookups are for headers that a message does not have.
    pub(super) names: u64,
    pub(super) kinds: KindSet,
    /// Whether a name may have several lines.
    pub(super) may_repeat: bool,
    /// Names as the sender has spelled them, each followed by a line feed; empty unless they are to be kept.
    pub(super) spellings: Vec<u8>,
}

/// A storage that is taken from the spare ones of the thread when it is first written, and given back when
/// this is dropped.
#[derive(Clone, Default)]
pub(super) struct PooledStorage(Option<Box<Storage>>);

thread_local! {
    /// The storages of headers that were dropped on this thread.
    #[expect(clippy::vec_box, reason = "the boxes are what is reused")]
    static SPARE: RefCell<Vec<Box<Storage>>> = const { RefCell::new(Vec::new()) };
}

impl Storage {
    const fn new() -> Self {
        Self {
            text: Vec::new(),
            lines: Vec::new(),
            names: 0,
            kinds: KindSet::EMPTY,
            may_repeat: false,
            spellings: Vec::new(),
        }
    }

    fn clear(&mut self) {
        self.text.clear();
        self.lines.clear();
        self.spellings.clear();
        self.names = 0;
        self.kinds = KindSet::EMPTY;
        self.may_repeat = false;
    }
}

impl PooledStorage {
    /// Returns an empty storage with at least this capacity.
    #[inline]
    pub(super) fn with_capacity(lines: usize, text_bytes: usize) -> Self {
        let mut storage = take();
        storage.text.reserve(text_bytes);
        storage.lines.reserve(lines);
        Self(Some(storage))
    }
}

impl Deref for PooledStorage {
    type Target = Storage;

    #[inline]
    fn deref(&self) -> &Storage {
        static EMPTY: Storage = Storage::new();
        self.0.as_deref().unwrap_or_else(|| {
            std::hint::cold_path();
            &EMPTY
        })
    }
}

impl DerefMut for PooledStorage {
    #[inline]
    fn deref_mut(&mut self) -> &mut Storage {
        self.0.get_or_insert_with(take_late)
    }
}

impl Drop for PooledStorage {
    #[inline]
    fn drop(&mut self) {
        if let Some(storage) = self.0.take() {
            give_back(storage);
        }
    }
}

#[inline]
#[expect(clippy::unnecessary_box_returns, reason = "the box is what is reused")]
fn take() -> Box<Storage> {
    SPARE.with_borrow_mut(Vec::pop).unwrap_or_else(|| Box::new(Storage::new()))
}

/// Like [`take`], out of line: every change of headers contains a call.
#[cold]
#[expect(clippy::unnecessary_box_returns, reason = "the box is what is reused")]
fn take_late() -> Box<Storage> {
    take()
}

/// Keeps a storage for other headers. Its contents are discarded.
fn give_back(mut storage: Box<Storage>) {
    if storage.text.capacity() > SPARE_BYTES_MAX {
        return;
    }
    storage.clear();
    // This fails if the thread is ending.
    let _ = SPARE.try_with(|spare| {
        let mut spare = spare.borrow_mut();
        if spare.len() < SPARE_MAX {
            spare.push(storage);
        }
    });
}

/// The number of storages that are kept.
const SPARE_MAX: usize = 64;
/// Storages with longer texts are not kept.
const SPARE_BYTES_MAX: usize = 8 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::{Headers, Kind};

    #[test]
    fn reused_memory_contains_nothing_of_the_previous_message() {
        SPARE.take();
        drop(Headers::from_iter([("cookie", "secret"), ("cookie", "another"), ("host", "a.example")]));
        let Storage { text, lines, names, kinds, may_repeat, spellings } = *take();
        assert!(text.capacity() > 0 && lines.capacity() > 0);
        assert!(text.is_empty() && lines.is_empty() && spellings.is_empty());
        assert!(names == 0 && !kinds.contains(Kind::Host) && !may_repeat);
    }

    #[test]
    fn number_and_size_of_spare_buffers_are_limited() {
        SPARE.take();
        drop(Headers::from_iter([("cookie", "a".repeat(64 * 1024).as_str())]));
        assert_eq!(SPARE.with_borrow(Vec::len), 0);
        drop(vec![Headers::from_iter([("a", "b")]); 2 * SPARE_MAX]);
        assert_eq!(SPARE.with_borrow(Vec::len), SPARE_MAX);
    }
}
