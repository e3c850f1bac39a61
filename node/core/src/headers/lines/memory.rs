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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::Headers;

    #[test]
    fn reused_memory_contains_nothing_of_the_previous_message() {
        SPARE.take();
        drop(Headers::from_iter([("cookie", "secret")]));
        let (text, lines) = take(0, 0);
        assert!(text.capacity() > 0 && lines.capacity() > 0);
        assert!(text.is_empty() && lines.is_empty());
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
