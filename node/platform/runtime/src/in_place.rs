//! Allocates large values without copying them.

/// Returns the result of `make` in a box. With `Box::new`, the value is created on the stack and then copied
/// as a whole, although most of a new future is uninitialised.
#[expect(clippy::inline_always, reason = "the copy is avoided only within one function")]
#[inline(always)]
pub fn boxed_in_place<T>(make: impl FnOnce() -> T) -> Box<T> {
    Box::write(Box::new_uninit(), make())
}

/// Like [`boxed_in_place`], for futures.
#[expect(clippy::inline_always, reason = "the copy is avoided only within one function")]
#[inline(always)]
pub fn pinned_in_place<T>(make: impl FnOnce() -> T) -> std::pin::Pin<Box<T>> {
    Box::into_pin(boxed_in_place(make))
}
