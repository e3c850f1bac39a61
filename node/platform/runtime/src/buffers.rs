//! Buffers that are shared by the connections of one thread, so that idle connections need none.

use std::cell::RefCell;

use bytes::BytesMut;

thread_local! {
    static SPARE: RefCell<Vec<BytesMut>> = const { RefCell::new(Vec::new()) };
    static ARRIVALS: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Returns an empty buffer. It should be [given back](give_back).
pub fn take() -> BytesMut {
    SPARE.with_borrow_mut(Vec::pop).unwrap_or_default()
}

/// Keeps an unused buffer for its next use. Its contents are discarded.
pub fn give_back(mut buffer: BytesMut) {
    buffer.clear();
    if (1..=SPARE_BYTES_MAX).contains(&buffer.capacity()) {
        SPARE.with_borrow_mut(|spare| {
            if spare.len() < SPARE_MAX {
                spare.push(buffer);
            }
        });
    }
}

/// Calls `receive` with a buffer of 32 KiB that all connections share. The received bytes must be copied.
pub fn with_arrivals<T>(receive: impl FnOnce(&mut [u8]) -> T) -> T {
    ARRIVALS.with_borrow_mut(|arrivals| {
        if arrivals.is_empty() {
            arrivals.resize(ARRIVAL_BYTES_MAX, 0);
        }
        receive(arrivals)
    })
}

/// The most that a connection without a buffer can receive at once. A longer head is copied, and parsed twice.
const ARRIVAL_BYTES_MAX: usize = 32 * 1024;
/// The number of unused buffers that are kept.
const SPARE_MAX: usize = 64;
/// Larger buffers are not kept.
const SPARE_BYTES_MAX: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_reused_without_their_contents() {
        give_back(BytesMut::with_capacity(SPARE_BYTES_MAX + 1));
        give_back(BytesMut::new());
        assert_eq!(take().capacity(), 0);
        give_back(BytesMut::from(&[7; 100][..]));
        let buffer = take();
        assert!(buffer.is_empty() && buffer.capacity() >= 100);
        (0..=SPARE_MAX).for_each(|_| give_back(BytesMut::with_capacity(1)));
        assert_eq!((0..=SPARE_MAX).filter(|_| take().capacity() > 0).count(), SPARE_MAX);
    }
}
