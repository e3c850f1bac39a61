//! The buckets of slow budgets between a stop and the next start, and their encoding.
//!
//! Restoring only removes tokens from full buckets, and credits all time since the stop. So it cannot let a
//! budget admit more, and buckets that are restored twice count no request twice.

use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_policy::document::Canonical;
use graticule_node_policy::policy::Policy;

use super::Budgets;
use super::clients::ClientId;
use super::levels::Destination;
use super::report::BudgetReport;

mod version_1;

use version_1::{Version1, hash_of_name};

/// The buckets of a node that were far from full at one time.
#[derive(Debug, Clone, PartialEq)]
pub struct SavedBuckets {
    seed: u64,
    contents: Contents,
}

#[derive(Debug, Clone, PartialEq)]
enum Contents {
    Version1(Version1),
    Levels(Vec<BudgetReport>),
}

/// Why saved buckets cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SavedBucketsError {
    /// The bytes are incomplete, changed, or something else.
    #[error("the file is damaged, or is not a file of buckets")]
    Damaged,
    /// They have this version of the format, which is unknown.
    #[error("the file has format {0}, and this release reads format {VERSION}")]
    Version(u64),
    /// A node with another name has saved them.
    #[error("the file is of another node; give each node its own data directory")]
    OtherNode,
    /// The clock is this much earlier than when they were saved.
    #[error("the clock is {0:?} earlier than at the last stop")]
    ClockSetBack(Duration),
}

impl SavedBuckets {
    /// The maximum length of the encoding.
    pub const BYTES_MAX: usize = 128 * 1024 * 1024;

    /// Returns the encoding of the buckets that are worth saving and may be stored in region `here`, or `None` if there are
    /// none. `budgets` must not admit requests any more. `wall` is the Unix time at `now`.
    pub fn encode(
        budgets: &Budgets,
        node: &str,
        here: RegionIndex,
        now: Moment,
        wall: Duration,
    ) -> Option<Vec<u8>> {
        let levels = budgets.levels(Destination::Disk, here, now);
        if levels.is_empty() {
            return None;
        }
        let header: [u64; HEADER_WORDS] =
            [MAGIC, VERSION, hash_of_name(node), micros(wall), budgets.node.seed];
        let mut bytes: Vec<u8> = header.into_iter().flat_map(u64::to_be_bytes).collect();
        minicbor::encode(levels, &mut bytes).ok()?;
        // Release 0.5.0 takes a file that is not made of words for a damaged one, before it looks at the version.
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        bytes.extend(checksum(&bytes));
        Some(bytes)
    }

    /// Decodes the buckets of `node`, and refills them for the time until the Unix time `wall`.
    pub fn decode(bytes: &[u8], node: &str, wall: Duration) -> Result<Self, SavedBucketsError> {
        use SavedBucketsError::{ClockSetBack, Damaged, OtherNode, Version};
        let (contents, sum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(Damaged)?;
        let (header, body) = contents.split_at_checked(8 * HEADER_WORDS).ok_or(Damaged)?;
        let [magic, version, owner, saved_at, seed] =
            std::array::from_fn(|at| u64::from_be_bytes(header.as_chunks().0[at]));
        if magic != MAGIC || checksum(contents) != *sum {
            return Err(Damaged);
        }
        if !(1..=VERSION).contains(&version) {
            return Err(Version(version));
        }
        if owner != hash_of_name(node) {
            return Err(OtherNode);
        }
        let saved_at = Duration::from_micros(saved_at);
        let elapsed = wall.checked_sub(saved_at).ok_or(ClockSetBack(saved_at.saturating_sub(wall)))?;
        let contents = match version {
            1 => Version1::decode(body, elapsed).map(Contents::Version1),
            _ => minicbor::decode(body).ok().map(|budgets| Contents::Levels(refilled(budgets, elapsed))),
        };
        Ok(Self { seed, contents: contents.ok_or(Damaged)? })
    }

    /// Creates the limiters for a node's first policy, with these buckets, as [`Budgets::within`] does.
    pub fn restore(&self, bytes_max: u64, policy: &Policy, now: Moment) -> Budgets {
        let budgets = Budgets::within(bytes_max, policy, self.seed);
        match &self.contents {
            Contents::Version1(saved) => saved.restore(&budgets, now),
            Contents::Levels(reports) => {
                let of_clients = reports.iter().map(|report| report.levels.len().saturating_sub(1)).sum();
                if of_clients > 0 {
                    budgets.node.table().reserve(of_clients);
                }
                for report in reports {
                    budgets.lower_budget_to(report, now);
                    if report.levels.iter().any(|level| ClientId(level.client).is_of_version_1())
                        && let Some(limiter) = report.key.parse().ok().and_then(|key| budgets.get(&key))
                    {
                        version_1::look_for_clients(limiter);
                    }
                }
            }
        }
        budgets
    }
}

fn refilled(mut budgets: Vec<BudgetReport>, elapsed: Duration) -> Vec<BudgetReport> {
    for budget in &mut budgets {
        budget.levels.retain_mut(|level| {
            level.full_in_micros = level.full_in_micros.saturating_sub(micros(elapsed));
            level.full_in_micros > 0
        });
    }
    budgets
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    Canonical::default().bytes(bytes).digest().0
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

const MAGIC: u64 = u64::from_be_bytes(*b"GRATBKTS");
const VERSION: u64 = 2;
const HEADER_WORDS: usize = 5;
const CHECKSUM_BYTES: usize = 32;

#[cfg(test)]
mod tests;
