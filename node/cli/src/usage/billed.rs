//! Compares usage records with those that an export file has already, so that each amount is billed once.
//!
//! A node that was started from a snapshot of a machine has the open records of the original, with the same ids but
//! smaller amounts. If such a copy is exported first, the difference is appended as a supplement: a record with a
//! derived id.

use std::collections::BTreeMap;

use graticule_node_api::{Usage, UsageRecord};
use graticule_node_policy::policy::Digest;
use graticule_node_runtime::world::sha256;

use super::format::{Amounts, ID_DIGITS, amounts};
use super::models;

/// What a file contains of some records and of their supplements, by id.
pub(super) struct Billed(BTreeMap<String, Option<Amounts>>);

impl Billed {
    pub(super) fn of(records: &[&UsageRecord]) -> Self {
        Self(records.iter().flat_map(|record| ids(record)).map(|id| (id, None)).collect())
    }

    /// Notes a line of the file. One whose amounts cannot be read counts as complete.
    pub(super) fn note(&mut self, id: &str, read_amounts: impl FnOnce() -> Option<Amounts>) {
        if let Some(billed) = self.0.get_mut(id) {
            *billed = Some(read_amounts().unwrap_or([u64::MAX; 11]));
        }
    }

    /// Returns what has to be appended for a record, which counts as billed from now on: the record itself, a
    /// supplement with another id, or nothing.
    pub(super) fn remainder(&mut self, record: &UsageRecord) -> Option<UsageRecord> {
        let mut rest = amounts(&record.usage, record.model.as_ref());
        for id in ids(record) {
            let billed = self.0.entry(id.clone()).or_default();
            let Some(billed) = billed else {
                *billed = Some(rest);
                let [requests, bytes_up, bytes_down, cache_hits, numbers @ ..] = rest;
                let usage = Usage { requests, bytes_up, bytes_down, cache_hits, ..record.usage.clone() };
                let mut model = record.model.clone();
                if let Some(model) = &mut model {
                    models::set_numbers(model, numbers);
                }
                return Some(UsageRecord { id, usage, model, ..record.clone() });
            };
            rest = std::array::from_fn(|at| rest[at].saturating_sub(billed[at]));
            if rest == Amounts::default() {
                break;
            }
        }
        None
    }
}

/// Returns the id of a record, and those that its supplements get.
fn ids(record: &UsageRecord) -> impl Iterator<Item = String> + use<> {
    let next =
        |id: &String| Some(Digest(sha256(id.as_bytes())).to_string().chars().take(ID_DIGITS).collect());
    std::iter::successors(Some(record.id.clone()), next).take(1 + SUPPLEMENTS_MAX)
}

/// The number of snapshots of one open record that can be exported before it.
const SUPPLEMENTS_MAX: usize = 7;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn record(requests: u64) -> UsageRecord {
        let record = json!({
            "id": "a", "start": "", "end": "", "node": "eu-1", "region": "eu", "tenant": "acme",
            "requests": requests, "bytes_up": 0, "bytes_down": 2 * requests,
        });
        serde_json::from_value(record).unwrap()
    }

    #[test]
    fn copies_of_a_record_add_up_to_the_largest_in_any_order() {
        for copies in [[10, 210, 210], [210, 10, 50], [10, 50, 210], [10, 10, 210]] {
            let mut file: Vec<UsageRecord> = Vec::new();
            for copy in copies.map(record) {
                let mut billed = Billed::of(&[&copy]);
                for line in &file {
                    billed.note(&line.id, || Some(amounts(&line.usage, None)));
                }
                file.extend(billed.remainder(&copy));
            }
            let sum = |amount: fn(&Usage) -> u64| file.iter().map(|line| amount(&line.usage)).sum::<u64>();
            assert_eq!(
                [sum(|usage| usage.requests), sum(|usage| usage.bytes_down)],
                [210, 420],
                "{copies:?}"
            );
            assert!(file[1..].iter().all(|supplement| supplement.id.len() == 32), "{file:?}");
        }
    }
}
