//! Limits the number of tenant labels: the busiest tenants have their own label, and all others share
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::outcome::Role;
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::request_counters::Totals;

/// Counters of one tenant, by [`Role`].
pub type ByRole = [Totals; Role::ALL.len()];

/// Counters by label, which never fall. What a tenant counts before it has its own label stays with the
/// shared one.
#[derive(Debug, Default)]
pub struct TenantSeries {
    labels_max: usize,
    /// The counters of each tenant at the last collection. Tenants that cannot get a label are left out.
    seen: BTreeMap<TenantId, ByRole>,
    /// The tenants with their own label.
    labelled: BTreeMap<TenantId, ByRole>,
    /// The labels that are so new that their counters are still shown as zero.
    held: BTreeMap<String, Hold>,
    /// What is shown for them.
    zeros: ByRole,
    rest: ByRole,
    /// Requests of each tenant since the last review.
    recent: BTreeMap<TenantId, u64>,
    reviewed: Option<Moment>,
}

/// `increase()` misses the value with which a series begins. So a label that appears together with requests shows
/// zeros for [`HOLD_TIME`].
#[derive(Debug)]
struct Hold {
    since: Moment,
    /// Whether these are the first requests of the tenant at this node.
    is_first: bool,
}

impl TenantSeries {
    /// The label that all other tenants share.
    pub const OTHER: &str = "(other)";
    /// The label of requests without a known tenant.
    pub const UNKNOWN: &str = "(none)";

    /// Creates series for at most `labels_max` tenants with their own label.
    pub fn new(labels_max: usize) -> Self {
        Self { labels_max, ..Self::default() }
    }

    /// Collects the current counters of all tenants. Tenants that have been removed lose their label.
    /// Those without requests have one only while there are labels for all.
    pub fn collect(&mut self, totals: impl Iterator<Item = (TenantId, ByRole)>, now: Moment) {
        let totals = self.candidates(totals);
        let known: BTreeSet<_> = self.labelled.keys().cloned().collect();
        let is_first_collection = self.reviewed.is_none();
        for (id, totals) in &totals {
            let before = self.seen.get(id).map_or(0, requests);
            let more = requests(totals).checked_sub(before).unwrap_or_else(|| requests(totals));
            *self.recent.entry(id.clone()).or_default() += more;
        }
        let is_here = |id: &TenantId| totals.binary_search_by(|(known, _)| known.cmp(id)).is_ok();
        self.labelled.retain(|id, _| is_here(id));
        self.recent.retain(|id, _| is_here(id));
        self.relabel(now);
        self.held.retain(|_, hold| now.since(hold.since) < HOLD_TIME);
        let before = std::mem::take(&mut self.seen);
        for (id, totals) in totals {
            let before = before.get(&id).copied().unwrap_or_default();
            let is_new = !is_first_collection && self.labelled.contains_key(&id) && !known.contains(&id);
            if is_new && totals != before {
                self.held
                    .insert(id.as_str().to_owned(), Hold { since: now, is_first: requests(&before) == 0 });
            }
            let into = self.labelled.get_mut(&id).unwrap_or(&mut self.rest);
            for ((now, before), into) in totals.iter().zip(&before).zip(into) {
                now.accumulate(before, into);
            }
            self.seen.insert(id, totals);
        }
    }

    /// Returns all tenants if there are labels for all, and otherwise those with requests.
    fn candidates(&self, mut totals: impl Iterator<Item = (TenantId, ByRole)>) -> Vec<(TenantId, ByRole)> {
        let first: Vec<_> = totals.by_ref().take(self.labels_max.saturating_add(1)).collect();
        if first.len() <= self.labels_max {
            return first;
        }
        first.into_iter().chain(totals).filter(|(_, totals)| requests(totals) > 0).collect()
    }

    /// Returns what to show of a `count` that was made under this label.
    pub fn shown(&self, label: &str, count: u64) -> u64 {
        if self.held.contains_key(label) { 0 } else { count }
    }

    /// Returns what to show of a tenant's `count` since the start of the node.
    pub fn shown_since_start(&self, tenant: &str, count: u64) -> u64 {
        if self.held.get(tenant).is_some_and(|hold| hold.is_first) { 0 } else { count }
    }

    /// Returns all labels with their counters. The shared label is last.
    pub fn series(&self) -> impl Iterator<Item = (&str, &ByRole)> {
        let own = self.labelled.iter().map(|(id, totals)| {
            (id.as_str(), if self.held.contains_key(id.as_str()) { &self.zeros } else { totals })
        });
        own.chain([(Self::OTHER, &self.rest)])
    }

    /// Returns the maximum number of tenants with their own label, and how many of these labels are
    /// unused.
    pub fn label_capacity(&self) -> (usize, usize) {
        (self.labels_max, self.labels_max.saturating_sub(self.labelled.len()))
    }

    pub fn label<'t>(&self, tenant: &'t TenantId) -> &'t str {
        if self.labelled.contains_key(tenant) { tenant.as_str() } else { Self::OTHER }
    }

    /// Assigns free labels immediately, but reassigns those of less busy tenants only every
    /// [`REVIEW_INTERVAL`], because a series that comes and goes with every scrape is useless.
    fn relabel(&mut self, now: Moment) {
        let is_due = self.reviewed.is_none_or(|reviewed| now.since(reviewed) >= REVIEW_INTERVAL);
        let mut busiest: Vec<_> = self.recent.iter().map(|(id, recent)| (*recent, id)).collect();
        busiest.sort_by(|(a, a_id), (b, b_id)| b.cmp(a).then(a_id.cmp(b_id)));
        if is_due {
            let stay: Vec<_> = busiest.iter().take(self.labels_max).map(|(_, id)| (*id).clone()).collect();
            self.labelled.retain(|id, _| stay.contains(id));
        }
        for (_, id) in busiest {
            if self.labelled.len() >= self.labels_max {
                break;
            }
            self.labelled.entry(id.clone()).or_default();
        }
        if is_due {
            self.reviewed = Some(now);
            self.recent.clear();
        }
    }
}

