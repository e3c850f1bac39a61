//! Model APIs in a fleet of three regions, judged by what simulated providers receive.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod budget;
mod failover;
mod fleet;
mod residency;
