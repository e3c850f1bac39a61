//! One worker's random numbers.

use std::cell::RefCell;

use rand::Rng;
use rand::rngs::SmallRng;

#[derive(Debug)]
pub(crate) struct WorkerRandom(RefCell<SmallRng>);

impl WorkerRandom {
    pub(super) fn new(generator: SmallRng) -> Self {
        Self(RefCell::new(generator))
    }

    pub(crate) fn next_u32(&self) -> u32 {
        self.0.borrow_mut().next_u32()
    }

    pub(crate) fn next_u128(&self) -> u128 {
        let generator = &mut *self.0.borrow_mut();
        u128::from(generator.next_u64()) << 64 | u128::from(generator.next_u64())
    }
}
