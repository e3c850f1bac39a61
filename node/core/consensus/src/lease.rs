//! Distributes strict budgets: the [`Grantor`] of the history's leader leases portions of each budget
//! to the [`Holder`] of each node.
//!
//! `docs/contributing/leases.md` has the rules and the safety argument. The code names each rule where it enforces it.

use std::time::Duration;

mod grantor;
mod holder;
mod messages;
mod portion;
mod rules;

pub use grantor::{Grantor, IncomingAsk};
pub use holder::{Holder, Violation};
pub use messages::{Answer, Ask};

/// How long a lease lasts on the clock of its holder.
const TTL: Duration = Duration::from_secs(5);
/// How much faster one clock may run than another: each may deviate from real time by 0.1 %.
const DRIFT_FACTOR: f64 = 1.001 / 0.999;
/// How long a lease may last on the clock of the leader: [`TTL`] x [`DRIFT_FACTOR`], rounded up.
const TTL_WITH_DRIFT: Duration = Duration::from_millis(5_011);
const _: () = assert!(TTL_WITH_DRIFT.as_secs_f64() >= TTL.as_secs_f64() * DRIFT_FACTOR);
/// How long a node waits for an answer before it asks another voter, unless round trips are long.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
