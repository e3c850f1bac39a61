//! Remembers the changes to requests that a target has needed, so that later requests get them without being refused first.
//!
//! Each remembered change is a *lesson*, and lasts an hour. A prompt can provoke almost any error, so each tenant has lessons of
//! its own, and its own room for them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use graticule_node_atomics::Moment;

use crate::rests::RestId;

#[derive(Debug)]
pub struct Lessons<L> {
    /// By tenant, each with the oldest first.
    table: ArcSwap<BTreeMap<u64, Arc<[Entry<L>]>>>,
    /// Spares requests the look-up until there has been a lesson.
    is_used: AtomicBool,
}

#[derive(Debug, Clone, Copy)]
struct Entry<L> {
    target: u64,
    lesson: L,
    learnt_at: Moment,
}

impl<L: Copy + PartialEq> Lessons<L> {
    /// Returns a tenant's lessons about a target, the oldest first.
    pub fn get(&self, id: RestId, now: impl Fn() -> Moment) -> Vec<L> {
        if !self.is_used.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let table = self.table.load();
        let Some(entries) = table.get(&id.tenant) else { return Vec::new() };
        let now = now();
        entries
            .iter()
            .filter(|entry| entry.target == id.target && entry.is_valid(now))
            .map(|entry| entry.lesson)
            .collect()
    }

    /// Adds lessons, or with `replaces` puts them in place of all earlier ones about the target.
    pub fn record(&self, id: RestId, lessons: &[L], replaces: bool, now: Moment) {
        self.is_used.store(true, Ordering::Relaxed);
        self.table.rcu(|table| {
            let mut table = BTreeMap::clone(table);
            let mut entries = table.remove(&id.tenant).map_or_else(Vec::new, |entries| entries.to_vec());
            entries
                .retain(|entry| entry.target != id.target || !(replaces || lessons.contains(&entry.lesson)));
            entries.extend(lessons.iter().map(|&lesson| Entry { target: id.target, lesson, learnt_at: now }));
            let mut left = entries.iter().filter(|entry| entry.target == id.target).count();
            entries.retain(|entry| {
                let is_evicted = entry.target == id.target && left > TARGET_LESSONS_MAX;
                left -= usize::from(is_evicted);
                !is_evicted && entry.is_valid(now)
            });
            table.retain(|_, entries| entries.last().is_some_and(|newest| newest.is_valid(now)));
            if table.len() < TENANTS_MAX {
                table.insert(id.tenant, entries[entries.len().saturating_sub(TENANT_LESSONS_MAX)..].into());
            }
            table
        });
    }
}

impl<L> Default for Lessons<L> {
    fn default() -> Self {
        Self { table: ArcSwap::default(), is_used: AtomicBool::new(false) }
    }
}

impl<L> Entry<L> {
    fn is_valid(&self, now: Moment) -> bool {
        now.since(self.learnt_at) < LIFETIME
    }
}

/// Providers change what they accept.
const LIFETIME: Duration = Duration::from_hours(1);
const TARGET_LESSONS_MAX: usize = 32;
const TENANT_LESSONS_MAX: usize = 128;
const TENANTS_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    const START: Moment = Moment::from_millis(0);

    #[test]
    fn flood_of_lessons_displaces_only_those_of_its_tenant() {
        let lessons = Lessons::default();
        let quiet = RestId { tenant: 1, target: 0 };
        lessons.record(quiet, &[7], false, START);
        let flood: Vec<_> = (100..200).collect();
        let noisy = || (0..10).map(|target| RestId { tenant: 2, target });
        for id in noisy() {
            lessons.record(id, &flood, false, START);
            assert_eq!(lessons.get(id, || START), flood[flood.len() - TARGET_LESSONS_MAX..]);
        }
        assert_eq!(noisy().map(|id| lessons.get(id, || START).len()).sum::<usize>(), TENANT_LESSONS_MAX);
        assert_eq!(lessons.get(quiet, || START), [7]);
    }

    #[test]
    fn lessons_expire_and_can_be_replaced() {
        let lessons = Lessons::default();
        let id = RestId { tenant: 1, target: 0 };
        let minutes = |count: u64| Moment::from_millis(count * 60_000);
        lessons.record(id, &[1, 2], false, START);
        lessons.record(id, &[2], false, minutes(30));
        assert_eq!(lessons.get(id, || minutes(59)), [1, 2]);
        assert_eq!(lessons.get(id, || minutes(60)), [2]);
        lessons.record(id, &[3], true, minutes(61));
        assert_eq!(lessons.get(id, || minutes(61)), [3]);
    }
}