fn requests(totals: &ByRole) -> u64 {
    totals.iter().map(Totals::requests).sum()
}

/// The interval at which labels are reassigned to the busiest tenants.
const REVIEW_INTERVAL: Duration = Duration::from_hours(1);
/// Longer than the usual interval between scrapes, because others may collect metrics too.
const HOLD_TIME: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn totals(requests: u64) -> ByRole {
        let mut totals = ByRole::default();
        totals[0].classes[1] = requests;
        totals
    }

    fn collect(series: &mut TenantSeries, now_s: u64, counts: &[(&str, u64)]) -> Vec<(String, u64)> {
        let counts = counts.iter().map(|(id, count)| (id.parse().unwrap(), totals(*count)));
        series.collect(counts, Moment::from_millis(now_s * 1_000));
        series.series().map(|(label, totals)| (label.to_owned(), requests(totals))).collect()
    }

    fn labels(of: &[(&str, u64)]) -> Vec<(String, u64)> {
        of.iter().map(|(label, count)| ((*label).to_owned(), *count)).collect()
    }

    #[test]
    fn busiest_tenants_have_labels_and_others_share_one() {
        let mut series = TenantSeries::new(2);
        let seen = collect(&mut series, 0, &[("a", 1), ("b", 5), ("c", 3), ("d", 0)]);
        assert_eq!(seen, labels(&[("b", 5), ("c", 3), ("(other)", 1)]));
        let seen = collect(&mut series, 1, &[("a", 100), ("b", 5), ("c", 4), ("d", 0)]);
        assert_eq!(seen, labels(&[("b", 5), ("c", 4), ("(other)", 100)]), "labels stay for a while");
    }

    #[test]
    fn label_is_reassigned_after_an_hour_and_no_counter_falls() {
        let mut series = TenantSeries::new(1);
        collect(&mut series, 0, &[("a", 5), ("b", 1)]);
        collect(&mut series, 10, &[("a", 6), ("b", 50)]);
        collect(&mut series, 3_600, &[("a", 6), ("b", 70)]);
        assert_eq!((series.shown("b", 1), series.shown_since_start("b", 1)), (0, 1));
        let seen = collect(&mut series, 3_620, &[("a", 6), ("b", 70)]);
        assert_eq!(seen, labels(&[("b", 20), ("(other)", 50)]), "what b had before stays with the rest");
        let seen = collect(&mut series, 3_621, &[("a", 9), ("b", 71)]);
        assert_eq!(seen, labels(&[("b", 21), ("(other)", 53)]));
    }

    #[test]
    fn removed_tenant_frees_its_label_and_may_restart_at_zero() {
        let mut series = TenantSeries::new(1);
        collect(&mut series, 0, &[("a", 5)]);
        collect(&mut series, 1, &[("b", 2)]);
        assert_eq!(collect(&mut series, 21, &[("b", 2)]), labels(&[("b", 2), ("(other)", 0)]));
        assert_eq!(collect(&mut series, 22, &[("a", 3), ("b", 2)]), labels(&[("b", 2), ("(other)", 3)]));
    }

    #[test]
    fn idle_tenants_have_labels_only_while_there_are_enough_for_all() {
        let mut series = TenantSeries::new(2);
        assert_eq!(
            collect(&mut series, 0, &[("a", 0), ("b", 0)]),
            labels(&[("a", 0), ("b", 0), ("(other)", 0)])
        );
        assert_eq!(
            collect(&mut series, 1, &[("a", 7), ("b", 0)]),
            labels(&[("a", 7), ("b", 0), ("(other)", 0)])
        );
        assert_eq!(
            collect(&mut series, 2, &[("a", 7), ("b", 0), ("c", 0)]),
            labels(&[("a", 7), ("(other)", 0)])
        );
    }

    #[test]
    fn label_that_appears_with_requests_begins_at_zero() {
        let mut series = TenantSeries::new(1);
        collect(&mut series, 0, &[("a", 0), ("b", 0)]);
        for (now_s, shown) in [(15, 0), (30, 0), (45, 9)] {
            let seen = collect(&mut series, now_s, &[("a", 0), ("b", 9)]);
            assert_eq!(seen, labels(&[("b", shown), ("(other)", 0)]));
            assert_eq!((series.shown("b", 9), series.shown_since_start("b", 9)), (shown, shown));
        }
    }

    proptest! {
        #[test]
        fn every_request_is_counted_once_and_labels_are_bounded(
            rounds in prop::collection::vec(prop::collection::vec(0u64..50, 6), 1..20),
        ) {
            let mut series = TenantSeries::new(3);
            let mut counts = [0; 6];
            let mut rest = 0;
            for (at, more) in rounds.iter().enumerate() {
                counts.iter_mut().zip(more).for_each(|(count, more)| *count += more);
                let named: Vec<_> = ["a", "b", "c", "d", "e", "f"].into_iter().zip(counts).collect();
                collect(&mut series, at as u64 * 60, &named);
                let seen = collect(&mut series, at as u64 * 60 + HOLD_TIME.as_secs(), &named);
                prop_assert!(seen.len() <= 4);
                // Within the first hour no label is taken away.
                prop_assert_eq!(seen.iter().map(|(_, count)| count).sum::<u64>(), counts.iter().sum::<u64>());
                let now = seen.last().unwrap().1;
                prop_assert!(now >= rest, "a counter fell");
                rest = now;
            }
        }
    }
}
