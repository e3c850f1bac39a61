//! Counts quotas in the whole fleet: the [`Bookkeeper`] of each node reports what it has spent, and the leader of the
//! history hands out allowances from its [`Allocator`].
//!
//! `docs/contributing/quotas.md` has the rules, and the argument for the bound.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use crate::count::CountKey;

mod allocator;
mod bookkeeper;
mod messages;

pub use allocator::Allocator;
pub use bookkeeper::{Bookkeeper, Contact, SavedAccount, Surroundings};
pub use messages::{Answer, Call, Report};

/// How long a node waits for the leader before it spends equal shares. An election takes less.
const CUT_OFF_TIME: Duration = Duration::from_secs(3);
/// How long the leader counts the allowances of a node that does not report.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// How long a node keeps the allowance for a quota that it does not use.
const IDLE_TIME: Duration = Duration::from_mins(1);

/// Returns how many of `count` accounts or counters one step looks at, to find idle ones. At 20 steps a second, a pass over up to
/// 100,000 takes at most 10 s, which is soon enough after [`IDLE_TIME`].
fn sweep_length(count: usize) -> usize {
    count.div_ceil(200).clamp(16, 512)
}

/// Returns how much a node may spend beyond its last report without an allowance, unless the count is tight.
fn slack(limit: u64) -> u64 {
    limit / 512
}

/// Returns whether so little is left that `nodes` nodes must do without slack.
fn is_tight(limit: u64, left: u64, nodes: u64) -> bool {
    left < limit / 32 + slack(limit).saturating_mul(nodes.saturating_mul(2))
}

/// Removes up to `count` keys from a set, beginning where the last call has ended.
fn take_turn(set: &mut BTreeSet<CountKey>, turn: &mut Bound<CountKey>, count: usize) -> Vec<CountKey> {
    let from = std::mem::replace(turn, Bound::Unbounded);
    let mut keys: Vec<_> = set.extract_if((from, Bound::Unbounded), |_| true).take(count).collect();
    let room = count - keys.len();
    keys.extend(std::iter::from_fn(|| set.pop_first()).take(room));
    if let Some(last) = keys.last() {
        *turn = Bound::Excluded(last.clone());
    }
    keys
}

#[cfg(test)]
mod tests;
