//! The settings of property tests.

use proptest::test_runner::{Config, RngSeed};

/// Returns the configuration for property tests that try the same cases in every run.
pub fn seeded() -> Config {
    Config { rng_seed: RngSeed::Fixed(7), failure_persistence: None, ..Config::default() }
}
