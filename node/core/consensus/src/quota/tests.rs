//! Runs bookkeepers and allocators in a model of a fleet, and checks what clients have seen.

mod checker;
mod fleet;
mod scenarios;
