//! Reuses the memory of headers, because nearly all messages need about the same amount.

use std::cell::RefCell;

use super::line::Line;

thread_local! {
    /// The memory of headers that were dropped on this thread.
    static SPARE: RefCell<Vec<(Vec<u8>, Vec<Line>)>> = const { RefCell::new(Vec::new()) };
}

/// Returns empty vectors with at least this capacity.
pub(super) fn take(text_bytes: usize, lines: usize) -> (Vec<u8>, Vec<Line>) {
    let spare = SPARE.with_borrow_mut(Vec::pop);
    let (mut text, mut places) = spare.unwrap_or_default();
    text.reserve(text_bytes);
    places.reserve(lines);
    (text, places)
}

/// Keeps the memory of headers for others. Their contents are discarded.
pub(super) fn give_back(mut text: Vec<u8>, mut lines: Vec<Line>) {
    text.clear();
    lines.clear();
    // This fails if the thread is ending.
    let _ = SPARE.try_with(|spare| {
        let mut spare = spare.borrow_mut();
        if spare.len() < SPARE_MAX {
            spare.push((text, lines));
        }
    });
}

/// The number of headers whose memory is kept.
const SPARE_MAX: usize = 64;
