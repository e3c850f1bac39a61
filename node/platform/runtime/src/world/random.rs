//! Random numbers of the machine.

use rand::rngs::SmallRng;

use super::Chance;

/// Generators seeded by the operating system.
#[derive(Debug)]
pub(super) struct SystemChance;

impl Chance for SystemChance {
    fn generator(&self) -> SmallRng {
        rand::make_rng()
    }
}
