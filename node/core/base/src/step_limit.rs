//! Bounds the work that an untrusted input can cause, without a clock.

use std::cell::Cell;

/// The steps that a computation has left. Its user decides what a step is. Once none is left, all spending fails.
#[derive(Debug, Clone)]
pub struct StepLimit(Cell<u64>);

impl StepLimit {
    #[inline]
    pub fn new(steps: u64) -> Self {
        Self(Cell::new(steps))
    }

    /// Spends the steps, and returns whether the work may go on.
    #[inline]
    pub fn afford(&self, steps: u64) -> bool {
        self.0.set(self.left().saturating_sub(steps));
        self.left() > 0
    }

    /// Like [`afford`](Self::afford), for functions that give up with `?`.
    #[inline]
    pub fn spend(&self, steps: usize) -> Option<()> {
        self.afford(steps as u64).then_some(())
    }

    /// Spends one step on a text, and another on each 64 of its bytes.
    pub fn read(&self, text: &str) -> Option<()> {
        self.spend(1 + text.len() / 64)
    }

    #[inline]
    pub fn left(&self) -> u64 {
        self.0.get()
    }

    /// Leaves at most `steps`.
    #[inline]
    pub fn lower_to(&self, steps: u64) {
        self.0.set(self.left().min(steps));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_ends_for_good_with_the_last_step() {
        let steps = StepLimit::new(10);
        assert_eq!(steps.read(&"x".repeat(130)), Some(()));
        steps.lower_to(8);
        assert_eq!(steps.left(), 7);
        assert!(steps.afford(6));
        assert!(!steps.afford(1));
        assert!(!steps.afford(u64::MAX));
        assert_eq!(steps.spend(0), None);
    }
}
